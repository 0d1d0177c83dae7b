//! A view of a store's file whose writes stay in memory.
//!
//! A node may exit before redb is closed, or while it closes. redb reads such a file only after a recovery, which writes.

use std::{
    collections::BTreeMap,
    fs::OpenOptions,
    io,
    path::Path,
    sync::{
        Mutex,
        atomic::{AtomicU64, Ordering},
    },
};

use redb::StorageBackend;

use super::{BLOCK_BYTES, CheckedFile, FoundDamage, lock};

/// A file that stays as it is, even if it is found damaged. Nothing else may write to it meanwhile.
#[derive(Debug)]
pub(crate) struct CopyOnWrite {
    file: CheckedFile,
    length: AtomicU64,
    /// The header and the blocks that were written, by offset.
    written: Mutex<BTreeMap<u64, Box<[u8]>>>,
}

impl CopyOnWrite {
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        let file = CheckedFile::open_with(path, OpenOptions::new().read(true))?;
        Ok(Self {
            length: file.len()?.into(),
            written: Mutex::default(),
            file,
        })
    }

    /// Returns where the first damage is noted.
    pub(crate) fn found(&self) -> FoundDamage {
        self.file.found()
    }
}

impl StorageBackend for CopyOnWrite {
    fn len(&self) -> io::Result<u64> {
        Ok(self.length.load(Ordering::Relaxed))
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let written = lock(&self.written);
        let offsets = (offset..).step_by(BLOCK_BYTES);
        for (offset, out) in offsets.zip(out.chunks_mut(BLOCK_BYTES)) {
            match written.get(&offset) {
                Some(data) => out.copy_from_slice(&data[..out.len()]),
                None => self.file.read(offset, out)?,
            }
        }
        Ok(())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.length.store(len, Ordering::Relaxed);
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let offsets = (offset..).step_by(BLOCK_BYTES);
        lock(&self.written).extend(offsets.zip(data.chunks(BLOCK_BYTES).map(Box::<[u8]>::from)));
        Ok(())
    }
}
