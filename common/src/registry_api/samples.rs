//! `GET /samples`: time series of the chain and its nodes, for up to a day.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::ids::NodeId;

/// How far back from now `GET /samples` reaches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = SampleRange)]
pub enum SampleTimeRange {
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

/// Answer to `GET /samples`. All series have the same length and start with the oldest value. A
/// value is `null` if nothing was reported in its interval.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
#[schema(as = SamplesResponse)]
pub struct TimeSeriesResponse {
    /// Time of the first value, RFC 3339. It is never before the start of this registry process.
    #[serde(rename = "start")]
    pub first_sample_time: String,
    /// The registry's current time, RFC 3339.
    #[serde(rename = "now")]
    pub registry_time: String,
    /// Time between two values, in seconds.
    #[serde(rename = "step_s")]
    pub sample_interval_s: u64,
    /// The series of the chain as a whole.
    pub chain: ChainSeries,
    /// The series of the requested nodes.
    pub nodes: Vec<NodeSeries>,
    /// All nodes that have values in the range: first validators, then other running nodes, then
    /// nodes that have left.
    #[serde(rename = "available")]
    pub nodes_with_samples: Vec<NodeId>,
}

/// Time series of the chain. Rates and waiting times are the median of what the validators report.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ChainSeries {
    /// Blocks per second.
    pub blocks_per_second: Vec<Option<f64>>,
    /// Transactions per second.
    pub transactions_per_second: Vec<Option<f64>>,
    /// The lowest number of voting validators in each interval.
    #[serde(rename = "voting")]
    pub min_voting_validators: Vec<Option<u64>>,
    /// Longest time without a new block while transactions were pending, in milliseconds; 0 if none
    /// were pending.
    #[serde(rename = "longest_wait_ms")]
    pub longest_wait_for_block_ms: Vec<Option<u64>>,
    /// Base fee of the head block in wei, to three significant digits.
    #[serde(default)]
    pub base_fee_wei: Vec<Option<u64>>,
}

/// Time series of one node, from its heartbeats.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeSeries {
    /// Label of the node.
    pub id: NodeId,
    /// CPU use, in per cent of one core.
    pub cpu_percent: Vec<Option<u64>>,
    /// Peak resident memory in each interval.
    pub memory_bytes: Vec<Option<u64>>,
    /// The least free space in each interval on the disk with the data directory.
    pub disk_free_bytes: Vec<Option<u64>>,
    /// The highest number of executable transactions in the pool in each interval.
    #[serde(rename = "pending")]
    pub max_pending_transactions: Vec<Option<u64>>,
    /// Median time from a block's proposal to its commit.
    pub finality_p50_ms: Vec<Option<u64>>,
    /// The highest 99th percentile of the time from proposal to commit in each interval.
    pub finality_p99_ms: Vec<Option<u64>>,
    /// JSON-RPC reads per second.
    pub reads_per_second: Vec<Option<u64>>,
    /// The highest 99th percentile of the read latency in each interval.
    pub read_p99_ms: Vec<Option<u64>>,
}
