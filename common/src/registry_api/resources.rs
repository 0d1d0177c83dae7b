//! What a node uses of its machine, how fast it commits blocks, and what clients read from it.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A node's use of CPU, memory and disk, and its performance, in its heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = Resources)]
pub struct NodeResourceUsage {
    /// CPU use since the previous measurement, in per cent of one core: 200 is two whole cores.
    pub cpu_percent: u32,
    /// Resident memory of the node's process.
    pub memory_bytes: u64,
    /// Free space on the disk with the data directory.
    pub disk_free_bytes: u64,
    /// Size of the disk with the data directory.
    pub disk_total_bytes: u64,
    /// Hash of the ID of that disk's file system, so equal for nodes that share it; 0 if unknown.
    #[serde(default)]
    pub disk_id: u32,
    /// Total size of the files in the data directory; 0 if the node does not report it.
    #[serde(rename = "data_bytes", default)]
    pub data_directory_bytes: u64,
    /// Clients' reads since the previous measurement; absent if there were none.
    #[serde(rename = "reads", default, skip_serializing_if = "Option::is_none")]
    pub read_load: Option<ReadLoad>,
    /// Time from a block's proposal to its durable commit, over the last minute. Absent if votes
    /// decided no block in that time.
    #[serde(rename = "finality", default, skip_serializing_if = "Option::is_none")]
    pub finality_latency: Option<FinalityLatency>,
}

/// Time from when a node has a proposed block until the node has durably committed it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = Finality)]
pub struct FinalityLatency {
    /// Median, in milliseconds.
    pub p50_ms: u32,
    /// 99th percentile, in milliseconds.
    pub p99_ms: u32,
}

/// The JSON-RPC calls with which clients read from a node. Sent transactions do not count, nor do a
/// gateway's requests for the node's status.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReadLoad {
    /// Calls per second, rounded.
    #[serde(rename = "per_second")]
    pub calls_per_second: u32,
    /// Median response time, in milliseconds.
    pub p50_ms: u32,
    /// 99th percentile of the response time, in milliseconds.
    pub p99_ms: u32,
}
