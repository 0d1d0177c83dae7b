//! The index from a block's height to the position of its record in the log.

use std::{
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    sync::atomic::{AtomicU64, Ordering},
};

use axolotl_common::{BlockRanges, Height, Origin};
use axolotl_files::{At, FileError, sync_dir};

use crate::access::{DataFile, DiskAccess};

const INDEX_MAGIC: [u8; 8] = *b"AXHEIGH1";
const INDEX_HEADER_BYTES: u64 = 8;
/// An entry is a position in the log. Position 0 means that the height has no record.
const ENTRY_BYTES: u64 = 8;
/// Entries that a scan of the whole index reads at a time.
const SCAN_ENTRIES: u64 = 1 << 16;

/// Log positions by height, in a file. The first entry belongs to the first block after the
/// genesis, whose height is the *origin*.
#[derive(Debug)]
pub(super) struct HeightIndex {
    file: DataFile,
    path: PathBuf,
    origin: Origin,
    /// The highest height with an entry, or the origin if the index is empty.
    highest_height: AtomicU64,
}

impl HeightIndex {
    pub(super) fn open(path: &Path, origin: Origin, access: DiskAccess) -> Result<Self, FileError> {
        let is_new_file = !path.exists();
        let file = access.open(path).at("open", path)?;
        let length = file.len().at("stat", path)?;

        // The index can be rebuilt from the log, so a file without a valid header starts empty.
        let mut magic = [0; INDEX_HEADER_BYTES as usize];
        let has_valid_header = length >= INDEX_HEADER_BYTES
            && file.read_exact_at(&mut magic, 0).is_ok()
            && magic == INDEX_MAGIC;
        if !has_valid_header {
            file.set_len(0).at("cut", path)?;
            file.write_all_at(&INDEX_MAGIC, 0).at("write", path)?;
        }
        if is_new_file && let Some(dir) = path.parent() {
            access.if_writable(|| sync_dir(dir))?;
        }

        let entries = if has_valid_header {
            (length - INDEX_HEADER_BYTES) / ENTRY_BYTES
        } else {
            0
        };
        Ok(Self {
            file,
            path: path.to_owned(),
            origin,
            highest_height: AtomicU64::new(origin.height().0 + entries),
        })
    }

    pub(super) fn top(&self) -> Height {
        Height(self.highest_height.load(Ordering::Acquire))
    }

    /// Returns whether the index has an entry for this height, even an empty one.
    pub(super) fn covers(&self, height: Height) -> bool {
        (self.origin.first_block()..=self.top()).contains(&height)
    }

    fn offset(&self, height: Height) -> u64 {
        INDEX_HEADER_BYTES + (height.0 - self.origin.first_block().0) * ENTRY_BYTES
    }

    /// Returns the position of a block's record, or `None` if its entry is empty or absent.
    pub(super) fn get(&self, height: Height) -> Result<Option<u64>, FileError> {
        if !self.covers(height) {
            return Ok(None);
        }

        let mut bytes = [0; ENTRY_BYTES as usize];
        self.file
            .read_exact_at(&mut bytes, self.offset(height))
            .at("read", &self.path)?;
        let position = u64::from_le_bytes(bytes);
        Ok((position != 0).then_some(position))
    }

    /// Returns the heights whose records lie at `first_position` or later. Reads the whole index, 8
    /// bytes for each block.
    pub(super) fn scan(&self, first_position: u64) -> Result<BlockRanges, FileError> {
        let Height(top) = self.top();
        let mut runs: Vec<[Height; 2]> = Vec::new();
        let mut bytes = Vec::new();

        for start in (self.origin.first_block().0..=top).step_by(SCAN_ENTRIES as usize) {
            let entries = SCAN_ENTRIES.min(top - start + 1);
            bytes.resize((entries * ENTRY_BYTES) as usize, 0);
            self.file
                .read_exact_at(&mut bytes, self.offset(Height(start)))
                .at("read", &self.path)?;

            for (height, entry) in (start..).map(Height).zip(bytes.as_chunks().0) {
                let position = u64::from_le_bytes(*entry);
                if position == 0 || position < first_position {
                    continue;
                }
                match runs.last_mut() {
                    Some([_, last]) if last.next() == height => *last = height,
                    _ => runs.push([height; 2]),
                }
            }
        }

        Ok(runs.into())
    }

    pub(super) fn set(&self, height: Height, position: u64) -> Result<(), FileError> {
        // Ignore heights that can have no entry. The upper bound keeps the offset from overflowing.
        if height <= self.origin.height() || height.0 > u64::MAX / 16 {
            return Ok(());
        }

        self.file
            .write_all_at(&position.to_le_bytes(), self.offset(height))
            .at("write", &self.path)?;
        self.highest_height.fetch_max(height.0, Ordering::AcqRel);
        Ok(())
    }

    /// Removes the entries above `top`.
    pub(super) fn truncate(&self, top: Height) -> Result<(), FileError> {
        if self.top() > top {
            self.file
                .set_len(self.offset(top.next()))
                .at("cut", &self.path)?;
            self.highest_height.store(top.0, Ordering::Release);
        }
        Ok(())
    }

    pub(super) fn sync(&self) -> Result<(), FileError> {
        self.file.sync_data().at("sync", &self.path)
    }
}
