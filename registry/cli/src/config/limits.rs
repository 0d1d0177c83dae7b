//! Limits of each node that the registry starts.

use std::time::Duration;

use clap::Args;

use super::{Faults, docker::MIN_MEMORY};

/// Least space that a node's data may be limited to: the preallocated files of a new chain fit.
const MIN_DISK: u64 = 256 << 20;
/// Shortest trend of a disk: nodes measure theirs at most once a second.
const MIN_FORECAST_WINDOW: Duration = Duration::from_secs(60);
/// Fewest full copies: the last one must never be the only one.
const MIN_FULL_COPIES: usize = 2;
/// Fewest and most processors.
const CPUS: (f64, f64) = (0.05, 1_024.0);

/// Arguments about limits, as they were written.
#[derive(Debug, Args)]
pub struct LimitArgs {
    /// CPU limit per managed node, such as 0.5 or 2 [default: all]. RUNTIME=process rounds up.
    #[arg(long, env = "NODE_CPUS")]
    pub node_cpus: Option<String>,
    /// Disk space per node, such as 20g [default: the disk]. The registry warns before it is exhausted; DATA_BUDGET prunes.
    #[arg(long, env = "NODE_DISK")]
    pub node_disk: Option<String>,
    /// Period whose growth predicts when a disk is full.
    #[arg(long, env = "DISK_FORECAST_WINDOW", default_value = "6h")]
    pub disk_forecast_window: String,
    /// Number of nodes that keep every block while others prune to their DATA_BUDGET [default: the quorum]. It is raised to
    /// one more than the Byzantine validators that the chain tolerates.
    #[arg(long, env = "FULL_COPIES")]
    pub full_copies: Option<String>,
    /// RUNTIME=process: memory limit per node, such as 512m [default: all]. A node that exceeds it is restarted.
    #[arg(long, env = "PROCESS_NODE_MEMORY")]
    pub process_node_memory: Option<String>,
}

/// Limits of each node that the registry starts; `None`: there is no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct NodeLimits {
    /// Processors.
    pub cpus: Option<f64>,
    /// Space for its data, bytes.
    pub disk: Option<u64>,
    /// Time that the trend of a disk covers.
    pub disk_forecast_window: Duration,
    /// Nodes that are exempt from their size budget.
    pub full_copies: Option<usize>,
    /// Memory of a process, bytes. Containers and pods have settings of their own.
    pub process_memory: Option<u64>,
}

/// Returns a setting, unless it is set to nothing.
fn given(text: &Option<String>) -> Option<&str> {
    let text = text.as_deref().map(str::trim);
    text.filter(|text| !text.is_empty())
}

impl LimitArgs {
    /// Reads and checks the settings.
    pub(super) fn read(&self, faults: &mut Faults) -> NodeLimits {
        let cpus = given(&self.node_cpus).and_then(|text| {
            let cpus: Option<f64> = text.parse().ok();
            let cpus = cpus.filter(|cpus| (CPUS.0..=CPUS.1).contains(cpus));
            if cpus.is_none() {
                let (least, most) = CPUS;
                faults.add(format!(
                    "NODE_CPUS={text:?}: expected a number from {least} to {most}"
                ));
            }
            cpus
        });
        let full_copies = given(&self.full_copies).and_then(|text| {
            let copies = text
                .parse()
                .ok()
                .filter(|copies| *copies >= MIN_FULL_COPIES);
            if copies.is_none() {
                faults.add(format!(
                    "FULL_COPIES={text:?}: expected a number, {MIN_FULL_COPIES} at least"
                ));
            }
            copies
        });
        let window = faults.duration(
            "DISK_FORECAST_WINDOW",
            &self.disk_forecast_window,
            MIN_FORECAST_WINDOW,
        );
        let mut size = |name, text: &Option<String>, least| faults.size(name, given(text)?, least);
        NodeLimits {
            cpus,
            disk_forecast_window: window.unwrap_or_default(),
            full_copies,
            disk: size("NODE_DISK", &self.node_disk, MIN_DISK),
            process_memory: size("PROCESS_NODE_MEMORY", &self.process_node_memory, MIN_MEMORY),
        }
    }
}
