//! The registry's lease, as a file beside the nodes' data.
//!
//! The first line is the inode of the file's directory. By default the nodes lie inside the registry's own directory,
//! and a copy of that must not bring an old store together with a matching lease.

use std::{fs, os::unix::fs::MetadataExt, path::Path};

use axolotl_files::{At, FileError, create_private_dir, read_if_there, write_atomic};

const FILE: &str = "lease";
/// Far more than a lease takes.
const MAX_BYTES: u64 = 64 << 10;

fn header(dir: &Path) -> Result<String, FileError> {
    Ok(format!("{}\n", fs::metadata(dir).at("stat", dir)?.ino()))
}

/// Returns the lease that was stored in this very directory.
pub(super) fn load(dir: &Path) -> Result<Option<String>, FileError> {
    let Some(bytes) = read_if_there(&dir.join(FILE), MAX_BYTES)? else {
        return Ok(None);
    };
    let content = String::from_utf8_lossy(&bytes);
    Ok(content.strip_prefix(&header(dir)?).map(str::to_owned))
}

/// Replaces the lease.
pub(super) fn store(dir: &Path, text: &str) -> Result<(), FileError> {
    create_private_dir(dir)?;
    write_atomic(&dir.join(FILE), (header(dir)? + text).as_bytes())
}
