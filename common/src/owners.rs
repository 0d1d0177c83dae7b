//! Owned seats: each seat in the validator set belongs to an organisation, its *owner*, and passes
//! only to a node that this owner has endorsed.
//!
//! - An [`Endorsement`] is an owner's signature that lets a node take one of its seats. A
//!   [`Revocation`] withdraws it permanently.
//! - An owner's [`OwnerSeatShare`] is its name, its key and the number of its seats.
//! - A *supermajority* is a group of owners that hold more than two thirds of the seats.
//! - The [`OwnersCharter`] holds further rules that the owners may opt in to.
//! - A [`Motion`] is a change whose approvals outlast swaps of validators.
//!
//! Every epoch record of a chain with owners lists them in full ([`Ownership`]), so a node that
//! follows the records from the genesis knows the owners without any state. [`check_succession`]
//! and [`check_consent`] depend on nothing but a record and its predecessor. They are rules of
//! validity, which neither the authority's signature nor the passing of time overrides.

mod charter;
mod encoding;
mod founders;
mod governance;
mod motion;
mod signatures;
mod succession;
#[cfg(test)]
mod tests;

use std::{collections::BTreeSet, fmt, str::FromStr};

use borsh::{BorshDeserialize, BorshSerialize};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

pub(crate) use self::{
    charter::expected_owners_since,
    encoding::{read_with_ownership, write_with_ownership},
};
pub use self::{
    charter::{MAX_BARRED, OwnersCharter, complete_charter},
    founders::{FoundingOwner, ParseFounderError},
    governance::{GovernanceId, GovernanceLink, needs_motion},
    motion::{MOTION_LIFETIME, Motion, check_motion_expiry, extend_barred_keys},
    signatures::{Endorsement, Revocation},
    succession::{OwnerFault, check_consent, check_succession, deciding_owners},
};
use crate::fault_model::FaultModel;
use crate::{
    authority::{ApprovableDecision, Approval},
    crypto::{PublicKey, Signature},
    ids::{ChainRef, Hash, NodeId, VolumeId},
    membership::Member,
    quorum::QuorumRule,
};

/// Limit on the owners of a chain. Together with [`MAX_REVOKED`], it keeps the owners' part of a
/// record at about a quarter of the record's size limit.
pub const MAX_OWNERS: usize = 64;
/// Limit on the nodes that one owner key may revoke. A new key voids all endorsements of the old
/// key, and so starts with an empty list.
pub const MAX_REVOKED: usize = 32;

/// Name of an owner, such as `acme`. It has the form of a node's label.
#[derive(
    Clone,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Serialize,
    Deserialize,
    BorshSerialize,
    BorshDeserialize,
    ToSchema,
)]
pub struct OwnerName(NodeId);

/// The error for a text that is not a valid [`OwnerName`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "owner name: {text:?} is not 1 to {} characters of a-z, 0-9 and '-', with a letter first",
    NodeId::MAX_LEN
)]
pub struct OwnerNameError {
    pub text: String,
}

impl FromStr for OwnerName {
    type Err = OwnerNameError;

    fn from_str(text: &str) -> Result<Self, OwnerNameError> {
        text.parse().map(Self).map_err(|_| OwnerNameError {
            text: text.to_owned(),
        })
    }
}

impl fmt::Display for OwnerName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// An organisation that owns seats.
#[derive(
    Clone, Debug, PartialEq, Eq, Serialize, Deserialize, BorshSerialize, BorshDeserialize, ToSchema,
)]
pub struct Owner {
    /// Name of the owner.
    pub name: OwnerName,
    /// The key with which the owner signs endorsements, revocations and approvals.
    pub key: PublicKey,
    /// Nodes whose endorsements by this key are void, in the order of their revocation.
    #[serde(rename = "revoked", default, skip_serializing_if = "Vec::is_empty")]
    pub node_revocations: Vec<Revocation>,
}

impl Owner {
    /// Returns an owner that has revoked nothing.
    pub fn new(name: OwnerName, key: PublicKey) -> Self {
        Self {
            name,
            key,
            node_revocations: Vec::new(),
        }
    }

    /// Returns whether the owner has revoked a node.
    pub fn has_revoked(&self, node: &PublicKey) -> bool {
        self.node_revocations
            .iter()
            .any(|revoked| revoked.node_key == *node)
    }
}

/// The right by which a member holds its seat.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    Serialize,
    Deserialize,
    BorshSerialize,
    BorshDeserialize,
    ToSchema,
)]
#[serde(rename_all = "lowercase")]
#[schema(as = Tenure)]
pub enum SeatEntitlement {
    /// The member held a seat of this owner in the preceding epoch, or is in the genesis.
    Held,
    /// The member gains the seat. The signature is that of the owner's [`Endorsement`].
    Endorsed(Signature),
    /// No node holds the seat. The member is a [`placeholder`], which counts towards the size of
    /// the validator set and never votes.
    Vacant,
}

/// The seat of one member.
#[derive(
    Clone, Debug, PartialEq, Eq, Serialize, Deserialize, BorshSerialize, BorshDeserialize, ToSchema,
)]
pub struct OwnedSeat {
    /// The owner of the seat.
    pub owner: OwnerName,
    /// The member's right to the seat.
    #[serde(rename = "tenure")]
    pub entitlement: SeatEntitlement,
}

/// An owner and the number of its seats.
#[derive(
    Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, BorshSerialize, ToSchema,
)]
#[schema(as = Share)]
pub struct OwnerSeatShare {
    /// Name of the owner.
    pub name: OwnerName,
    /// The owner's key.
    pub key: PublicKey,
    /// Number of the owner's seats, vacant ones included.
    #[serde(rename = "seats")]
    pub seat_count: usize,
}

/// The owners of an epoch, and their seats.
#[derive(
    Clone, Debug, PartialEq, Eq, Serialize, Deserialize, BorshSerialize, BorshDeserialize, ToSchema,
)]
pub struct Ownership {
    /// The owners. An owner without a seat may endorse nodes, but its approval has no weight.
    pub owners: Vec<Owner>,
    /// One seat for each member, in the order of the members.
    pub seats: Vec<OwnedSeat>,
    /// The charter, if the owners have opted in to one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    // The `encoding` module writes this field separately, so that the signed bytes of records
    // without a charter do not change.
    #[borsh(skip)]
    pub charter: Option<OwnersCharter>,
    /// The record's relation to the governance; absent on a chain without motions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[borsh(skip)]
    pub governance: Option<GovernanceLink>,
}

impl Ownership {
    /// Returns the owner of this name.
    pub fn owner(&self, name: &OwnerName) -> Option<&Owner> {
        self.owners.iter().find(|owner| owner.name == *name)
    }

    /// Returns the owner with this key.
    pub fn owner_with_key(&self, key: &PublicKey) -> Option<&Owner> {
        self.owners.iter().find(|owner| owner.key == *key)
    }

    /// Returns the number of an owner's seats.
    pub fn seats_of(&self, name: &OwnerName) -> usize {
        self.seats.iter().filter(|seat| seat.owner == *name).count()
    }

    /// Returns the owners' shares, sorted by name. Changing them needs the owners' consent.
    pub fn shares(&self) -> Vec<OwnerSeatShare> {
        let share = |owner: &Owner| OwnerSeatShare {
            name: owner.name.clone(),
            key: owner.key,
            seat_count: self.seats_of(&owner.name),
        };
        let mut shares: Vec<OwnerSeatShare> = self.owners.iter().map(share).collect();
        shares.sort();
        shares
    }

    /// Returns the number of revoked nodes.
    pub fn revocation_count(&self) -> usize {
        self.owners
            .iter()
            .map(|owner| owner.node_revocations.len())
            .sum()
    }

    /// Returns the node keys that the charter bars.
    pub fn barred(&self) -> impl Iterator<Item = &PublicKey> {
        self.charter
            .iter()
            .flat_map(|charter| &charter.barred_node_keys)
    }

    /// Returns whether a node is barred, either by the charter or by a revocation of `last_owner`,
    /// the owner to which the node last belonged.
    ///
    /// Revocations by other owners do not count. An owner can sign a revocation of any key, and
    /// could otherwise bar the nodes of others.
    pub fn is_barred(&self, node: &PublicKey, last_owner: Option<&OwnerName>) -> bool {
        if self.barred().any(|key| key == node) {
            return true;
        }
        last_owner
            .and_then(|name| self.owner(name))
            .is_some_and(|owner| owner.has_revoked(node))
    }

    /// Checks that the quorum rule is strong enough for the fault model.
    ///
    /// # Errors
    /// When the fault model is Byzantine, but a simple majority is a quorum.
    pub fn check_quorum(&self, rule: QuorumRule) -> Result<(), OwnerFault> {
        match (self.fault_model(), rule) {
            (Some(FaultModel::Byzantine), QuorumRule::Majority) => Err(OwnerFault::MajorityQuorum),
            _ => Ok(()),
        }
    }

    /// Returns the fault model that the owners have chosen.
    pub fn fault_model(&self) -> Option<FaultModel> {
        Some(self.charter.as_ref()?.fault_model)
    }

    /// Returns the ownership for a next epoch with the same members, in which every occupied seat
    /// is [`SeatEntitlement::Held`]. The caller must still set the link to the governance.
    #[must_use]
    pub fn for_next_epoch(&self) -> Self {
        let mut next = self.clone();
        for seat in &mut next.seats {
            if seat.entitlement != SeatEntitlement::Vacant {
                seat.entitlement = SeatEntitlement::Held;
            }
        }
        next
    }

    /// Returns the number of seats whose owners must approve a decision: more than two thirds,
    /// under either quorum rule.
    pub fn supermajority(&self) -> usize {
        supermajority_of(self.seats.len())
    }

    /// Returns whether `verified_approvals`, which the caller has checked, are those of a
    /// supermajority.
    pub fn has_supermajority(&self, verified_approvals: &[Approval]) -> bool {
        let has_approved = |owner: &&Owner| {
            verified_approvals
                .iter()
                .any(|approval| approval.signer_key == owner.key)
        };
        let approving_seats: usize = self
            .owners
            .iter()
            .filter(has_approved)
            .map(|owner| self.seats_of(&owner.name))
            .sum();
        approving_seats >= self.supermajority()
    }

    /// Checks that the owners of a supermajority of the seats approve a decision. Only the first
    /// approval with each owner's key is verified, which bounds the number of signature checks.
    ///
    /// # Errors
    /// [`OwnerFault::NotApproved`].
    pub fn check_approvals(
        &self,
        chain: &ChainRef,
        decision: &ApprovableDecision,
        approvals: &[Approval],
    ) -> Result<(), OwnerFault> {
        let has_approved = |owner: &&Owner| {
            approvals
                .iter()
                .find(|approval| approval.signer_key == owner.key)
                .is_some_and(|approval| approval.verify(chain, decision))
        };
        let approving_seats: usize = self
            .owners
            .iter()
            .filter(has_approved)
            .map(|owner| self.seats_of(&owner.name))
            .sum();

        let needed = self.supermajority();
        if approving_seats < needed {
            return Err(OwnerFault::NotApproved {
                approving_seats,
                required_seats: needed,
            });
        }
        Ok(())
    }

    /// Checks the rules that do not depend on a preceding epoch: the size limits, that owners are
    /// distinct, and that each member has an owner.
    ///
    /// # Errors
    /// The first fault found.
    pub fn check(&self, members: &[Member]) -> Result<(), OwnerFault> {
        if self.owners.len() > MAX_OWNERS {
            return Err(OwnerFault::TooManyOwners);
        }

        // No owner may use a validator's key. Nodes sign approvals of records automatically, and
        // those would then count as the owner's approvals.
        let mut used_keys: BTreeSet<_> = members.iter().map(|member| member.public_key).collect();
        let mut owner_names = BTreeSet::new();
        for Owner {
            name,
            key,
            node_revocations: revoked,
        } in &self.owners
        {
            // A name that was decoded by Borsh has not been validated, so check its syntax here. It
            // is the same as that of a node id.
            if name.0.as_str().parse::<NodeId>().is_err() {
                return Err(OwnerFault::Name);
            }

            let owner = name.clone();
            let is_distinct = owner_names.insert(name) && used_keys.insert(*key);
            if !is_distinct {
                return Err(OwnerFault::Shared { owner });
            }
            if revoked.len() > MAX_REVOKED {
                return Err(OwnerFault::TooManyRevoked { owner });
            }
        }

        let has_known_owner = |seat: &OwnedSeat| owner_names.contains(&seat.owner);
        let is_every_member_owned =
            self.seats.len() == members.len() && self.seats.iter().all(has_known_owner);
        if !is_every_member_owned {
            return Err(OwnerFault::Unowned);
        }
        Ok(())
    }
}

/// Returns the smallest number of seats that is more than two thirds of `seat_count`.
pub const fn supermajority_of(seat_count: usize) -> usize {
    2 * seat_count / 3 + 1
}

/// Returns the member that stands in for a seat which a record leaves vacant. `predecessor` is the
/// hash of the preceding record. The member's public key is a hash, so nobody can sign with it.
pub fn placeholder(predecessor: &Hash, position: usize) -> Member {
    let mut hash = Hash::sha256(format!("axolotl vacant seat {predecessor} {position}").as_bytes());

    // A peer id is derived from each validator's key, which fails unless the key is a point on the
    // Ed25519 curve. Hash again until it is one.
    while ed25519_dalek::VerifyingKey::from_bytes(&hash.0).is_err() {
        hash = Hash::sha256(&hash.0);
    }

    let label = format!("vacant-{}", hex::encode(&hash.0[..4]));
    Member {
        node_id: label.parse().expect("a word and hex digits form a label"),
        public_key: PublicKey(hash.0),
        volume_id: VolumeId(std::array::from_fn(|index| hash.0[index])),
    }
}
