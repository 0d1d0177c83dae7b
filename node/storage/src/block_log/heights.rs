//! Where the block of each height lies in the log, and which blocks were dropped.

use std::{
    io,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    sync::atomic::{AtomicU64, Ordering},
};

use axolotl_common::{Height, Origin};

use crate::{
    access::{Access, DataFile},
    files::{At, FileError, read_if_there, sync_dir, write_atomic},
};

const INDEX_MAGIC: [u8; 8] = *b"AXHEIGH1";
const INDEX_HEADER_BYTES: u64 = 8;

/// Positions by height, in a file whose first entry is that of the block above the origin.
#[derive(Debug)]
pub(super) struct HeightIndex {
    file: DataFile,
    access: Access,
    path: PathBuf,
    origin: Origin,
    top: AtomicU64,
    oldest_file: PathBuf,
    oldest: AtomicU64,
}

impl HeightIndex {
    pub(super) fn open(path: &Path, origin: Origin, access: Access) -> Result<Self, FileError> {
        let created = !path.exists();
        let file = access.open(path).at("open", path)?;
        let length = file.len().at("stat", path)?;
        let mut magic = [0; INDEX_HEADER_BYTES as usize];
        let whole = length >= INDEX_HEADER_BYTES
            && file.read_exact_at(&mut magic, 0).is_ok()
            && magic == INDEX_MAGIC;
        if !whole {
            file.set_len(0).at("cut", path)?;
            file.write_all_at(&INDEX_MAGIC, 0).at("write", path)?;
        }
        if created && let Some(dir) = path.parent() {
            access.change(|| sync_dir(dir))?;
        }
        let entries = if whole {
            (length - INDEX_HEADER_BYTES) / 8
        } else {
            0
        };
        let oldest_file = path.with_file_name("oldest");
        Ok(Self {
            file,
            access,
            path: path.to_owned(),
            origin,
            top: AtomicU64::new(origin.height().0 + entries),
            oldest: AtomicU64::new(read_oldest(&oldest_file, origin)?),
            oldest_file,
        })
    }

    /// Lowest height from which on no block was dropped.
    pub(super) fn oldest(&self) -> Height {
        Height(self.oldest.load(Ordering::Acquire))
    }

    /// Notes that blocks below this height are dropped; durable when it returns.
    pub(super) fn set_oldest(&self, height: Height) -> Result<(), FileError> {
        self.access
            .change(|| write_atomic(&self.oldest_file, height.0.to_string().as_bytes()))?;
        self.oldest.store(height.0, Ordering::Release);
        Ok(())
    }

    pub(super) fn top(&self) -> Height {
        Height(self.top.load(Ordering::Acquire))
    }

    /// Returns whether the index has an entry for this height, even an empty one.
    pub(super) fn covers(&self, height: Height) -> bool {
        (self.origin.first_block()..=self.top()).contains(&height)
    }

    fn offset(&self, height: Height) -> u64 {
        INDEX_HEADER_BYTES + (height.0 - self.origin.first_block().0) * 8
    }

    pub(super) fn get(&self, height: Height) -> Result<Option<u64>, FileError> {
        if !self.covers(height) {
            return Ok(None);
        }
        let mut bytes = [0; 8];
        self.file
            .read_exact_at(&mut bytes, self.offset(height))
            .at("read", &self.path)?;
        let position = u64::from_le_bytes(bytes);
        Ok((position != 0).then_some(position))
    }

    pub(super) fn set(&self, height: Height, position: u64) -> Result<(), FileError> {
        if height <= self.origin.height() || height.0 > u64::MAX / 16 {
            return Ok(());
        }
        self.file
            .write_all_at(&position.to_le_bytes(), self.offset(height))
            .at("write", &self.path)?;
        self.top.fetch_max(height.0, Ordering::AcqRel);
        Ok(())
    }

    pub(super) fn truncate(&self, top: Height) -> Result<(), FileError> {
        if self.top() > top {
            self.file
                .set_len(self.offset(top.next()))
                .at("cut", &self.path)?;
            self.top.store(top.0, Ordering::Release);
        }
        Ok(())
    }

    pub(super) fn sync(&self) -> Result<(), FileError> {
        self.file.sync_data().at("sync", &self.path)
    }
}

/// Reads the lowest height that was not dropped.
fn read_oldest(path: &Path, origin: Origin) -> Result<u64, FileError> {
    let Some(bytes) = read_if_there(path, 32)? else {
        return Ok(origin.first_block().0);
    };
    let height = std::str::from_utf8(&bytes)
        .ok()
        .and_then(|text| text.parse().ok());
    let fault = || io::Error::new(io::ErrorKind::InvalidData, "not a height; remove the file");
    height.ok_or_else(fault).at("read", path)
}
