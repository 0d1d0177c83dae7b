//! What a node measures of the chain's progress, in its heartbeat.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The throughput and the delays that clients experience, as one node measures them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CommitReport {
    /// Total number of transactions in the blocks that this process has committed.
    #[serde(rename = "transactions")]
    pub committed_transactions: u64,
    /// Longest time without a new block while transactions were pending, since the previous
    /// heartbeat. A wait that began before that heartbeat counts from its beginning. Absent if no
    /// transaction was pending.
    #[serde(
        rename = "longest_wait_ms",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub longest_wait_for_block_ms: Option<u32>,
}
