//! Measures this process's use of CPU, memory and disk.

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

/// Shortest time between two readings. An early heartbeat repeats the last reading, because CPU use
/// over a few milliseconds is meaningless.
const MIN_READING_INTERVAL: Duration = Duration::from_secs(1);

/// Measures the node's resource usage for its heartbeats.
#[derive(Debug)]
pub(crate) struct ResourceMeter {
    data_dir: PathBuf,
    finality_times: FinalityTimes,
    read_times: ReadTimes,
    last_reading: Mutex<ResourceReading>,
}

#[derive(Debug)]
struct ResourceReading {
    taken_at: Instant,
    total_cpu_time: Duration,
    usage: Option<NodeResourceUsage>,
}

impl ResourceMeter {
    /// Starts measuring this process.
    pub(crate) fn new(data_dir: PathBuf, finality: FinalityTimes, reads: ReadTimes) -> Self {
        let baseline = ResourceReading {
            taken_at: Instant::now(),
            total_cpu_time: proc_fs::cpu_time(std::process::id()).unwrap_or_default(),
            usage: None,
        };
        Self {
            data_dir,
            finality_times: finality,
            read_times: reads,
            last_reading: Mutex::new(baseline),
        }
    }

    /// Returns the resource usage, or `None` if the system does not report it.
    ///
    /// The first reading does not wait for [`MIN_READING_INTERVAL`], because a node on a full disk
    /// may exit sooner than that.
    pub(crate) fn read(&self) -> Option<NodeResourceUsage> {
        let mut last = self.last_reading.lock();
        let now = Instant::now();
        let elapsed = now.saturating_duration_since(last.taken_at);
        if elapsed < MIN_READING_INTERVAL && last.usage.is_some() {
            return last.usage;
        }

        let period = elapsed.max(MIN_READING_INTERVAL);
        let pid = std::process::id();
        let total_cpu_time = proc_fs::cpu_time(pid)?;
        let cpu_time_in_period = total_cpu_time.saturating_sub(last.total_cpu_time);
        let percent = 100 * cpu_time_in_period.as_millis() / period.as_millis();

        let disk = rustix::fs::statvfs(&self.data_dir).ok()?;
        *last = ResourceReading {
            taken_at: now,
            total_cpu_time,
            usage: Some(NodeResourceUsage {
                cpu_percent: u32::try_from(percent).unwrap_or(u32::MAX),
                memory_bytes: proc_fs::resident_bytes(pid)?,
                disk_free_bytes: usable_bytes(&disk),
                disk_total_bytes: disk.f_blocks.saturating_mul(disk.f_frsize),
                disk_id: (disk.f_fsid ^ (disk.f_fsid >> 32)) as u32,
                data_directory_bytes: data_bytes(&self.data_dir),
                read_load: self.read_times.take(period),
                finality_latency: self.finality_times.summary(now),
            }),
        };
        last.usage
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

/// Returns the space on the disk that holds `directory`, if the system reports it.
pub(crate) fn disk_space(directory: &Path) -> Option<DiskSpace> {
    let disk = rustix::fs::statvfs(directory).ok()?;
    Some(DiskSpace {
        free_bytes: usable_bytes(&disk),
        total_bytes: disk.f_blocks.saturating_mul(disk.f_frsize),
    })
}

/// Returns whether a node failed for lack of space. Not every error carries its cause, so this also
/// checks the disk itself.
pub(crate) fn is_disk_full(error: &anyhow::Error, data_dir: &Path) -> bool {
    let full_disk_kinds = [io::ErrorKind::StorageFull, io::ErrorKind::QuotaExceeded];
    let is_full_disk_error = error
        .chain()
        .filter_map(|cause| cause.downcast_ref::<io::Error>())
        .any(|cause| full_disk_kinds.contains(&cause.kind()));

    is_full_disk_error
        || rustix::fs::statvfs(data_dir)
            .is_ok_and(|disk| disk.f_blocks > 0 && usable_bytes(&disk) < MIN_FREE_BYTES)
}

#[cfg(test)]
mod tests;
