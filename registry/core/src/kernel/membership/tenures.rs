//! The history of owners and their seats, over all epochs that were in force.

use std::collections::BTreeMap;

use axolotl_common::{
    EpochRecord, PublicKey,
    owners::{OwnerName, SeatEntitlement},
};

/// Past and present owners, and their validators.
#[derive(Clone, Debug, Default)]
pub struct OwnershipHistory {
    /// The name that each owner key last had.
    pub name_by_owner_key: BTreeMap<PublicKey, OwnerName>,
    /// The owner of the last seat of each node.
    pub last_owner_by_node: BTreeMap<PublicKey, OwnerName>,
}

impl OwnershipHistory {
    /// Collects owners and seats from records, which must come newest first so that the latest
    /// entry for each key wins. Stops at the first record without owners.
    pub(super) fn of<'a>(records: impl Iterator<Item = &'a EpochRecord>) -> Self {
        let mut tenures = Self::default();
        for record in records {
            let Some(ownership) = &record.ownership else {
                break;
            };

            for owner in &ownership.owners {
                tenures
                    .name_by_owner_key
                    .entry(owner.key)
                    .or_insert_with(|| owner.name.clone());
            }

            let seats = record.members.iter().zip(&ownership.seats);
            for (member, seat) in
                seats.filter(|(_, seat)| seat.entitlement != SeatEntitlement::Vacant)
            {
                tenures
                    .last_owner_by_node
                    .entry(member.public_key)
                    .or_insert_with(|| seat.owner.clone());
            }
        }
        tenures
    }
}
