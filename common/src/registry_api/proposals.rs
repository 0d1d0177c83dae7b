//! The life cycle of proposals, and the history of records.

use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::Notice;
use crate::{
    authority::Approval,
    ids::{Epoch, Hash, Height},
    membership::SignedRecord,
};

/// Code of the reason why a validator holds back an approved record that would halt the chain.
pub const NO_LIVE_QUORUM: &str = "no_live_quorum";

/// How far a proposal is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ProposalState {
    /// It waits for approvals, or for the change delay.
    Proposed,
    /// The same, after another record voided it together with its approvals.
    IssuedAgain,
    /// It has its approvals, and waits for a block.
    Approved,
    /// It has its approvals, but too few of its validators are up.
    WaitingForQuorum,
    /// A final block carries it.
    InForce,
    /// Validators drop it on receipt of its withdrawal or replacement. No competing record is final yet.
    Withdrawing,
    /// It can no longer take effect.
    Withdrawn,
    /// It expired, or another record voided it and it has not been issued again.
    Void,
}

impl ProposalState {
    /// Returns whether a block may still carry the proposal.
    pub fn is_open(self) -> bool {
        !matches!(self, Self::InForce | Self::Withdrawn | Self::Void)
    }
}

impl fmt::Display for ProposalState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Proposed => "proposed",
            Self::IssuedAgain => "issued again",
            Self::Approved => "approved",
            Self::WaitingForQuorum => "waiting for a quorum",
            Self::InForce => "in force",
            Self::Withdrawing => "withdrawing",
            Self::Withdrawn => "withdrawn",
            Self::Void => "void",
        })
    }
}

/// A proposal in `GET /status`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProposalStatus {
    /// The epoch that it begins.
    pub epoch: Epoch,
    /// The epoch that it ends. Of the proposals that end one epoch, at most one takes effect.
    pub succeeds: Epoch,
    /// Hash of the record: what approvals are about.
    pub record: Hash,
    /// What it changes, for people.
    #[serde(deserialize_with = "crate::text::read")]
    pub change: String,
    /// How far it is.
    pub state: ProposalState,
    /// Names of the owners, and the offline keys, that have approved this record.
    pub approved_by: Vec<String>,
    /// Why it does not advance.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waits_for: Option<Notice>,
}

impl fmt::Display for ProposalStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({}): {}", self.epoch, self.change, self.state)?;
        if !self.approved_by.is_empty() {
            write!(f, "; approved by {}", self.approved_by.join(", "))?;
        }
        self.waits_for
            .iter()
            .try_for_each(|why| write!(f, "; {why}"))
    }
}

/// The proposal that a node holds, in its heartbeat.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProposalReport {
    /// Hash of the record.
    pub record: Hash,
    /// Its approvals.
    pub approvals: Vec<Approval>,
    /// Why the node does not vote for it yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waits_for: Option<Notice>,
}

/// A final record, in `axolotl_getEpochRecords`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PastChange {
    /// The epoch that it began.
    pub epoch: Epoch,
    /// The last block before that epoch.
    pub height: Height,
    /// Time of the block with which the record is stored, seconds since 1970.
    pub timestamp: u64,
    /// Hash of the record.
    pub record: Hash,
    /// What it changed, for people.
    #[serde(deserialize_with = "crate::text::read")]
    pub change: String,
    /// Names of the owners, and the offline keys, that approved it or the appointment that it anchors.
    pub approved_by: Vec<String>,
    /// The record, with all signatures.
    pub signed: SignedRecord,
}
