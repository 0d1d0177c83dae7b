//! The part of a disk that backups leave free, since validators may share the disk and exit when it is full.

use std::path::{Path, PathBuf};

use axolotl_files::{At, FileError};
use rustix::fs::statvfs;

/// A backup leaves this part of its disk free …
const RESERVED_PART: u64 = 20;
/// … but no more than this, which a busy validator writes within hours.
const MAX_RESERVED_BYTES: u64 = 2 << 30;

/// Why a directory takes no more.
#[derive(Debug, thiserror::Error)]
pub enum SpaceError {
    /// It cannot be used.
    #[error(transparent)]
    File(#[from] FileError),
    /// Its disk is nearly full.
    #[error(
        "{}: the disk is nearly full: {:.1} MB are left, and a backup leaves {:.1} MB free. Free some space, or delete older \
         backups there. --keep N needs room for N + 1 backups, since it removes one only after the next is verified",
        path.display(), *free as f64 / 1e6, *reserved as f64 / 1e6
    )]
    NoSpace {
        /// The directory.
        path: PathBuf,
        /// Bytes that are left.
        free: u64,
        /// Bytes that must stay free.
        reserved: u64,
    },
}

/// Checks that a backup may write more to a directory.
///
/// # Errors
/// When its disk is nearly full.
pub fn check_space(path: &Path) -> Result<(), SpaceError> {
    let disk = statvfs(path).map_err(Into::into).at("look at", path)?;
    let [free, total] = [disk.f_bavail, disk.f_blocks].map(|n| n.saturating_mul(disk.f_frsize));
    let reserved = MAX_RESERVED_BYTES.min(total / RESERVED_PART);
    if free < reserved {
        return Err(SpaceError::NoSpace {
            path: path.to_owned(),
            free,
            reserved,
        });
    }
    Ok(())
}
