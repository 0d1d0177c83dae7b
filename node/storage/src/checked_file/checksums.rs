//! A cache of the blocks of checksums that are in use. With it, a read of data needs no second
//! system call, and a checkpoint writes each block of checksums once.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    io,
    os::unix::fs::FileExt,
};

use super::{BLOCK_BYTES, CHECKSUM_BYTES};
use crate::access::DataFile;

/// The size at which readers stop adding to the cache, and a writer flushes it: 2 MiB, which cover
/// 2 GiB of the store.
const MAX_CACHED_BLOCKS: usize = 512;

/// Blocks of checksums, by their offset in the file.
#[derive(Debug, Default)]
pub(super) struct ChecksumCache(BTreeMap<u64, CachedChecksumBlock>);

#[derive(Debug)]
struct CachedChecksumBlock {
    bytes: Box<[u8]>,
    is_dirty: bool,
}

impl ChecksumCache {
    /// Returns the checksum at an offset of the file.
    pub(super) fn get(&mut self, file: &DataFile, offset: u64) -> io::Result<[u8; CHECKSUM_BYTES]> {
        let (block_offset, index) = split(offset);
        let mut sum = [0; CHECKSUM_BYTES];
        if self.is_full() && !self.0.contains_key(&block_offset) {
            // Bypass the cache, so that reads cannot make it grow without bound.
            file.read_exact_at(&mut sum, offset)?;
        } else {
            sum = self.load(file, block_offset)?.bytes.as_chunks().0[index];
        }
        Ok(sum)
    }

    /// Sets the checksum at an offset of the file, in the cache only.
    pub(super) fn set(
        &mut self,
        file: &DataFile,
        offset: u64,
        sum: [u8; CHECKSUM_BYTES],
    ) -> io::Result<()> {
        let (block_offset, index) = split(offset);
        let cached = self.load(file, block_offset)?;
        cached.bytes.as_chunks_mut().0[index] = sum;
        cached.is_dirty = true;
        Ok(())
    }

    pub(super) fn is_full(&self) -> bool {
        self.0.len() >= MAX_CACHED_BLOCKS
    }

    /// Returns copies of the changed blocks, with their offsets.
    pub(super) fn changed(&self) -> Vec<(u64, Box<[u8]>)> {
        self.0
            .iter()
            .filter(|(_, cached)| cached.is_dirty)
            .map(|(offset, cached)| (*offset, cached.bytes.clone()))
            .collect()
    }

    /// Returns a block of checksums, and reads it from the file if it is not cached.
    fn load(&mut self, file: &DataFile, block_offset: u64) -> io::Result<&mut CachedChecksumBlock> {
        Ok(match self.0.entry(block_offset) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                let mut bytes = vec![0; BLOCK_BYTES].into_boxed_slice();
                file.read_exact_at(&mut bytes, block_offset)?;
                entry.insert(CachedChecksumBlock {
                    bytes,
                    is_dirty: false,
                })
            }
        })
    }
}

/// Returns the offset of the block that holds a checksum, and the checksum's index in that block.
fn split(offset: u64) -> (u64, usize) {
    let offset_in_block = offset % BLOCK_BYTES as u64;
    (
        offset - offset_in_block,
        offset_in_block as usize / CHECKSUM_BYTES,
    )
}
