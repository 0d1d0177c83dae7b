//! Limits of children that need no rights on the machine: whole processors, and memory by looking.
//!
//! A process has the processors of the thread that starts it, so that thread gives up the others for a moment. Memory is looked
//! at every second: what uses more than it may is ended, and started again like any node that crashed. A child can exceed its
//! limit for that second; containers and pods cannot.

use std::{io, sync::Weak, time::Duration};

use axolotl_common::registry_api::RuntimeInfo;
use axolotl_service::proc_fs;
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
use tokio::process::{Child, Command};

use super::{Inner, ProcessRuntime, Watched};

/// Interval at which the memory of children is looked at.
const MEMORY_INTERVAL: Duration = Duration::from_secs(1);

/// Limits of each child; `None`: there is no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProcessLimits {
    /// Processors.
    pub cores: Option<usize>,
    /// Resident memory, bytes.
    pub memory: Option<u64>,
}

impl ProcessLimits {
    /// Starts a process; nodes with different numbers use different processors where there are enough.
    pub(super) fn spawn(&self, command: &mut Command, number: u64) -> io::Result<Child> {
        let Some(cores) = self.cores else {
            return command.spawn();
        };
        let all = sched_getaffinity(None)?;
        sched_setaffinity(None, &part(&all, cores, number))?;
        let started = command.spawn();
        if let Err(error) = sched_setaffinity(None, &all) {
            tracing::warn!(%error, "a thread of the registry still has the CPU affinity of a node");
        }
        started
    }
}

/// Returns as many of these processors, beginning at another one for each number.
fn part(all: &CpuSet, cores: usize, number: u64) -> CpuSet {
    let there: Vec<usize> = (0..CpuSet::MAX_CPU)
        .filter(|core| all.is_set(*core))
        .collect();
    let count = there.len().max(1);
    let first = usize::try_from(number).unwrap_or_default() % count * cores % count;
    let mut part = CpuSet::new();
    for core in there.iter().cycle().skip(first).take(cores.min(count)) {
        part.set(*core);
    }
    part
}

/// Ends children that use more memory than they may.
pub(super) async fn watch_memory(runtime: Weak<Inner>) {
    let mut tick = tokio::time::interval(MEMORY_INTERVAL);
    loop {
        tick.tick().await;
        let Some(inner) = runtime.upgrade() else {
            return;
        };
        let Some(limit) = inner.options.limits.memory else {
            return;
        };
        let children: Vec<Watched> = inner.watched.lock().values().cloned().collect();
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
            child.starved.cancel();
            if let Err(error) = ProcessRuntime::crash(&child.instance) {
                tracing::warn!(%node, %error, "{node} could not be killed");
            }
        }
    }
}

#[cfg(test)]
mod tests;
