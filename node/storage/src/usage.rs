//! Where the bytes of a stopped node's data directory go.
//!
//! Sizes are allocated blocks, as `du` counts them. File lengths mislead: the state store doubles its length without writing.

use std::{
    fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use axolotl_files::{At, FileError};
use rustix::{
    fs::{FlockOperation, flock},
    io::Errno,
};
use serde::Serialize;

use crate::state_store::{StoreError, sizes};

/// The unit of `st_blocks`.
const STAT_BLOCK_BYTES: u64 = 512;

/// Why a directory cannot be measured.
#[derive(Debug, thiserror::Error)]
pub enum DiskUsageError {
    /// A file cannot be read.
    #[error(transparent)]
    File(#[from] FileError),
    /// The state store cannot be read.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// There is no state store.
    #[error("{}: no state store; specify the data directory of a node that has run", .0.display())]
    NoStore(PathBuf),
    /// The state store is in use.
    #[error("{}: its node is running; stop it first", .0.display())]
    InUse(PathBuf),
}

/// The disk space of a data directory.
#[derive(Debug, Serialize)]
pub struct DiskUsage {
    /// Transactions in the index, those of pruned blocks included.
    pub transactions: u64,
    /// The whole directory. The parts add up to it, unless the file system compresses.
    pub bytes: u64,
    /// Length of the state store that takes no space.
    pub sparse_bytes: u64,
    /// Both logs, each table with entries, the rest of the state store, and all other files.
    pub parts: Vec<DiskPart>,
}

/// One use of disk space.
#[derive(Debug, Serialize)]
pub struct DiskPart {
    /// `blocks`, `consensus`, `state/` and a table, `state/free` or `other`.
    pub name: String,
    /// Its space.
    pub bytes: u64,
    /// Entries of a table.
    pub entries: Option<u64>,
    /// Bytes of a table's keys and values.
    pub stored_bytes: Option<u64>,
}

impl DiskPart {
    fn new(name: &str, bytes: u64) -> Self {
        Self {
            name: name.to_owned(),
            bytes,
            entries: None,
            stored_bytes: None,
        }
    }
}

impl DiskUsage {
    /// Measures a data directory. Reads the whole state store, and changes nothing.
    ///
    /// # Errors
    /// When the node is running, or a file is missing or damaged.
    pub fn of(dir: &Path) -> Result<Self, DiskUsageError> {
        let store = dir.join("state.redb");
        if !store.try_exists().at("read", &store)? {
            return Err(DiskUsageError::NoStore(dir.to_owned()));
        }
        let _lock = lock_shared(dir)?;
        let tables = sizes::of_tables(&store)?;
        let length = fs::metadata(&store).at("read", &store)?.len();
        let bytes = allocated(&dir.canonicalize().at("read", dir)?)?;
        let blocks = allocated(&dir.join("blocks"))?;
        let consensus = allocated(&dir.join("consensus"))?;
        let state = allocated(&store)?;

        let mut parts = vec![
            DiskPart::new("blocks", blocks),
            DiskPart::new("consensus", consensus),
        ];
        let (mut transactions, mut free) = (0, state);
        for table in tables.iter().filter(|table| table.entries > 0) {
            if table.indexes_transactions() {
                transactions += table.entries;
            }
            free = free.saturating_sub(table.bytes);
            parts.push(DiskPart {
                name: format!("state/{}", table.name),
                bytes: table.bytes,
                entries: Some(table.entries),
                stored_bytes: Some(table.stored_bytes),
            });
        }
        let other = bytes.saturating_sub(blocks + consensus + state);
        parts.push(DiskPart::new("state/free", free));
        parts.push(DiskPart::new("other", other));
        Ok(Self {
            transactions,
            bytes,
            sparse_bytes: length.saturating_sub(state),
            parts,
        })
    }
}

/// Keeps nodes out of the directory while the returned file is open.
fn lock_shared(dir: &Path) -> Result<fs::File, DiskUsageError> {
    let path = dir.join("lock");
    let file = fs::File::open(&path).at("open", &path)?;
    match flock(&file, FlockOperation::NonBlockingLockShared) {
        Err(Errno::WOULDBLOCK) => return Err(DiskUsageError::InUse(dir.to_owned())),
        locked => locked.map_err(std::io::Error::from).at("lock", &path)?,
    }
    Ok(file)
}

/// Returns the space of a file, or of a directory with its contents. Links are not followed.
fn allocated(path: &Path) -> Result<u64, FileError> {
    let metadata = fs::symlink_metadata(path).at("read", path)?;
    let mut bytes = metadata.blocks() * STAT_BLOCK_BYTES;
    if metadata.is_dir() {
        for entry in fs::read_dir(path).at("list", path)? {
            bytes += allocated(&entry.at("list", path)?.path())?;
        }
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests;
