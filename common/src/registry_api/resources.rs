//! What a node uses of its machine, how fast it commits blocks, and what clients read from it.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Use of the machine by a node, in its heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Resources {
    /// CPU time since the reading before, per cent of one core: 200 is two whole cores.
    pub cpu_percent: u32,
    /// Resident memory, bytes.
    pub memory_bytes: u64,
    /// Free space of the disk with the data directory, bytes.
    pub disk_free_bytes: u64,
    /// Size of that disk, bytes.
    pub disk_total_bytes: u64,
    /// Hash of that file system's ID, the same for nodes that share it; 0 if unknown.
    #[serde(default)]
    pub disk_id: u32,
    /// Size of the files in the data directory, bytes; 0 where the node does not say.
    #[serde(default)]
    pub data_bytes: u64,
    /// Reads of clients since the reading before; absent when there were none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reads: Option<ReadLoad>,
    /// Time from a proposal to its durable commit, over the last minute; absent where votes decided no block.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub finality: Option<Finality>,
}

/// Time from the moment at which a node has a proposed block to its durable commit there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Finality {
    /// Median, milliseconds.
    pub p50_ms: u32,
    /// 99th percentile, milliseconds.
    pub p99_ms: u32,
}

/// JSON-RPC calls of clients that read: neither transactions that are sent, nor the questions of a gateway for the node's
/// own status.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReadLoad {
    /// Calls a second, rounded.
    pub per_second: u32,
    /// Median of the time that an answer took, milliseconds.
    pub p50_ms: u32,
    /// 99th percentile, milliseconds.
    pub p99_ms: u32,
}
