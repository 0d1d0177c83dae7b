//! Reads what this process uses of its machine.

use std::{
    path::PathBuf,
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

use axolotl_common::registry_api::Resources;
use axolotl_engine::engine::FinalityTimes;
use axolotl_rpc::ReadTimes;
use axolotl_service::proc_fs;

use crate::metrics::data_bytes;

/// Shortest time between two readings: a heartbeat that a change triggered repeats the last one, since the CPU time of a
/// few milliseconds says nothing.
const PAUSE: Duration = Duration::from_secs(1);

/// Reads the resources.
#[derive(Debug)]
pub(crate) struct ResourceMeter {
    data_dir: PathBuf,
    finality: FinalityTimes,
    reads: ReadTimes,
    last: Mutex<Reading>,
}

#[derive(Debug)]
struct Reading {
    at: Instant,
    cpu: Duration,
    found: Option<Resources>,
}

impl ResourceMeter {
    /// Measures this process from now on.
    pub(crate) fn new(data_dir: PathBuf, finality: FinalityTimes, reads: ReadTimes) -> Self {
        let last = Reading {
            at: Instant::now(),
            cpu: proc_fs::cpu_time(std::process::id()).unwrap_or_default(),
            found: None,
        };
        Self {
            data_dir,
            finality,
            reads,
            last: Mutex::new(last),
        }
    }

    /// Returns the resources; `None` in the first second, and where the system does not show them.
    pub(crate) fn read(&self) -> Option<Resources> {
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        let time = now.saturating_duration_since(last.at);
        if time < PAUSE {
            return last.found;
        }
        let pid = std::process::id();
        let cpu = proc_fs::cpu_time(pid)?;
        let used = cpu.saturating_sub(last.cpu);
        let percent = 100 * used.as_millis() / time.as_millis().max(1);
        let disk = rustix::fs::statvfs(&self.data_dir).ok()?;
        *last = Reading {
            at: now,
            cpu,
            found: Some(Resources {
                cpu_percent: u32::try_from(percent).unwrap_or(u32::MAX),
                memory_bytes: proc_fs::resident_bytes(pid)?,
                disk_free_bytes: disk.f_bavail.saturating_mul(disk.f_frsize),
                disk_total_bytes: disk.f_blocks.saturating_mul(disk.f_frsize),
                disk_id: (disk.f_fsid ^ (disk.f_fsid >> 32)) as u32,
                data_bytes: data_bytes(&self.data_dir),
                reads: self.reads.take(time),
                finality: self.finality.summary(now),
            }),
        };
        last.found
    }
}

#[cfg(test)]
mod tests;
