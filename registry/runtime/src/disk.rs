//! Free and used space on this machine's disks.

use std::{fs, os::unix::fs::MetadataExt, path::Path};

use rustix::fs::statvfs;

use super::RuntimeFault;

/// Space that must remain free. It is small on purpose: a needless refusal would block a recovery,
/// and `disk_nearly_full` warns much earlier.
const RESERVE_BYTES: u64 = 32 << 20;
/// Unit of `st_blocks`.
const BLOCK_BYTES: u64 = 512;

/// Checks that `bytes` more fit on the disk of `path`, which need not exist yet.
///
/// # Errors
/// When the disk has too little free space.
pub fn ensure_room(path: &Path, bytes: u64) -> Result<(), RuntimeFault> {
    let needed = bytes.saturating_add(RESERVE_BYTES);
    let disk = path.ancestors().find_map(|path| statvfs(path).ok());
    // Some file systems report no size at all.
    let disk = disk.filter(|disk| disk.f_blocks > 0);
    let free_bytes = disk.map(|disk| disk.f_bavail.saturating_mul(disk.f_frsize));

    match free_bytes {
        Some(free) if free < needed => Err(RuntimeFault::NoSpace {
            path: path.to_owned(),
            free,
            needed,
        }),
        _ => Ok(()),
    }
}

/// Returns the space allocated to the files under a directory. Files that vanish during the scan
/// count as empty.
pub fn used_bytes(dir: &Path) -> u64 {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries
        .map(|entry| match entry.metadata() {
            Ok(metadata) if metadata.is_dir() => used_bytes(&entry.path()),
            Ok(metadata) => metadata.blocks() * BLOCK_BYTES,
            Err(_) => 0,
        })
        .sum()
}
