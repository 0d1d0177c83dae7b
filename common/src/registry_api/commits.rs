//! What a node measures of the chain's progress, in its heartbeat.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The blocks that a node commits, as clients experience them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CommitReport {
    /// Transactions in the blocks that this process has committed.
    pub transactions: u64,
    /// Longest time without a new block while transactions were pending, since the previous heartbeat, milliseconds. A wait that
    /// continues counts from its beginning. Absent if no transaction was pending.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub longest_wait_ms: Option<u32>,
}
