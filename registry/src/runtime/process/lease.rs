//! The registry's lease, as a file beside the nodes' data.
//!
//! The first line is the inode of the file's directory, which makes a copied lease invalid. By
//! default the nodes' data is inside the registry's own directory, so a copy of that directory
//! would otherwise hold an old store together with a matching lease.

use std::{fs, os::unix::fs::MetadataExt, path::Path};

use axolotl_files::{At, FileError, create_private_dir, read_if_exists, write_atomic};

const LEASE_FILE: &str = "lease";
/// The size limit of the file, far above the size of any lease.
const MAX_LEASE_BYTES: u64 = 64 << 10;

fn inode_header(dir: &Path) -> Result<String, FileError> {
    Ok(format!("{}\n", fs::metadata(dir).at("stat", dir)?.ino()))
}

/// Returns the lease, unless it is missing or was copied from another directory.
pub(super) fn load(dir: &Path) -> Result<Option<String>, FileError> {
    let Some(bytes) = read_if_exists(&dir.join(LEASE_FILE), MAX_LEASE_BYTES)? else {
        return Ok(None);
    };
    let content = String::from_utf8_lossy(&bytes);
    Ok(content.strip_prefix(&inode_header(dir)?).map(str::to_owned))
}

/// Replaces the lease.
pub(super) fn store(dir: &Path, text: &str) -> Result<(), FileError> {
    create_private_dir(dir)?;
    write_atomic(
        &dir.join(LEASE_FILE),
        (inode_header(dir)? + text).as_bytes(),
    )
}
