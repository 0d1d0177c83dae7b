//! The blocks of checksums that are in use, in memory: a read of data needs no second system call, and a checkpoint writes
//! each of them once.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    io,
    os::unix::fs::FileExt,
};

use super::{BLOCK_BYTES, CHECKSUM_BYTES};
use crate::access::DataFile;

/// Blocks in memory at which readers add no more, and a writer flushes: 2 MiB, which cover 2 GiB of the store.
const MAX_BLOCKS: usize = 512;

/// Blocks of checksums, by their place in the file.
#[derive(Debug, Default)]
pub(super) struct Checksums(BTreeMap<u64, Cached>);

#[derive(Debug)]
struct Cached {
    bytes: Box<[u8]>,
    is_dirty: bool,
}

impl Checksums {
    /// Returns the checksum at a place in the file.
    pub(super) fn get(&mut self, file: &DataFile, place: u64) -> io::Result<[u8; CHECKSUM_BYTES]> {
        let (block, index) = split(place);
        let mut sum = [0; CHECKSUM_BYTES];
        if self.is_full() && !self.0.contains_key(&block) {
            file.read_exact_at(&mut sum, place)?;
        } else {
            sum = self.load(file, block)?.bytes.as_chunks().0[index];
        }
        Ok(sum)
    }

    /// Sets the checksum at a place, in memory.
    pub(super) fn set(
        &mut self,
        file: &DataFile,
        place: u64,
        sum: [u8; CHECKSUM_BYTES],
    ) -> io::Result<()> {
        let (block, index) = split(place);
        let cached = self.load(file, block)?;
        cached.bytes.as_chunks_mut().0[index] = sum;
        cached.is_dirty = true;
        Ok(())
    }

    pub(super) fn is_full(&self) -> bool {
        self.0.len() >= MAX_BLOCKS
    }

    /// Returns copies of the changed blocks, with their places.
    pub(super) fn changed(&self) -> Vec<(u64, Box<[u8]>)> {
        let changed = self.0.iter().filter(|(_, cached)| cached.is_dirty);
        changed
            .map(|(place, cached)| (*place, cached.bytes.clone()))
            .collect()
    }

    fn load(&mut self, file: &DataFile, block: u64) -> io::Result<&mut Cached> {
        Ok(match self.0.entry(block) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                let mut bytes = vec![0; BLOCK_BYTES].into_boxed_slice();
                file.read_exact_at(&mut bytes, block)?;
                let is_dirty = false;
                entry.insert(Cached { bytes, is_dirty })
            }
        })
    }
}

/// Returns the place of a checksum's block, and its index there.
fn split(place: u64) -> (u64, usize) {
    let within = place % BLOCK_BYTES as u64;
    (place - within, within as usize / CHECKSUM_BYTES)
}
