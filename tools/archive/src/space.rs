//! The part of a disk that backups leave free, since validators may share the disk and exit when it
//! is full.

use std::path::{Path, PathBuf};

use axolotl_files::{At, FileError};
use rustix::fs::statvfs;

/// A backup leaves the disk's size divided by this number free, up to [`MAX_RESERVED_BYTES`].
const RESERVE_DIVISOR: u64 = 20;
/// The most space that a backup leaves free. A busy validator writes this much within hours.
const MAX_RESERVED_BYTES: u64 = 2 << 30;

/// Why a backup cannot write more to a directory.
#[derive(Debug, thiserror::Error)]
pub enum BackupSpaceError {
    /// The directory cannot be used.
    #[error(transparent)]
    File(#[from] FileError),
    /// Its disk is nearly full.
    #[error(
        "{}: the disk is nearly full: {:.1} MB are left, and a backup leaves {:.1} MB free. Free some space",
        path.display(), *free as f64 / 1e6, *reserved as f64 / 1e6
    )]
    NoSpace {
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
pub fn check_space(path: &Path) -> Result<(), BackupSpaceError> {
    let disk = statvfs(path).map_err(Into::into).at("look at", path)?;
    let free = disk.f_bavail.saturating_mul(disk.f_frsize);
    let total = disk.f_blocks.saturating_mul(disk.f_frsize);

    let reserved = MAX_RESERVED_BYTES.min(total / RESERVE_DIVISOR);
    if free < reserved {
        return Err(BackupSpaceError::NoSpace {
            path: path.to_owned(),
            free,
            reserved,
        });
    }
    Ok(())
}
