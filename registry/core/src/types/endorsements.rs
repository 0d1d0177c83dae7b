//! What the owners of the seats have signed about their nodes. The registry only collects these signatures: validators verify them
//! again in the record that uses one.

use std::collections::BTreeMap;

use axolotl_common::{
    Member, PublicKey, ValidatorSet,
    owners::{Endorsement, Owner, Ownership, Revocation, Tenure, placeholder},
};
use serde::{Deserialize, Serialize};

/// Endorsements of one owner that are kept beyond two for each of its seats. All of them are one value in the store, which then
/// stays below a third of the 1.5 MiB that etcd takes.
pub const EXTRA_ENDORSEMENTS: usize = 16;

/// Verified endorsements, and the revocations that no record in force may hold yet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endorsements {
    /// By node key: a node is the spare of one owner.
    pub endorsed: BTreeMap<PublicKey, Endorsement>,
    /// In the order of their arrival.
    pub revoked: Vec<Revocation>,
}

impl Endorsements {
    /// Whether an owner has revoked a node, in a record or here.
    pub(crate) fn is_revoked(&self, owner: &Owner, node: &PublicKey) -> bool {
        owner.has_revoked(node) || self.unrecorded(owner).any(|revoked| revoked.node == *node)
    }

    /// Returns the revocations that an owner's entry in a record lacks.
    pub(crate) fn unrecorded<'a>(
        &'a self,
        owner: &'a Owner,
    ) -> impl Iterator<Item = &'a Revocation> {
        let all = self.revoked.iter();
        all.filter(|revoked| revoked.owner == owner.key && !owner.has_revoked(&revoked.node))
    }

    /// Returns the owner whose seat a node may take.
    pub(crate) fn endorser<'a>(
        &self,
        ownership: &'a Ownership,
        node: &Member,
    ) -> Option<&'a Owner> {
        let endorsement = self.endorsed.get(&node.public_key)?;
        let owner = ownership.owner_with_key(&endorsement.owner)?;
        let is_valid =
            endorsement.volume == node.volume_id && !self.is_revoked(owner, &node.public_key);
        is_valid.then_some(owner)
    }

    /// Returns the tenure of a node that gains a seat; validators refuse one without an endorsement.
    pub(crate) fn tenure(&self, node: &Member) -> Tenure {
        let endorsement = self.endorsed.get(&node.public_key);
        endorsement.map_or(Tenure::Held, |endorsement| {
            Tenure::Endorsed(endorsement.signature)
        })
    }

    /// Returns the ownership of a record in which `members` take the seats of `old`, position by position, with every
    /// revocation. `None` on a chain without owners.
    pub(crate) fn successor(
        &self,
        old: &ValidatorSet,
        members: &[Member],
    ) -> Option<Box<Ownership>> {
        let mut next = old.ownership()?.for_next_epoch();
        for owner in &mut next.owners {
            let unrecorded: Vec<Revocation> = self.unrecorded(owner).copied().collect();
            owner.revoked.extend(unrecorded);
        }
        let holders = old.members().iter().zip(members).enumerate();
        for (seat, (position, (before, after))) in next.seats.iter_mut().zip(holders) {
            if before != after {
                seat.tenure = match *after == placeholder(&old.record_hash(), position) {
                    true => Tenure::Vacant,
                    false => self.tenure(after),
                };
            }
        }
        Some(Box::new(next))
    }
}
