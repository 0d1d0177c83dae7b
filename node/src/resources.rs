//! Reads what this process uses of its machine.

use std::{
    io,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use axolotl_common::{health::DiskSpace, registry_api::NodeResourceUsage};
use axolotl_engine::engine::FinalityTimes;
use axolotl_rpc::ReadTimes;
use axolotl_service::proc_fs;
use parking_lot::Mutex;
use rustix::fs::StatVfs;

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
    found: Option<NodeResourceUsage>,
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

    /// Makes the next reading a fresh one.
    pub(crate) fn expire(&self) {
        self.last.lock().found = None;
    }

    /// Returns the resources; `None` where the system does not show them. A node on a full disk may not live for a second,
    /// so the first reading does not wait.
    pub(crate) fn read(&self) -> Option<NodeResourceUsage> {
        let mut last = self.last.lock();
        let now = Instant::now();
        let time = now.saturating_duration_since(last.at);
        if time < PAUSE && last.found.is_some() {
            return last.found;
        }
        let time = time.max(PAUSE);
        let pid = std::process::id();
        let cpu = proc_fs::cpu_time(pid)?;
        let used = cpu.saturating_sub(last.cpu);
        let percent = 100 * used.as_millis() / time.as_millis();
        let disk = rustix::fs::statvfs(&self.data_dir).ok()?;
        *last = Reading {
            at: now,
            cpu,
            found: Some(NodeResourceUsage {
                cpu_percent: u32::try_from(percent).unwrap_or(u32::MAX),
                memory_bytes: proc_fs::resident_bytes(pid)?,
                disk_free_bytes: usable_bytes(&disk),
                disk_total_bytes: disk.f_blocks.saturating_mul(disk.f_frsize),
                disk_id: (disk.f_fsid ^ (disk.f_fsid >> 32)) as u32,
                data_directory_bytes: data_bytes(&self.data_dir),
                read_load: self.reads.take(time),
                finality_latency: self.finality.summary(now),
            }),
        };
        last.found
    }
}

/// Returns the free space of a file system. Without a free inode, none of it can be used: the node
/// replaces its records by creating files.
fn usable_bytes(disk: &StatVfs) -> u64 {
    // A file system that allocates inodes on demand, such as btrfs, reports a total of zero.
    let lacks_inodes = disk.f_files > 0 && disk.f_favail == 0;
    if lacks_inodes {
        0
    } else {
        disk.f_bavail.saturating_mul(disk.f_frsize)
    }
}

/// Free space below which a disk counts as full: a write fails a little before none is left.
const MIN_FREE_BYTES: u64 = 1 << 20;

/// Returns the space on the disk with this directory, where the system shows it.
pub(crate) fn disk_space(directory: &Path) -> Option<DiskSpace> {
    let disk = rustix::fs::statvfs(directory).ok()?;
    Some(DiskSpace {
        free_bytes: usable_bytes(&disk),
        total_bytes: disk.f_blocks.saturating_mul(disk.f_frsize),
    })
}

/// Whether a node failed for lack of space. Not every error carries its cause, so the disk is checked too.
pub(crate) fn is_disk_full(error: &anyhow::Error, data_dir: &Path) -> bool {
    let full = [io::ErrorKind::StorageFull, io::ErrorKind::QuotaExceeded];
    let mut causes = error
        .chain()
        .filter_map(|cause| cause.downcast_ref::<io::Error>());
    causes.any(|cause| full.contains(&cause.kind()))
        || rustix::fs::statvfs(data_dir)
            .is_ok_and(|disk| disk.f_blocks > 0 && usable_bytes(&disk) < MIN_FREE_BYTES)
}

#[cfg(test)]
mod tests;
