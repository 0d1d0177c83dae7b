//! The history of owners and their seats, over all epochs that were in force.

use std::collections::BTreeMap;

use axolotl_common::{
    EpochRecord, PublicKey,
    owners::{OwnerName, Tenure},
};

/// Past and present owners, and their validators.
#[derive(Clone, Debug, Default)]
pub struct Tenures {
    /// The name that each owner key last had.
    pub owners: BTreeMap<PublicKey, OwnerName>,
    /// The owner of the last seat of each node.
    pub seats: BTreeMap<PublicKey, OwnerName>,
}

impl Tenures {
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
                    .owners
                    .entry(owner.key)
                    .or_insert_with(|| owner.name.clone());
            }

            let seats = record.members.iter().zip(&ownership.seats);
            for (member, seat) in seats.filter(|(_, seat)| seat.tenure != Tenure::Vacant) {
                tenures
                    .seats
                    .entry(member.public_key)
                    .or_insert_with(|| seat.owner.clone());
            }
        }
        tenures
    }
}
