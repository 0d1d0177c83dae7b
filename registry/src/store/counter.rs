//! The number of durable writes to the embedded store, in a file beside it.
//!
//! sled silently drops every write from the first damaged one on. The store counts its writes too,
//! so after such a loss its count is below the one in this file.

use std::{
    fs::{File, OpenOptions},
    io,
    os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt, fchown},
    path::Path,
};

/// The counter file. It holds the count and its bitwise complement, and is overwritten in place.
#[derive(Debug)]
pub(super) struct WriteCounterFile(File);

impl WriteCounterFile {
    /// Opens or creates the counter of the store in `dir`.
    pub(super) fn open(dir: &Path) -> io::Result<Self> {
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(super::counter_file(dir))?;

        // Give the file to the store's owner, so that a command run by root does not lock the
        // service out. Ignore errors: other users cannot change a file's owner, and do not need to.
        let store = dir.metadata()?;
        let _ = fchown(&file, Some(store.uid()), Some(store.gid()));
        Ok(Self(file))
    }

    /// Returns the count, or 0 if the file is new or damaged and so proves nothing.
    pub(super) fn get(&self) -> io::Result<u64> {
        let mut halves = [[0; 8]; 2];
        self.0.read_at(halves.as_flattened_mut(), 0)?;
        let [count, complement] = halves.map(u64::from_le_bytes);
        Ok(if count == !complement { count } else { 0 })
    }

    /// Stores the count of a write that is durable already.
    pub(super) fn set(&self, count: u64) -> io::Result<()> {
        self.0
            .write_all_at([count, !count].map(u64::to_le_bytes).as_flattened(), 0)?;
        self.0.sync_data()
    }
}
