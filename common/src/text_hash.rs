//! SHA-256 with an exportable midstate, which proves how a text ends to someone who lacks its
//! beginning.
//!
//! SHA-256 reads blocks of 64 bytes, and keeps only a state of 32 bytes between them. From that
//! *midstate* and the rest of the text, anybody can compute the hash of the whole text
//! ([`HashedPrefix::hash_with`]). To forge another end under the same hash, an attacker would have
//! to find a state and a block that give this hash, which is as hard as finding a second preimage.

use serde::{Deserialize, Serialize};
use sha2::block_api::compress256;

use crate::ids::Hash;

/// Size of the blocks that SHA-256 reads.
const BLOCK_BYTES: usize = 64;
/// The state of SHA-256 before the first block (FIPS 180-4, 5.3.3).
const INITIAL_STATE: [u32; 8] = [
    0x6a09_e667,
    0xbb67_ae85,
    0x3c6e_f372,
    0xa54f_f53a,
    0x510e_527f,
    0x9b05_688c,
    0x1f83_d9ab,
    0x5be0_cd19,
];

/// The beginning of a text, reduced to what is needed to continue hashing it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HashedPrefix {
    /// The state of SHA-256 after the complete blocks.
    #[serde(rename = "state")]
    sha256_state: [u32; 8],
    /// Total length of the complete blocks.
    #[serde(rename = "bytes")]
    hashed_byte_count: u64,
    /// The bytes after the complete blocks, which are not hashed yet.
    #[serde(rename = "rest")]
    unhashed_tail: Vec<u8>,
}

impl HashedPrefix {
    /// Returns the length of the beginning, in bytes.
    pub fn length(&self) -> u64 {
        self.hashed_byte_count
            .saturating_add(self.unhashed_tail.len() as u64)
    }

    /// Returns the hash of the text that consists of this prefix and `end`. Returns `None` if the
    /// prefix's fields are inconsistent, which is possible because it may come from another
    /// machine.
    pub fn hash_with(&self, end: &[u8]) -> Option<Hash> {
        let has_complete_blocks = self.hashed_byte_count.is_multiple_of(BLOCK_BYTES as u64);
        // `finish` computes the length in bits, which must not overflow.
        let has_valid_length = self.hashed_byte_count < u64::MAX >> 4;
        let is_rest_partial_block = self.unhashed_tail.len() < BLOCK_BYTES;
        if !(has_complete_blocks && has_valid_length && is_rest_partial_block) {
            return None;
        }

        let mut hasher = TextHasher(self.clone());
        hasher.update(end);
        Some(hasher.finish())
    }
}

/// Computes the SHA-256 of a text that arrives in parts.
#[derive(Clone, Debug)]
pub struct TextHasher(HashedPrefix);

impl Default for TextHasher {
    fn default() -> Self {
        Self(HashedPrefix {
            sha256_state: INITIAL_STATE,
            hashed_byte_count: 0,
            unhashed_tail: Vec::with_capacity(BLOCK_BYTES),
        })
    }
}

impl TextHasher {
    /// Appends bytes to the text.
    pub fn update(&mut self, mut bytes: &[u8]) {
        // First complete the partial block that the previous call left.
        let partial_block = &mut self.0.unhashed_tail;
        if !partial_block.is_empty() {
            let missing_bytes = BLOCK_BYTES - partial_block.len();
            let (filling, remainder) = bytes.split_at(bytes.len().min(missing_bytes));
            partial_block.extend_from_slice(filling);
            if partial_block.len() < BLOCK_BYTES {
                return;
            }

            let mut block = [0; BLOCK_BYTES];
            block.copy_from_slice(partial_block);
            partial_block.clear();
            self.compress(&[block]);
            bytes = remainder;
        }

        let (complete_blocks, remainder) = bytes.as_chunks();
        self.compress(complete_blocks);
        self.0.unhashed_tail.extend_from_slice(remainder);
    }

    /// Hashes complete blocks into the state.
    fn compress(&mut self, blocks: &[[u8; BLOCK_BYTES]]) {
        compress256(&mut self.0.sha256_state, blocks);
        self.0.hashed_byte_count += size_of_val(blocks) as u64;
    }

    /// Returns the text so far, in the form from which hashing can be continued.
    pub fn hashed_prefix(&self) -> HashedPrefix {
        self.0.clone()
    }

    /// Returns the hash of the text.
    pub fn finish(mut self) -> Hash {
        // The padding is the byte 0x80, zeros, and the length in 8 bytes (FIPS 180-4, 5.1.1). The
        // zeros make the padded text end on a block boundary.
        let length_bits = 8 * (self.0.hashed_byte_count + self.0.unhashed_tail.len() as u64);
        let zero_bytes = (2 * BLOCK_BYTES - 9 - self.0.unhashed_tail.len()) % BLOCK_BYTES;
        let mut padding = vec![0; 1 + zero_bytes];
        padding[0] = 0x80;
        padding.extend_from_slice(&length_bits.to_be_bytes());
        self.update(&padding);

        let mut hash = Hash([0; 32]);
        let (chunks, _) = hash.0.as_chunks_mut();
        for (chunk, state_value) in chunks.iter_mut().zip(self.0.sha256_state) {
            *chunk = state_value.to_be_bytes();
        }
        hash
    }
}

#[cfg(test)]
mod tests;
