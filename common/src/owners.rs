//! Owned seats: each seat belongs to an organisation, and passes only to a node that its owner has endorsed.
//!
//! Every record of a chain with owners lists them in full ([`Ownership`]), so a node that follows the records from the genesis
//! knows the owners without any state. [`check_succession`] and [`check_consent`] depend on nothing but a record and its
//! predecessor. They are rules of validity, which neither the authority's signature nor time overrides.

mod charter;
mod encoding;
mod founders;
mod signatures;
mod succession;
#[cfg(test)]
mod tests;

use std::{collections::BTreeSet, fmt, str::FromStr};

use borsh::{BorshDeserialize, BorshSerialize};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

pub(crate) use self::encoding::{read_owned, write_owned};
pub use self::{
    charter::{Charter, MAX_BARRED, complete_charter},
    founders::{Founder, FounderSyntax},
    signatures::{Endorsement, Revocation},
    succession::{OwnerFault, check_consent, check_succession, deciders},
};
use crate::fault_model::FaultModel;
use crate::{
    authority::{Approval, Decision},
    crypto::{PublicKey, Signature},
    ids::{ChainRef, Hash, NodeId, VolumeId},
    membership::Member,
    quorum::QuorumRule,
};

/// Most owners of a chain. With [`MAX_REVOKED`] it keeps their part of a record at about a quarter of its limit.
pub const MAX_OWNERS: usize = 64;
/// Most nodes that one owner key revokes. A new key voids all endorsements of the old one, and starts with an empty list.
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

/// A text is not the name of an owner.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "owner name: {text:?} is not 1 to {} characters of a-z, 0-9 and '-', with a letter first",
    NodeId::MAX_LEN
)]
pub struct OwnerNameError {
    /// The text.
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
    /// Its name.
    pub name: OwnerName,
    /// Its owner key.
    pub key: PublicKey,
    /// Nodes whose endorsements by this key are void, in the order of their revocation.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub revoked: Vec<Revocation>,
}

impl Owner {
    /// Returns an owner that has revoked nothing.
    pub fn new(name: OwnerName, key: PublicKey) -> Self {
        Self {
            name,
            key,
            revoked: Vec::new(),
        }
    }

    /// Returns whether the owner has revoked a node.
    pub fn has_revoked(&self, node: &PublicKey) -> bool {
        self.revoked.iter().any(|revoked| revoked.node == *node)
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
pub enum Tenure {
    /// The member held a seat of this owner in the preceding epoch, or is in the genesis.
    Held,
    /// The member gains the seat. The signature is that of the owner's [`Endorsement`].
    Endorsed(Signature),
    /// No node holds the seat. The member is a [`placeholder`], which counts in the quorum arithmetic and never votes.
    Vacant,
}

/// The seat of one member.
#[derive(
    Clone, Debug, PartialEq, Eq, Serialize, Deserialize, BorshSerialize, BorshDeserialize, ToSchema,
)]
pub struct OwnedSeat {
    /// Its owner.
    pub owner: OwnerName,
    /// The member's right to it.
    pub tenure: Tenure,
}

/// An owner and the number of its seats.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
pub struct Share {
    /// Name of the owner.
    pub name: OwnerName,
    /// Its owner key.
    pub key: PublicKey,
    /// Its seats, vacant ones included.
    pub seats: usize,
}

/// The owners of an epoch, and their seats.
#[derive(
    Clone, Debug, PartialEq, Eq, Serialize, Deserialize, BorshSerialize, BorshDeserialize, ToSchema,
)]
pub struct Ownership {
    /// The owners. One without a seat may endorse nodes, and has no say.
    pub owners: Vec<Owner>,
    /// One seat for each member, in list order.
    pub seats: Vec<OwnedSeat>,
    /// The rules that the owners have opted in to, if they have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    // `encoding` writes it, so that records without it keep their bytes.
    #[borsh(skip)]
    pub charter: Option<Charter>,
}

impl Ownership {
    /// Returns the owner of this name.
    pub fn owner(&self, name: &OwnerName) -> Option<&Owner> {
        self.owners.iter().find(|owner| owner.name == *name)
    }

    /// Returns the owner with this key.
    pub fn owner_with(&self, key: &PublicKey) -> Option<&Owner> {
        self.owners.iter().find(|owner| owner.key == *key)
    }

    /// Returns the number of an owner's seats.
    pub fn seats_of(&self, name: &OwnerName) -> usize {
        self.seats.iter().filter(|seat| seat.owner == *name).count()
    }

    /// Returns the owners' shares, by name. Changing them takes the owners' consent.
    pub fn shares(&self) -> Vec<Share> {
        let share = |owner: &Owner| Share {
            name: owner.name.clone(),
            key: owner.key,
            seats: self.seats_of(&owner.name),
        };
        let mut shares: Vec<Share> = self.owners.iter().map(share).collect();
        shares.sort();
        shares
    }

    /// Returns the number of revoked nodes.
    pub fn revocations(&self) -> usize {
        self.owners.iter().map(|owner| owner.revoked.len()).sum()
    }

    /// Returns the node keys that the charter bars.
    pub fn barred(&self) -> impl Iterator<Item = &PublicKey> {
        self.charter.iter().flat_map(|charter| &charter.barred)
    }

    /// Returns whether a node that last belonged to `holder` is barred. An owner can revoke any key, so only the holder's word counts.
    pub fn bars(&self, node: &PublicKey, holder: Option<&OwnerName>) -> bool {
        self.barred().any(|key| key == node)
            || holder
                .and_then(|name| self.owner(name))
                .is_some_and(|owner| owner.has_revoked(node))
    }

    /// Checks that the quorum rule can keep the promise of the fault model.
    ///
    /// # Errors
    /// When it cannot.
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

    /// Returns the ownership of a next epoch with the same members.
    #[must_use]
    pub fn continued(&self) -> Self {
        let mut next = self.clone();
        for seat in &mut next.seats {
            if seat.tenure != Tenure::Vacant {
                seat.tenure = Tenure::Held;
            }
        }
        next
    }

    /// Returns how many seats' owners must approve a decision: more than two thirds, under either quorum rule.
    pub fn supermajority(&self) -> usize {
        2 * self.seats.len() / 3 + 1
    }

    /// Checks that the owners of a supermajority of the seats approve a decision. Only the first approval of each key is verified.
    ///
    /// # Errors
    /// [`OwnerFault::NotApproved`].
    pub fn check_approvals(
        &self,
        chain: &ChainRef,
        decision: &Decision,
        approvals: &[Approval],
    ) -> Result<(), OwnerFault> {
        let approves = |owner: &&Owner| {
            let first = approvals.iter().find(|approval| approval.key == owner.key);
            first.is_some_and(|approval| approval.verify(chain, decision))
        };
        let approving = self.owners.iter().filter(approves);
        let have = approving.map(|owner| self.seats_of(&owner.name)).sum();
        let needed = self.supermajority();
        match have >= needed {
            true => Ok(()),
            false => Err(OwnerFault::NotApproved { have, needed }),
        }
    }

    /// Checks what does not depend on a preceding epoch: the bounds, distinct owners, and an owner for each member.
    ///
    /// # Errors
    /// The first fault found.
    pub fn check(&self, members: &[Member]) -> Result<(), OwnerFault> {
        if self.owners.len() > MAX_OWNERS {
            return Err(OwnerFault::TooManyOwners);
        }
        let mut names = BTreeSet::new();
        // A node approves records by itself, so its key must not count as an owner's.
        let mut keys: BTreeSet<_> = members.iter().map(|member| member.public_key).collect();
        for Owner { name, key, revoked } in &self.owners {
            // Borsh reads any text as a name.
            if name.0.as_str().parse::<NodeId>().is_err() {
                return Err(OwnerFault::Name);
            }
            let owner = name.clone();
            if !(names.insert(name) && keys.insert(*key)) {
                return Err(OwnerFault::Shared { owner });
            }
            if revoked.len() > MAX_REVOKED {
                return Err(OwnerFault::TooManyRevoked { owner });
            }
        }
        let is_owned = |seat: &OwnedSeat| names.contains(&seat.owner);
        match self.seats.len() == members.len() && self.seats.iter().all(is_owned) {
            true => Ok(()),
            false => Err(OwnerFault::Unowned),
        }
    }
}

/// Returns the member that stands for a seat which the successor of the record `succeeds` leaves vacant. Its key is a hash, so
/// nobody can sign with it.
pub fn placeholder(succeeds: &Hash, position: usize) -> Member {
    let mut hash = Hash::sha256(format!("axolotl vacant seat {succeeds} {position}").as_bytes());
    // Peer ids are derived from validators' keys, and need a point on the curve.
    while ed25519_dalek::VerifyingKey::from_bytes(&hash.0).is_err() {
        hash = Hash::sha256(&hash.0);
    }
    let label = format!("vacant-{}", hex::encode(&hash.0[..4]));
    Member {
        node_id: label.parse().expect("a word and hex digits form a label"),
        public_key: PublicKey(hash.0),
        volume_id: VolumeId(std::array::from_fn(|place| hash.0[place])),
    }
}
