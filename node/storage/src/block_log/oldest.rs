//! The oldest height: the log holds every block from this height on.
//!
//! ```text
//! oldest, oldest.copy: 97954
//! ```
//!
//! A node that claims too many blocks answers `null` for their transactions and never fetches them,
//! so the number is stored twice. It counts only if both files agree. The first one has no
//! checksum, and an old data directory lacks the second.

use std::{
    path::{Path, PathBuf},
    sync::atomic::{AtomicU64, Ordering},
};

use axolotl_common::Height;
use axolotl_files::{FileError, read_if_exists, write_atomic};

use crate::DiskAccess;

const FILES: [&str; 2] = ["oldest", "oldest.copy"];
const MAX_FILE_BYTES: u64 = 32;

/// The oldest height, in memory and in its two files.
#[derive(Debug)]
pub(super) struct OldestBlockHeight {
    copy_paths: [PathBuf; 2],
    access: DiskAccess,
    height: AtomicU64,
}

impl OldestBlockHeight {
    /// Returns the height that is stored in a directory, unless a file is missing or damaged, or
    /// the two differ.
    pub(super) fn stored(dir: &Path) -> Option<Height> {
        let [first, copy] = FILES.map(|name| {
            let bytes = read_if_exists(&dir.join(name), MAX_FILE_BYTES).ok()??;
            std::str::from_utf8(&bytes).ok()?.parse().ok()
        });

        first.filter(|_| first == copy).map(Height)
    }

    /// Creates the value in memory, without writing the files.
    pub(super) fn new(dir: &Path, access: DiskAccess, height: Height) -> Self {
        Self {
            copy_paths: FILES.map(|name| dir.join(name)),
            access,
            height: AtomicU64::new(height.0),
        }
    }

    pub(super) fn get(&self) -> Height {
        Height(self.height.load(Ordering::Acquire))
    }

    /// Stores a new height, which is durable when this returns.
    pub(super) fn set(&self, height: Height) -> Result<(), FileError> {
        let text = height.0.to_string();
        for path in &self.copy_paths {
            self.access
                .if_writable(|| write_atomic(path, text.as_bytes()))?;
        }

        self.height.store(height.0, Ordering::Release);
        Ok(())
    }
}
