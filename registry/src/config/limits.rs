//! Limits of each node that the registry starts.

use clap::Args;

use super::{Faults, docker::MIN_MEMORY};

/// Least space that a node's data may be limited to: the preallocated files of a new chain fit.
const MIN_DISK: u64 = 256 << 20;
/// Fewest and most processors.
const CPUS: (f64, f64) = (0.05, 1_024.0);

/// Arguments about limits, as they were written.
#[derive(Debug, Args)]
pub struct LimitArgs {
    /// CPU limit per managed node, such as 0.5 or 2 [default: all]. RUNTIME=process rounds up.
    #[arg(long, env = "NODE_CPUS")]
    pub node_cpus: Option<String>,
    /// Disk budget per node, such as 20g [default: the disk]. The registry warns before it is exhausted.
    #[arg(long, env = "NODE_DISK")]
    pub node_disk: Option<String>,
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
        let mut size = |name, text: &Option<String>, least| faults.size(name, given(text)?, least);
        NodeLimits {
            cpus,
            disk: size("NODE_DISK", &self.node_disk, MIN_DISK),
            process_memory: size("PROCESS_NODE_MEMORY", &self.process_node_memory, MIN_MEMORY),
        }
    }
}
