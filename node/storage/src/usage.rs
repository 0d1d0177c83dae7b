//! The disk usage of a stopped node's data directory, by part.
//!
//! Sizes are allocated blocks, as `du` counts them. File lengths would mislead, because the state
//! store doubles its length without writing to the new space.

use std::{
    fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use axolotl_files::{At, FileError};
use serde::Serialize;

use crate::state_store::{StateStoreError, sizes};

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
    Store(#[from] StateStoreError),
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
    /// The number of transactions in the index, including those of pruned blocks.
    #[serde(rename = "transactions")]
    pub indexed_transaction_count: u64,
    /// The size of the whole directory. The parts add up to it, unless the file system compresses.
    #[serde(rename = "bytes")]
    pub total_bytes: u64,
    /// The part of the state store's file length that takes no disk space.
    pub sparse_bytes: u64,
    /// The block log, the consensus log, each non-empty table, the rest of the state store, and all
    /// other files.
    pub parts: Vec<DiskPart>,
}

/// One use of disk space.
#[derive(Debug, Serialize)]
pub struct DiskPart {
    /// `blocks`, `consensus`, `state/` and a table, `state/free` or `other`.
    pub name: String,
    /// The disk space that the part takes.
    #[serde(rename = "bytes")]
    pub disk_bytes: u64,
    /// Entries of a table.
    #[serde(rename = "entries")]
    pub table_entry_count: Option<u64>,
    /// Bytes of a table's keys and values.
    #[serde(rename = "stored_bytes")]
    pub key_value_bytes: Option<u64>,
}

impl DiskPart {
    fn new(name: &str, bytes: u64) -> Self {
        Self {
            name: name.to_owned(),
            disk_bytes: bytes,
            table_entry_count: None,
            key_value_bytes: None,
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
        let store_length = fs::metadata(&store).at("read", &store)?.len();
        let total_bytes = allocated_bytes(&dir.canonicalize().at("read", dir)?)?;
        let block_log_bytes = allocated_bytes(&dir.join("blocks"))?;
        let consensus_log_bytes = allocated_bytes(&dir.join("consensus"))?;
        let store_bytes = allocated_bytes(&store)?;

        let mut parts = vec![
            DiskPart::new("blocks", block_log_bytes),
            DiskPart::new("consensus", consensus_log_bytes),
        ];
        let mut transactions = 0;
        let mut free_store_bytes = store_bytes;
        for table in tables.iter().filter(|table| table.entry_count > 0) {
            if table.indexes_transactions() {
                transactions += table.entry_count;
            }
            free_store_bytes = free_store_bytes.saturating_sub(table.page_bytes);
            parts.push(DiskPart {
                name: format!("state/{}", table.name),
                disk_bytes: table.page_bytes,
                table_entry_count: Some(table.entry_count),
                key_value_bytes: Some(table.key_value_bytes),
            });
        }

        let other_bytes =
            total_bytes.saturating_sub(block_log_bytes + consensus_log_bytes + store_bytes);
        parts.push(DiskPart::new("state/free", free_store_bytes));
        parts.push(DiskPart::new("other", other_bytes));

        Ok(Self {
            indexed_transaction_count: transactions,
            total_bytes,
            sparse_bytes: store_length.saturating_sub(store_bytes),
            parts,
        })
    }
}

/// Keeps nodes out of the directory while the returned file is open.
fn lock_shared(dir: &Path) -> Result<fs::File, DiskUsageError> {
    let path = dir.join("lock");
    let file = fs::File::open(&path).at("open", &path)?;
    match file.try_lock_shared() {
        Err(fs::TryLockError::WouldBlock) => return Err(DiskUsageError::InUse(dir.to_owned())),
        locked => locked.map_err(std::io::Error::from).at("lock", &path)?,
    }
    Ok(file)
}

/// Returns the space of a file, or of a directory with its contents. Links are not followed.
fn allocated_bytes(path: &Path) -> Result<u64, FileError> {
    let metadata = fs::symlink_metadata(path).at("read", path)?;
    let mut bytes = metadata.blocks() * STAT_BLOCK_BYTES;
    if metadata.is_dir() {
        for entry in fs::read_dir(path).at("list", path)? {
            bytes += allocated_bytes(&entry.at("list", path)?.path())?;
        }
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests;
