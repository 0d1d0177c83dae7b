//! What the records of the block log do not show: whose certificates nobody has verified, and which blocks lack their receipts.
//!
//! ```text
//! marks.json: {"unverified_below": 97954, "without_receipts": [[17, 20]]}
//! ```

use std::{
    path::{Path, PathBuf},
    sync::{Mutex, MutexGuard, PoisonError},
};

use axolotl_common::{BlockRanges, Height};
use serde::{Deserialize, Serialize};

use crate::{
    Access,
    files::{FileError, read_if_there, write_atomic},
};

const FILE: &str = "marks.json";
const MAX_FILE_BYTES: u64 = 64 << 10;
/// Most ranges without receipts. Further ones are merged with their neighbours, so a heartbeat stays small.
const MAX_RANGES: usize = 64;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Stored {
    unverified_below: Height,
    without_receipts: BlockRanges,
}

/// The marks of one block log. Every change is durable when it returns.
#[derive(Debug)]
pub struct Marks {
    path: PathBuf,
    access: Access,
    stored: Mutex<Stored>,
    /// Held during a change, so that readers of `stored` never wait for the disk.
    writer: Mutex<()>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Marks {
    /// Reads the marks of a log that ends at `top`. If they are damaged, every certificate counts as unverified, and the scrub
    /// finds the blocks without receipts again.
    pub(super) fn open(dir: &Path, access: Access, top: Height) -> Result<Self, FileError> {
        let path = dir.join(FILE);
        let stored = read_if_there(&path, MAX_FILE_BYTES)?.map(|bytes| {
            serde_json::from_slice(&bytes).unwrap_or_else(|error| {
                tracing::warn!(path = %path.display(), %error, "ignoring damaged marks of the block log");
                Stored {
                    unverified_below: top,
                    ..Stored::default()
                }
            })
        });
        Ok(Self {
            path,
            access,
            stored: Mutex::new(stored.unwrap_or_default()),
            writer: Mutex::default(),
        })
    }

    /// Returns the height below which a certificate must be verified before it is used.
    pub fn unverified_below(&self) -> Height {
        lock(&self.stored).unverified_below
    }

    /// Returns a superset of the blocks that are known to lack their receipts.
    pub fn without_receipts(&self) -> BlockRanges {
        lock(&self.stored).without_receipts.clone()
    }

    /// Notes that unverified certificates are about to be written below a height.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn note_unverified(&self, below: Height) -> Result<(), FileError> {
        self.change(|stored| stored.unverified_below = stored.unverified_below.max(below))
    }

    /// Notes that the certificates from `first` up to `below` are verified. Without effect if unverified ones remain above them.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn note_verified(&self, first: Height, below: Height) -> Result<(), FileError> {
        self.change(|stored| {
            if (first..=below).contains(&stored.unverified_below) {
                stored.unverified_below = first;
            }
        })
    }

    /// Notes that blocks lack their receipts.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn note_without_receipts(&self, blocks: &BlockRanges) -> Result<(), FileError> {
        self.change(|stored| {
            stored.without_receipts = stored.without_receipts.with(blocks).coarsened(MAX_RANGES);
        })
    }

    /// Notes that blocks have their receipts, or are gone.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn note_with_receipts(&self, blocks: &BlockRanges) -> Result<(), FileError> {
        self.change(|stored| {
            let left = stored.without_receipts.without(blocks);
            stored.without_receipts = left.coarsened(MAX_RANGES);
        })
    }

    fn change(&self, change: impl FnOnce(&mut Stored)) -> Result<(), FileError> {
        let _writer = lock(&self.writer);
        let mut next = lock(&self.stored).clone();
        change(&mut next);
        if next != *lock(&self.stored) {
            let json = serde_json::to_vec(&next).expect("numbers can be serialised");
            self.access.change(|| write_atomic(&self.path, &json))?;
            *lock(&self.stored) = next;
        }
        Ok(())
    }
}
