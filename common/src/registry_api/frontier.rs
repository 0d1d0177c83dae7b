//! `POST /frontier`: shows the [frontier](crate::frontier) to a validator whose other calls are
//! refused, so that the validator still learns if its disk was rolled back.
//!
//! The proofs need a call of their own because a refusal cannot carry them. A node reads only
//! 64 KiB of a problem document, and skips the body of a 503 if it has another replica to try.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::SignedStopOrNoVoteOrder;
use crate::{CommitCertificate, Epoch, FrontierProofs, ProcessId};

/// Body of `POST /frontier`, with which a validator asks how far the chain has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FrontierRequest {
    /// Epoch of the node's next block.
    pub epoch: Epoch,
    /// ID of the node's process. Sent only while the node is starting, because a `hold` applies
    /// only then.
    #[serde(rename = "process", default, skip_serializing_if = "Option::is_none")]
    pub starting_process_id: Option<ProcessId>,
}

/// Answer to `POST /frontier`: the evidence of the chain's progress that the answer to an accepted
/// registration or heartbeat would contain, and nothing else.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FrontierResponse {
    /// Proofs of how far the chain came in the epochs in which the node had a seat, starting with
    /// the node's current epoch.
    #[serde(
        rename = "proofs",
        default,
        skip_serializing_if = "FrontierProofs::is_empty"
    )]
    pub frontier_proofs: FrontierProofs,
    /// The highest commit certificate that the registry knows, if the node still has a seat.
    #[serde(
        rename = "certificate",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub highest_certificate: Option<Box<CommitCertificate>>,
    /// Whether the registry has just started, and may still find a higher certificate in its backup
    /// archive.
    #[serde(rename = "reads_archive", default)]
    pub is_registry_reading_backup: bool,
    /// A signed order not to vote, for a validator that is starting. Present if a restart of the
    /// chain, or the backup archive, shows that the node's epoch has ended.
    #[serde(rename = "hold", default, skip_serializing_if = "Option::is_none")]
    pub order_not_to_vote: Option<Box<SignedStopOrNoVoteOrder>>,
    /// Whether a validator that received a `hold` at its start must still not vote.
    #[serde(rename = "held", default)]
    pub is_still_ordered_not_to_vote: bool,
}
