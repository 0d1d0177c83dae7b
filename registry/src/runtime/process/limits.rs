//! CPU and memory limits for child processes that need no privileges on the machine.
//!
//! A process inherits the CPU affinity of the thread that spawns it, so that thread narrows its own
//! affinity for a moment. Memory is polled every second: a child above its limit is killed, and
//! restarted like any node that crashed. Unlike a container or pod, a child can exceed its limit
//! for up to that second.

use std::{io, sync::Weak, time::Duration};

use axolotl_common::registry_api::RuntimeInfo;
use axolotl_service::proc_fs;
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
use tokio::process::{Child, Command};

use super::{ProcessRuntime, ProcessRuntimeState, WatchedNodeProcess};

/// The interval at which the memory use of children is polled.
const MEMORY_INTERVAL: Duration = Duration::from_secs(1);

/// The resource limits of each child process. `None` means no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProcessLimits {
    /// The number of CPU cores.
    pub cpu_cores: Option<usize>,
    /// Resident memory in bytes.
    pub memory_bytes: Option<u64>,
}

impl ProcessLimits {
    /// Spawns a node's process. Nodes with different numbers get different cores, if there are
    /// enough.
    pub(super) fn spawn(&self, command: &mut Command, number: u64) -> io::Result<Child> {
        let Some(cores) = self.cpu_cores else {
            return command.spawn();
        };

        let available_cores = sched_getaffinity(None)?;
        sched_setaffinity(None, &cores_for_node(&available_cores, cores, number))?;
        let spawned = command.spawn();
        if let Err(error) = sched_setaffinity(None, &available_cores) {
            tracing::warn!(%error, "a thread of the registry still has the CPU affinity of a node");
        }
        spawned
    }
}

/// Picks `cores_per_node` consecutive cores of `available`, at an offset that depends on the node.
fn cores_for_node(available: &CpuSet, cores_per_node: usize, node_number: u64) -> CpuSet {
    let core_ids: Vec<usize> = (0..CpuSet::MAX_CPU)
        .filter(|core| available.is_set(*core))
        .collect();
    let core_count = core_ids.len().max(1);
    let offset =
        usize::try_from(node_number).unwrap_or_default() % core_count * cores_per_node % core_count;

    let mut chosen = CpuSet::new();
    for core in core_ids
        .iter()
        .cycle()
        .skip(offset)
        .take(cores_per_node.min(core_count))
    {
        chosen.set(*core);
    }
    chosen
}

/// Kills children that exceed the memory limit, until the runtime is dropped.
pub(super) async fn watch_memory(runtime: Weak<ProcessRuntimeState>) {
    let mut tick = tokio::time::interval(MEMORY_INTERVAL);
    loop {
        tick.tick().await;
        let Some(inner) = runtime.upgrade() else {
            return;
        };
        let Some(limit) = inner.options.limits.memory_bytes else {
            return;
        };

        let children: Vec<WatchedNodeProcess> =
            inner.watched_by_pid.lock().values().cloned().collect();
        for child in children {
            let RuntimeInfo::Process { pid } = child.instance.runtime_info else {
                continue;
            };
            let used = proc_fs::resident_bytes(pid);
            let Some(used) = used.filter(|used| *used > limit) else {
                continue;
            };

            let node = &child.instance.node;
            tracing::warn!(%node, used, limit, "{node} uses more memory than PROCESS_NODE_MEMORY allows: killing it");
            child.killed_for_memory.cancel();
            if let Err(error) = ProcessRuntime::send_sigkill(&child.instance) {
                tracing::warn!(%node, %error, "{node} could not be killed");
            }
        }
    }
}

#[cfg(test)]
mod tests;
