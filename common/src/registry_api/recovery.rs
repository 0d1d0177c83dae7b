//! Recovery from a lost quorum: its status, and the requests that an operator may make.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{Event, Notice};
use crate::{authority::Approval, ids::Epoch};

/// Body of `POST /recover`: an operator's decision about a recovery. Request one action at a time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecoverRequest {
    /// The epoch in force. The request is refused if it names any other epoch.
    #[serde(rename = "epoch")]
    pub epoch_in_force: Epoch,
    /// Continue the chain although too few validators survive to know every final block. Blocks
    /// that were final may be lost, and the chain records this permanently.
    #[serde(default)]
    pub accept_data_loss: bool,
    /// Take over from another registry that the nodes have met, but that this registry's store does
    /// not know. That registry must be gone permanently.
    #[serde(rename = "take_over", default)]
    pub take_over_from_other_registry: bool,
    /// Approvals of the data loss by holders of offline keys, if the genesis names such keys. At
    /// most 16 are counted.
    #[serde(rename = "approvals", default, skip_serializing_if = "Vec::is_empty")]
    pub data_loss_approvals: Vec<Approval>,
}

/// Phase of a recovery.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum RecoveryPhase {
    /// The quorum is missing. The registry restarts crashed validators and prepares replacements.
    #[default]
    Probing,
    /// The registry waits until a safe recovery is possible, or until an operator decides.
    Waiting,
    /// The surviving validators report what they would state if they sealed the epoch.
    Surveying,
    /// The surviving validators seal the epoch: they irreversibly stop voting in it.
    Sealing,
    /// The new validators durably store the draft of the recovery record, and the block it adopts.
    Staging,
    /// The recovery record is signed and distributed.
    Recorded,
}

impl RecoveryPhase {
    /// Returns the phase as in JSON.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Probing => "probing",
            Self::Waiting => "waiting",
            Self::Surveying => "surveying",
            Self::Sealing => "sealing",
            Self::Staging => "staging",
            Self::Recorded => "recorded",
        }
    }
}

/// A lost quorum, and the state of its recovery.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecoveryStatus {
    /// Phase of the recovery.
    pub phase: RecoveryPhase,
    /// The epoch that lost its quorum.
    #[serde(rename = "epoch")]
    pub epoch_without_quorum: Epoch,
    /// Ballot of the attempt: `<start of the registry>.<attempt>`.
    pub ballot: Option<String>,
    /// Number of validators of that epoch.
    #[serde(rename = "validators")]
    pub validator_count: usize,
    /// Number of votes that finalise a block.
    pub quorum: usize,
    /// Number of validators that respond and still have their data directories.
    #[serde(rename = "survivors")]
    pub survivor_count: usize,
    /// Number of survivors that a safe recovery needs.
    #[serde(rename = "needed")]
    pub required_survivors: usize,
    /// How many survivors may lie without making the recovery unsafe. Negative if there are too few
    /// survivors.
    #[serde(rename = "margin")]
    pub tolerated_lying_survivors: i64,
    /// What the registry is doing or waiting for.
    pub summary: Notice,
    /// What an operator should do, if anything.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub advice: Option<Notice>,
    /// The newest steps, newest first.
    #[serde(default)]
    pub steps: Vec<Event>,
}
