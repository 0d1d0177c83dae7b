//! Time series of the last day.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::ids::NodeId;

/// The time that `GET /samples` covers, up to now.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub enum SampleRange {
    /// Ten minutes.
    #[serde(rename = "10m")]
    TenMinutes,
    /// An hour.
    #[default]
    #[serde(rename = "1h")]
    Hour,
    /// Six hours.
    #[serde(rename = "6h")]
    SixHours,
    /// A day.
    #[serde(rename = "24h")]
    Day,
}

/// `GET /samples`. All series have the same length, oldest value first; `null` means that nothing was reported.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct SamplesResponse {
    /// Time of the first value, RFC 3339. It is never before the start of this registry process.
    pub start: String,
    /// The registry's time now, RFC 3339.
    pub now: String,
    /// Time between two values, seconds.
    pub step_s: u64,
    /// The chain as a whole.
    pub chain: ChainSeries,
    /// The requested nodes.
    pub nodes: Vec<NodeSeries>,
    /// All nodes with values in the range: validators, other running nodes, then departed ones.
    pub available: Vec<NodeId>,
}

/// Time series of the chain. Rates and waits are the median of what the validators report.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ChainSeries {
    /// Blocks per second.
    pub blocks_per_second: Vec<Option<f64>>,
    /// Transactions per second.
    pub transactions_per_second: Vec<Option<f64>>,
    /// Fewest validators that voted.
    pub voting: Vec<Option<u64>>,
    /// Longest time without a new block while transactions were pending, milliseconds; 0 if none were.
    pub longest_wait_ms: Vec<Option<u64>>,
    /// Base fee of the head, wei, to three digits.
    #[serde(default)]
    pub base_fee_wei: Vec<Option<u64>>,
}

/// Time series of one node, from its heartbeats.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeSeries {
    /// Label.
    pub id: NodeId,
    /// CPU use, per cent of one core.
    pub cpu_percent: Vec<Option<u64>>,
    /// Highest resident memory, bytes.
    pub memory_bytes: Vec<Option<u64>>,
    /// Least free space on the disk with the data directory, bytes.
    pub disk_free_bytes: Vec<Option<u64>>,
    /// Most executable transactions in the pool.
    pub pending: Vec<Option<u64>>,
    /// Median time from proposal to commit, milliseconds.
    pub finality_p50_ms: Vec<Option<u64>>,
    /// Highest 99th percentile of that time, milliseconds.
    pub finality_p99_ms: Vec<Option<u64>>,
    /// JSON-RPC reads per second.
    pub reads_per_second: Vec<Option<u64>>,
    /// Highest 99th percentile of the read latency, milliseconds.
    pub read_p99_ms: Vec<Option<u64>>,
}
