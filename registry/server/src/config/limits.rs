//! Limits of each node that the registry starts.

use std::time::Duration;

use axolotl_settings::{marks::UnusedByLauncherMark, value};
use clap::Args;

use super::docker::MIN_MEMORY_BYTES;

/// Lowest disk limit of a node: the preallocated files of a new chain must fit.
const MIN_DISK_BYTES: u64 = 256 << 20;
/// Shortest period from which disk growth is forecast: nodes measure their disks at most once a
/// second.
const MIN_FORECAST_WINDOW: Duration = Duration::from_mins(1);
/// Fewest nodes that keep every block, so that the history never depends on a single copy.
const MIN_FULL_COPIES: usize = 2;

/// Limits of each node that the registry starts; `None`: there is no limit.
#[derive(Args, Clone, Copy, Debug, Default, PartialEq)]
pub struct NodeLimits {
    /// CPU limit per managed node, such as 0.5 or 2 [default: all]. RUNTIME=process rounds up.
    #[arg(long, env = "NODE_CPUS", value_parser = value::within("a number", 0.05..=1_024.0))]
    pub node_cpus: Option<f64>,
    /// Disk space per node, such as 20g [default: the disk]. The registry warns before it is exhausted; DATA_BUDGET prunes.
    #[arg(long = "node-disk", env = "NODE_DISK", value_parser = value::size(MIN_DISK_BYTES))]
    #[arg(id = "node_disk", value_name = "NODE_DISK")]
    pub node_disk_bytes: Option<u64>,
    /// Period whose growth predicts when a disk is full.
    #[arg(long, env = "DISK_FORECAST_WINDOW", default_value = "6h")]
    #[arg(value_parser = value::time_from(MIN_FORECAST_WINDOW))]
    pub disk_forecast_window: Duration,
    /// Number of nodes that keep every block while others prune to their DATA_BUDGET [default: the quorum]. It is raised to
    /// one more than the Byzantine validators that the chain tolerates.
    #[arg(long = "full-copies", env = "FULL_COPIES", value_parser = value::at_least(MIN_FULL_COPIES))]
    #[arg(id = "full_copies", value_name = "FULL_COPIES")]
    pub full_history_node_count: Option<usize>,
    /// RUNTIME=process: memory limit per node, such as 512m [default: all]. A node that exceeds it is restarted.
    #[arg(long = "process-node-memory", env = "PROCESS_NODE_MEMORY")]
    #[arg(value_parser = value::size(MIN_MEMORY_BYTES), add = UnusedByLauncherMark::WITH_DOCKER)]
    #[arg(id = "process_node_memory", value_name = "PROCESS_NODE_MEMORY")]
    pub process_node_memory_bytes: Option<u64>,
}
