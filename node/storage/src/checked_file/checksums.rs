//! The blocks of checksums that are in use, in memory: a read of data needs no second system call, and a checkpoint writes
//! each of them once.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    fs::File,
    io,
    os::unix::fs::FileExt,
};

use super::{BLOCK_BYTES, CHECKSUM_BYTES};

/// Most blocks in memory: 2 MiB, which cover 2 GiB of the store.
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
    pub(super) fn get(&mut self, file: &File, place: u64) -> io::Result<[u8; CHECKSUM_BYTES]> {
        let (block, index) = split(place);
        let mut sum = [0; CHECKSUM_BYTES];
        // Only writers make room: a reader must not wait for writes.
        if self.0.len() >= MAX_BLOCKS && !self.0.contains_key(&block) {
            file.read_exact_at(&mut sum, place)?;
        } else {
            sum = self.load(file, block)?.bytes.as_chunks().0[index];
        }
        Ok(sum)
    }

    /// Sets the checksum at a place; it is in the file after the next [`Self::flush`].
    pub(super) fn set(
        &mut self,
        file: &File,
        place: u64,
        sum: [u8; CHECKSUM_BYTES],
    ) -> io::Result<()> {
        let (block, index) = split(place);
        if self.0.len() >= MAX_BLOCKS && !self.0.contains_key(&block) {
            self.flush(file)?;
        }
        let cached = self.load(file, block)?;
        cached.bytes.as_chunks_mut().0[index] = sum;
        cached.is_dirty = true;
        Ok(())
    }

    /// Writes the changed blocks and forgets all, so that damage to them on disk is found. After an error nothing is forgotten.
    pub(super) fn flush(&mut self, file: &File) -> io::Result<()> {
        for (place, cached) in self.0.iter().filter(|(_, cached)| cached.is_dirty) {
            file.write_all_at(&cached.bytes, *place)?;
        }
        self.0.clear();
        Ok(())
    }

    fn load(&mut self, file: &File, block: u64) -> io::Result<&mut Cached> {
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
