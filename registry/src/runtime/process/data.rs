//! Inspects a node's data directory without opening its stores.

use std::{fs, io, path::Path};

use axolotl_service::proc_fs;
use procfs::process::{FDTarget, Process};

/// Any of these ties a directory to a chain.
const GENESIS_FILES: [&str; 3] = ["genesis.hash", "genesis.json", "genesis.summary.json"];

/// Returns whether a data directory belongs to a chain. The directory of a node that still waits
/// for a genesis does not.
pub(super) fn has_chain(data: &Path) -> io::Result<bool> {
    for name in GENESIS_FILES {
        if data.join(name).try_exists()? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the pid and start time of the node that runs on a data directory, no matter who started
/// that node.
pub(super) fn running_node(data: &Path) -> Option<(u32, u64)> {
    let lock = data.join("lock").canonicalize().ok()?;
    let pid: u32 = fs::read_to_string(&lock).ok()?.trim().parse().ok()?;
    let start_time = proc_fs::running(pid)?.starttime;
    let process = Process::new(pid.try_into().ok()?).ok()?;

    // The lock file alone proves nothing: the pid stays in it after an exit, and tools such as
    // `snapshot export` take the lock too.
    let is_node = process.cmdline().ok()?.get(1)? == "node";
    let has_lock = process
        .fd()
        .ok()?
        .flatten()
        .any(|file| matches!(file.target, FDTarget::Path(path) if path == lock));
    (is_node && has_lock).then_some((pid, start_time))
}
