//! What the owners of the seats have signed about their nodes.
//!
//! An *endorsement* lets a node take one of its owner's seats, and a *revocation* withdraws that
//! right for good. The registry only collects these signatures. Validators verify each one again in
//! the epoch record that uses it.

use std::collections::BTreeMap;

use axolotl_common::{
    Member, PublicKey, ValidatorSet,
    owners::{Endorsement, Owner, Ownership, Revocation, SeatEntitlement, placeholder},
};
use serde::{Deserialize, Serialize};

/// The registry keeps two endorsements for each seat of an owner, and this many more. All
/// endorsements are one value in the store, which this limit keeps below a third of the 1.5 MiB
/// that etcd accepts.
pub const EXTRA_ENDORSEMENTS: usize = 16;

/// The verified endorsements, and the revocations that may not yet be in the record in force.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endorsements {
    /// The endorsement of each node, by the node's key. Only one owner can endorse a node.
    #[serde(rename = "endorsed")]
    pub endorsement_by_node_key: BTreeMap<PublicKey, Endorsement>,
    /// The revocations, in the order of their arrival.
    #[serde(rename = "revoked")]
    pub revocations: Vec<Revocation>,
}

impl Endorsements {
    /// Returns whether `owner` has revoked a node, even if no record lists that revocation yet.
    pub(crate) fn is_revoked(&self, owner: &Owner, node: &PublicKey) -> bool {
        owner.has_revoked(node)
            || self
                .unrecorded_revocations(owner)
                .any(|revocation| revocation.node_key == *node)
    }

    /// Returns the owner's revocations that are missing from `owner`, its entry in a record.
    pub(crate) fn unrecorded_revocations<'a>(
        &'a self,
        owner: &'a Owner,
    ) -> impl Iterator<Item = &'a Revocation> {
        self.revocations.iter().filter(|revocation| {
            revocation.owner_key == owner.key && !owner.has_revoked(&revocation.node_key)
        })
    }

    /// Returns the current owner who has endorsed this node with its volume, and not revoked it.
    pub(crate) fn endorser<'a>(
        &self,
        ownership: &'a Ownership,
        node: &Member,
    ) -> Option<&'a Owner> {
        let endorsement = self.endorsement_by_node_key.get(&node.public_key)?;
        let owner = ownership.owner_with_key(&endorsement.owner_key)?;
        let is_valid =
            endorsement.volume_id == node.volume_id && !self.is_revoked(owner, &node.public_key);
        is_valid.then_some(owner)
    }

    /// Returns the tenure with which a node gains a seat, which carries its endorsement. Without an
    /// endorsement the tenure is [`SeatEntitlement::Held`], which validators refuse for a new
    /// holder.
    pub(crate) fn tenure(&self, node: &Member) -> SeatEntitlement {
        match self.endorsement_by_node_key.get(&node.public_key) {
            Some(endorsement) => SeatEntitlement::Endorsed(endorsement.signature),
            None => SeatEntitlement::Held,
        }
    }

    /// Returns the ownership for a record in which `members` take the seats of `old_set`, position
    /// by position. It includes every known revocation. Returns `None` on a chain without owners.
    pub(crate) fn next_ownership(
        &self,
        old_set: &ValidatorSet,
        members: &[Member],
    ) -> Option<Box<Ownership>> {
        let mut ownership = old_set.ownership()?.for_next_epoch();

        for owner in &mut ownership.owners {
            let unrecorded: Vec<Revocation> = self.unrecorded_revocations(owner).copied().collect();
            owner.node_revocations.extend(unrecorded);
        }

        // A seat whose holder changes is marked vacant if the new holder is a placeholder.
        // Otherwise it records the owner's endorsement, which permits the new holder to take it.
        let holders = old_set.members().iter().zip(members).enumerate();
        for (seat, (position, (old_holder, new_holder))) in ownership.seats.iter_mut().zip(holders)
        {
            if old_holder == new_holder {
                continue;
            }
            let is_vacant = *new_holder == placeholder(&old_set.record_hash(), position);
            seat.entitlement = if is_vacant {
                SeatEntitlement::Vacant
            } else {
                self.tenure(new_holder)
            };
        }

        Some(Box::new(ownership))
    }
}
