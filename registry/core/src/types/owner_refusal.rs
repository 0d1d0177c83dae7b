//! Refusals of calls about the owners of the seats.

use axolotl_common::owners::{OwnerFault, OwnerName};
use serde::Serialize;

use super::refusal::CallRefusal;

/// Why a call about the owners is refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, thiserror::Error)]
#[serde(tag = "reason", rename_all = "snake_case")]
pub enum OwnershipCallRefusal {
    /// The call applies only to a chain with owners.
    #[error("this chain has no owners; `axolotl registry owners init` gives it some")]
    NoOwners,
    /// The call applies only to a chain without owners.
    #[error(
        "the seats of this chain have owners; change them with `axolotl registry owners add`, `remove` or `set-seats`"
    )]
    Owned,
    /// No owner has this name.
    #[error("there is no owner {owner}; `axolotl status` lists them")]
    NoSuchOwner {
        /// The name in the request.
        owner: OwnerName,
    },
    /// The change would take a seat from an owner who has none.
    #[error("{owner} has no seat")]
    NoSeat { owner: OwnerName },
    /// The key belonged to an owner before. It would return without that owner's revocations.
    #[error(
        "this key was an owner's before, and the nodes that it revoked would be endorsed again; create a new one"
    )]
    KeyReused,
    /// The request would change nothing.
    #[error("this would change nothing")]
    Unchanged,
    /// The chain would halt after the change.
    #[error(
        "only {voting_new_validators} of the new validators would be voting (quorum {quorum}); first endorse and start a node for each new \
         seat. A new owner can do that once it is added with --seats 0"
    )]
    Quorum {
        /// New validators that would vote.
        #[serde(rename = "voting")]
        voting_new_validators: usize,
        /// Quorum of the new validator set.
        quorum: usize,
    },
    /// Validators would refuse the change.
    #[error(transparent)]
    Invalid(#[from] OwnerFault),
    /// The signer is not an owner of this chain.
    #[error(
        "the key is not that of an owner of this chain; `axolotl status --json` lists the owner keys"
    )]
    UnknownKey,
    /// The signature does not verify.
    #[error("the signature is not valid for this chain; sign with this chain's genesis.json")]
    Signature,
    /// The node belongs to another owner.
    #[error("the node belongs to {owner}; give it a new key")]
    Taken {
        /// The owner to whom the node belongs.
        owner: OwnerName,
    },
    /// The owner has revoked the node.
    #[error("the node is revoked for good; give it a new key")]
    Revoked,
    /// The owner has reached the limit of endorsements, and all the endorsed nodes have registered.
    #[error(
        "{owner} has {max_endorsed_nodes} endorsed nodes, which is the limit; revoke one that is no longer used"
    )]
    TooMany {
        owner: OwnerName,
        /// The limit.
        #[serde(rename = "most")]
        max_endorsed_nodes: usize,
    },
}

impl From<OwnershipCallRefusal> for CallRefusal {
    fn from(why: OwnershipCallRefusal) -> Self {
        Self::Owners { why }
    }
}

/// The owners that run no node, when the others hold too few seats for a quorum.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct MissingOwners {
    /// The owners with a seat and without a reachable node.
    #[serde(rename = "owners")]
    pub unreachable_owners: Vec<OwnerName>,
    #[serde(rename = "seats")]
    pub seats_of_other_owners: usize,
    /// Seats that a quorum needs.
    #[serde(rename = "quorum")]
    pub seats_needed_for_quorum: usize,
}

impl std::fmt::Display for MissingOwners {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let names: Vec<String> = self
            .unreachable_owners
            .iter()
            .map(ToString::to_string)
            .collect();
        write!(
            f,
            "no node of {} is running, and the other owners hold {} of the {} seats that a quorum needs. The chain resumes \
             only when enough of those owners start a validator, or start and endorse a spare. If they are gone for good, \
             found a successor chain with `axolotl genesis import` (docs/consortium.md, \"Too many members are gone\")",
            names.join(", "),
            self.seats_of_other_owners,
            self.seats_needed_for_quorum
        )
    }
}
