//! What the runtime reads in a node's data directory, without opening it.

use std::{fs, io, path::Path};

use axolotl_service::proc_fs;
use procfs::process::{FDTarget, Process};

/// Any of these ties a directory to a chain.
const GENESIS_FILES: [&str; 3] = ["genesis.hash", "genesis.json", "genesis.summary.json"];

/// Whether a directory belongs to a chain, unlike that of a node that still waits for a genesis.
pub(super) fn has_chain(data: &Path) -> io::Result<bool> {
    for name in GENESIS_FILES {
        if data.join(name).try_exists()? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns pid and start time of the node that runs on a directory, no matter who started it.
pub(super) fn holder(data: &Path) -> Option<(u32, u64)> {
    let lock = data.join("lock").canonicalize().ok()?;
    let pid: u32 = fs::read_to_string(&lock).ok()?.trim().parse().ok()?;
    let start_time = proc_fs::running(pid)?.starttime;
    let process = Process::new(pid.try_into().ok()?).ok()?;
    // The pid stays in the file after an exit, and tools such as `snapshot export` take the lock too.
    let is_node = process.cmdline().ok()?.get(1)? == "node";
    let mut files = process.fd().ok()?.flatten();
    let has_lock = files.any(|file| matches!(file.target, FDTarget::Path(path) if path == lock));
    (is_node && has_lock).then_some((pid, start_time))
}
