//! A Bloom filter over the addresses and topics in the logs of a chunk.
//!
//! The Bloom filter in a block header has 2,048 bits, which one busy block saturates. A chunk's
//! filter grows with the number of its keys instead, so its false positive rate is about 1 in
//! 1,700, however busy the chain was.

use std::collections::BTreeSet;

use alloy_primitives::B256;

use crate::files::decode_numbers;

/// Each key sets eight bits, so this size gives a false positive rate of about 1 in 1,700.
const BYTES_PER_KEY: usize = 2;

/// Without a minimum size, a filter for very few keys would have many more false positives.
const MIN_BYTES: usize = 16;

/// Which addresses and topics a run of blocks may have in its logs.
#[derive(Clone, Copy, Debug)]
pub struct ChunkLogFilter<'a>(pub(crate) &'a [u8]);

impl ChunkLogFilter<'_> {
    /// Returns whether there is any log.
    pub(crate) fn has_logs(&self) -> bool {
        !self.0.is_empty()
    }

    /// Returns whether a log may have the address or topic with this Keccak hash.
    pub fn may_contain(&self, key: &B256) -> bool {
        self.has_logs() && bits_of(key, self.0.len()).all(|(byte, bit)| self.0[byte] & bit != 0)
    }
}

/// Returns the filter for the hashes of addresses and topics.
pub(crate) fn build(keys: &BTreeSet<B256>) -> Vec<u8> {
    if keys.is_empty() {
        return Vec::new();
    }

    let length = (keys.len() * BYTES_PER_KEY).max(MIN_BYTES);
    let mut filter = vec![0; length];
    for (byte, bit) in keys.iter().flat_map(|key| bits_of(key, length)) {
        filter[byte] |= bit;
    }
    filter
}

/// Returns the bits that a key sets in a filter of `length` bytes, each as byte offset and mask.
fn bits_of(key: &B256, length: usize) -> impl Iterator<Item = (usize, u8)> + use<> {
    decode_numbers::<8>(key.as_slice())
        .into_iter()
        .map(move |word| ((word as usize / 8) % length, 1 << (word % 8)))
}
