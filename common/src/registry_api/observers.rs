//! Observers that the registry starts and stops.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The observers that the registry runs, in `GET /status`. Observers serve reads and never vote.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ObserverStatus {
    /// The lowest number of observers that the registry scales to.
    #[serde(rename = "min")]
    pub min_count: usize,
    /// The highest number of observers that the registry scales to.
    #[serde(rename = "max")]
    pub max_count: usize,
    /// Number of observers that an operator requested. The registry runs more under load.
    #[serde(rename = "requested")]
    pub operator_requested_count: usize,
    /// Desired number of observers at present.
    #[serde(rename = "target")]
    pub desired_count: usize,
    /// Number of observers that run and send their heartbeats on time.
    #[serde(rename = "healthy")]
    pub healthy_count: usize,
    /// JSON-RPC reads per second that all nodes together answer.
    #[serde(rename = "reads_per_second")]
    pub all_nodes_reads_per_second: u64,
}
