//! Marks that the records of the block log cannot hold: which certificates are unverified, and
//! which blocks lack their receipts.
//!
//! ```text
//! marks.json, marks.copy: {"unverified_below": 97954, "without_receipts": [[17, 20]]}
//! ```
//!
//! A needless mark only costs a check, whereas a lost mark makes the node claim data that it lacks.
//! So the marks are stored twice, and those of both files count. An old data directory has only the
//! first file.

use std::path::{Path, PathBuf};

use axolotl_common::{BlockRanges, Height};
use axolotl_files::{FileError, read_if_exists, write_atomic};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::DiskAccess;

const FILES: [&str; 2] = ["marks.json", "marks.copy"];
const MAX_FILE_BYTES: u64 = 64 << 10;
/// The maximum number of ranges without receipts. Further ranges are merged with their neighbours,
/// so that a heartbeat stays small.
const MAX_RANGES: usize = 64;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Stored {
    #[serde(rename = "unverified_below")]
    certificates_unverified_below: Height,
    #[serde(rename = "without_receipts")]
    blocks_without_receipts: BlockRanges,
}

impl Stored {
    /// Reads one file of a log that ends at `top`. If it is damaged, every certificate counts as
    /// unverified.
    fn read(path: &Path, top: Height) -> Result<Self, FileError> {
        let Some(bytes) = read_if_exists(path, MAX_FILE_BYTES)? else {
            return Ok(Self::default());
        };

        Ok(serde_json::from_slice(&bytes).unwrap_or_else(|error| {
            tracing::warn!(path = %path.display(), %error, "ignoring damaged marks of the block log");
            Self {
                certificates_unverified_below: top,
                ..Self::default()
            }
        }))
    }
}

/// The marks of one block log. Every change is durable when it returns.
#[derive(Debug)]
pub struct MissingDataMarks {
    copy_paths: [PathBuf; 2],
    access: DiskAccess,
    stored: Mutex<Stored>,
    /// Held during a change, so that readers of `stored` never wait for the disk.
    write_lock: Mutex<()>,
}

impl MissingDataMarks {
    /// Reads the marks of a log that ends at `top`, and writes both files again if they differ. If
    /// both are damaged, the scrub finds the blocks without receipts again.
    pub(super) fn open(dir: &Path, access: DiskAccess, top: Height) -> Result<Self, FileError> {
        let paths = FILES.map(|name| dir.join(name));
        let first = Stored::read(&paths[0], top)?;
        let copy = Stored::read(&paths[1], top)?;

        let without_receipts = first
            .blocks_without_receipts
            .union(&copy.blocks_without_receipts);
        let merged = Stored {
            certificates_unverified_below: first
                .certificates_unverified_below
                .max(copy.certificates_unverified_below),
            blocks_without_receipts: without_receipts.coarsened(MAX_RANGES),
        };
        let marks = Self {
            copy_paths: paths,
            access,
            stored: Mutex::new(merged.clone()),
            write_lock: Mutex::default(),
        };

        if first != copy {
            marks.write(&merged)?;
        }
        Ok(marks)
    }

    /// Returns the height below which a certificate must be verified before it is used.
    pub fn unverified_below(&self) -> Height {
        self.stored.lock().certificates_unverified_below
    }

    /// Returns a superset of the blocks that are known to lack their receipts.
    pub fn without_receipts(&self) -> BlockRanges {
        self.stored.lock().blocks_without_receipts.clone()
    }

    /// Notes that unverified certificates are about to be written below a height.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn note_unverified(&self, below: Height) -> Result<(), FileError> {
        self.change(|stored| {
            stored.certificates_unverified_below = stored.certificates_unverified_below.max(below);
        })
    }

    /// Notes that the certificates from `first` up to `below` are verified. Has no effect if
    /// unverified certificates remain above them.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn note_verified(&self, first: Height, below: Height) -> Result<(), FileError> {
        self.change(|stored| {
            if (first..=below).contains(&stored.certificates_unverified_below) {
                stored.certificates_unverified_below = first;
            }
        })
    }

    /// Notes that blocks lack their receipts.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn note_without_receipts(&self, blocks: &BlockRanges) -> Result<(), FileError> {
        self.change(|stored| {
            stored.blocks_without_receipts = stored
                .blocks_without_receipts
                .union(blocks)
                .coarsened(MAX_RANGES);
        })
    }

    /// Notes that blocks have their receipts, or are gone.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn note_with_receipts(&self, blocks: &BlockRanges) -> Result<(), FileError> {
        self.change(|stored| {
            let remaining = stored.blocks_without_receipts.without(blocks);
            stored.blocks_without_receipts = remaining.coarsened(MAX_RANGES);
        })
    }

    /// Applies a change to the marks. Readers see it only once it is durable.
    fn change(&self, change: impl FnOnce(&mut Stored)) -> Result<(), FileError> {
        let _writer = self.write_lock.lock();
        let mut next = self.stored.lock().clone();
        change(&mut next);

        if next != *self.stored.lock() {
            self.write(&next)?;
            *self.stored.lock() = next;
        }
        Ok(())
    }

    fn write(&self, stored: &Stored) -> Result<(), FileError> {
        let json = serde_json::to_vec(stored).expect("numbers can be serialised");
        for path in &self.copy_paths {
            self.access.if_writable(|| write_atomic(path, &json))?;
        }
        Ok(())
    }
}
