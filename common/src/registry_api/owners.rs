//! Calls about owners: the organisations that decide which nodes may take their validator seats.

use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{
    crypto::PublicKey,
    fault_model::FaultModel,
    owners::{Endorsement, FoundingOwner, OwnerName, Revocation},
};

/// An owner of validator seats, in `GET /status`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OwnerStatus {
    /// Name of the owner.
    pub name: OwnerName,
    /// The key with which the owner signs endorsements and approvals.
    pub key: PublicKey,
    /// Number of the owner's seats, including vacant ones.
    #[serde(rename = "seats")]
    pub seat_count: usize,
    /// Number of nodes that the owner has endorsed and that could take a seat now.
    #[serde(rename = "spares")]
    pub spare_count: usize,
}

/// Body of `POST /endorsements`: an owner's signed decision about one of its nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum EndorsementRequest {
    /// The node may take a seat of the owner.
    Endorse(Endorsement),
    /// The node never gains a seat of the owner again.
    Revoke(Revocation),
}

/// Body of `POST /owners`: a change that the owners are asked to approve.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(tag = "action", rename_all = "snake_case")]
pub enum OwnerChange {
    /// Assigns an owner to every seat of a chain that has no owners yet.
    Init {
        /// The owners and their validators.
        owners: Vec<FoundingOwner>,
        /// The fault model that validators then enforce; `byzantine` if absent.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        fault_model: Option<FaultModel>,
    },
    /// Adds an owner.
    Add {
        /// Name of the new owner.
        name: OwnerName,
        /// Key of the new owner.
        key: PublicKey,
        /// Number of seats that the new owner gets.
        seats: u8,
    },
    /// Removes an owner and its seats.
    Remove {
        /// The owner.
        name: OwnerName,
    },
    /// Replaces an owner's key, which voids the endorsements of the old one.
    SetKey {
        /// The owner.
        name: OwnerName,
        /// The new owner key.
        key: PublicKey,
    },
    /// Adds or removes seats of an owner.
    SetSeats {
        /// The owner.
        name: OwnerName,
        /// Number of seats that the owner has after the change.
        seats: u8,
    },
    /// Moves one seat to another owner.
    Move {
        /// The owner who loses the seat.
        from: OwnerName,
        /// The owner who gains it.
        to: OwnerName,
    },
    /// Sets the fault model that validators enforce. The first such change also gives the owners a
    /// charter.
    SetFaultModel {
        /// The fault model.
        model: FaultModel,
    },
    /// Voids the records that wait for approvals, by means of a record that changes nothing.
    Withdraw,
}

impl fmt::Display for OwnerChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Init { owners, .. } => write!(f, "the seats get {} owners", owners.len()),
            Self::Add { name, seats, .. } => write!(f, "{name} becomes an owner (seats: {seats})"),
            Self::Remove { name } => write!(f, "owner {name} leaves with its seats"),
            Self::SetKey { name, key } => write!(f, "the owner key of {name} becomes {key}"),
            Self::SetSeats { name, seats } => write!(f, "the seats of {name} are set to {seats}"),
            Self::Move { from, to } => write!(f, "one seat moves from {from} to {to}"),
            Self::SetFaultModel { model } => {
                write!(f, "validators enforce the {model} fault model")
            }
            Self::Withdraw => f.write_str("withdrawing the open proposal"),
        }
    }
}
