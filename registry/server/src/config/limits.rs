//! Limits of each node that the registry starts.

use std::time::Duration;

use axolotl_settings::{marks::Unused, value};
use clap::Args;

use super::docker::MIN_MEMORY;

/// Least space that a node's data may be limited to: the preallocated files of a new chain fit.
const MIN_DISK: u64 = 256 << 20;
/// Shortest trend of a disk: nodes measure theirs at most once a second.
const MIN_FORECAST_WINDOW: Duration = Duration::from_secs(60);
/// Fewest full copies: the last one must never be the only one.
const MIN_FULL_COPIES: usize = 2;

/// Limits of each node that the registry starts; `None`: there is no limit.
#[derive(Args, Clone, Copy, Debug, Default, PartialEq)]
pub struct NodeLimits {
    /// CPU limit per managed node, such as 0.5 or 2 [default: all]. RUNTIME=process rounds up.
    #[arg(long, env = "NODE_CPUS", value_parser = value::within("a number", 0.05..=1_024.0))]
    pub node_cpus: Option<f64>,
    /// Disk space per node, such as 20g [default: the disk]. The registry warns before it is exhausted; DATA_BUDGET prunes.
    #[arg(long, env = "NODE_DISK", value_parser = value::size(MIN_DISK))]
    pub node_disk: Option<u64>,
    /// Period whose growth predicts when a disk is full.
    #[arg(long, env = "DISK_FORECAST_WINDOW", default_value = "6h")]
    #[arg(value_parser = value::time_from(MIN_FORECAST_WINDOW))]
    pub disk_forecast_window: Duration,
    /// Number of nodes that keep every block while others prune to their DATA_BUDGET [default: the quorum]. It is raised to
    /// one more than the Byzantine validators that the chain tolerates.
    #[arg(long, env = "FULL_COPIES", value_parser = value::at_least(MIN_FULL_COPIES))]
    pub full_copies: Option<usize>,
    /// RUNTIME=process: memory limit per node, such as 512m [default: all]. A node that exceeds it is restarted.
    #[arg(long, env = "PROCESS_NODE_MEMORY")]
    #[arg(value_parser = value::size(MIN_MEMORY), add = Unused::WITH_DOCKER)]
    pub process_node_memory: Option<u64>,
}
