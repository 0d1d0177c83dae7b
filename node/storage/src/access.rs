//! Read-only access to a data directory, for the commands that inspect one.
//!
//! Opening a store is crash recovery: it truncates torn tails, rebuilds indexes and replays blocks.
//! An inspection runs that same code, so it sees what the node would see. Its writes go to a
//! copy-on-write overlay, and are discarded.

mod overlay;
#[cfg(test)]
mod tests;

use std::{
    fs::{File, OpenOptions},
    io,
    os::unix::fs::{FileExt, OpenOptionsExt},
    path::{Path, PathBuf},
};

use axolotl_files::{FileError, create_private_dir};

use self::overlay::CopyOnWriteFile;

/// Whether writes reach the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskAccess {
    /// Writes change the files on disk.
    ReadWrite,
    /// No file is created, changed or removed.
    ReadOnly,
}

impl DiskAccess {
    /// Runs an operation that changes the disk, or skips it if access is read-only.
    ///
    /// # Errors
    /// When `change` fails.
    pub fn if_writable<T, E>(self, change: impl FnOnce() -> Result<T, E>) -> Result<(), E> {
        match self {
            Self::ReadWrite => change().map(drop),
            Self::ReadOnly => Ok(()),
        }
    }

    /// Creates a private directory, unless access is read-only.
    ///
    /// # Errors
    /// When the directory cannot be created.
    pub fn create_dir(self, dir: &Path) -> Result<(), FileError> {
        self.if_writable(|| create_private_dir(dir))
    }

    /// Returns where the temporary files of a data directory go.
    pub fn scratch_dir(self, dir: &Path) -> PathBuf {
        match self {
            Self::ReadWrite => dir.to_owned(),
            Self::ReadOnly => std::env::temp_dir(),
        }
    }

    /// Opens or creates a file for reads and writes.
    pub(crate) fn open(self, path: &Path) -> io::Result<DataFile> {
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).mode(0o600);
        match self {
            Self::ReadWrite => options.open(path).map(DataFile::Direct),
            Self::ReadOnly => CopyOnWriteFile::open(path).map(DataFile::Overlay),
        }
    }
}

/// An open file of a log or store.
#[derive(Debug)]
pub(crate) enum DataFile {
    Direct(File),
    Overlay(CopyOnWriteFile),
}

impl DataFile {
    pub(crate) fn len(&self) -> io::Result<u64> {
        match self {
            Self::Direct(file) => Ok(file.metadata()?.len()),
            Self::Overlay(overlay) => Ok(overlay.len()),
        }
    }

    pub(crate) fn set_len(&self, len: u64) -> io::Result<()> {
        match self {
            Self::Direct(file) => file.set_len(len),
            Self::Overlay(overlay) => overlay.set_len(len),
        }
    }

    pub(crate) fn sync_data(&self) -> io::Result<()> {
        match self {
            Self::Direct(file) => file.sync_data(),
            Self::Overlay(_) => Ok(()),
        }
    }
}

impl FileExt for DataFile {
    fn read_at(&self, out: &mut [u8], offset: u64) -> io::Result<usize> {
        match self {
            Self::Direct(file) => file.read_at(out, offset),
            Self::Overlay(overlay) => overlay.read_at(out, offset),
        }
    }

    fn write_at(&self, data: &[u8], offset: u64) -> io::Result<usize> {
        match self {
            Self::Direct(file) => file.write_at(data, offset),
            Self::Overlay(overlay) => overlay.write_at(data, offset),
        }
    }
}
