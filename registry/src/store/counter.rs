//! The number of durable writes to the embedded store, in a file beside it.
//!
//! sled silently drops every write from the first damaged one on. The store counts its writes too, so it then is behind this file.
//! Earlier releases advance neither count.

use std::{
    fs::{File, OpenOptions},
    io,
    os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt, fchown},
    path::Path,
};

/// The file: the number and its complement, overwritten in place.
#[derive(Debug)]
pub(super) struct Counter(File);

impl Counter {
    /// Opens or creates the counter of the store in `dir`.
    pub(super) fn open(dir: &Path) -> io::Result<Self> {
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(super::counter_file(dir))?;
        // A command run by root must not lock the service out. Others cannot give files away, and need not.
        let store = dir.metadata()?;
        let _ = fchown(&file, Some(store.uid()), Some(store.gid()));
        Ok(Self(file))
    }

    /// Returns the count; 0 if the file is new or damaged, and so proves nothing.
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
