//! SHA-256 of a text, and the proof that a text ends in a certain way for those who do not have its beginning.
//!
//! SHA-256 reads 64 bytes at a time and keeps 32 bytes in between. With these, and the rest of a text, anybody can compute the hash
//! of the whole ([`Beginning::hash_with`]). To show another end under the same hash one would have to find 32 bytes and a block
//! that give this hash, which is as hard as to find another text with it.

use serde::{Deserialize, Serialize};
use sha2::{compress256, digest::generic_array::GenericArray};

use crate::ids::Hash;

/// Bytes that SHA-256 reads at a time.
const BLOCK: usize = 64;
/// What it keeps at first (FIPS 180-4, 5.3.3).
const INITIAL: [u32; 8] = [
    0x6a09_e667,
    0xbb67_ae85,
    0x3c6e_f372,
    0xa54f_f53a,
    0x510e_527f,
    0x9b05_688c,
    0x1f83_d9ab,
    0x5be0_cd19,
];

/// The beginning of a text, as far as its hash needs it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Beginning {
    /// What SHA-256 keeps after the whole blocks.
    state: [u32; 8],
    /// Bytes in the whole blocks.
    bytes: u64,
    /// The bytes after them.
    rest: Vec<u8>,
}

impl Beginning {
    /// Returns its length, bytes.
    pub fn length(&self) -> u64 {
        self.bytes.saturating_add(self.rest.len() as u64)
    }

    /// Returns the hash of this beginning with an end; `None` when it is the beginning of no text.
    pub fn hash_with(&self, end: &[u8]) -> Option<Hash> {
        let is_whole = self.bytes.is_multiple_of(BLOCK as u64) && self.bytes < u64::MAX >> 4;
        if !is_whole || self.rest.len() >= BLOCK {
            return None;
        }
        let mut hasher = TextHasher(self.clone());
        hasher.update(end);
        Some(hasher.finish())
    }
}

/// Computes the SHA-256 of a text that arrives in parts.
#[derive(Clone, Debug)]
pub struct TextHasher(Beginning);

impl Default for TextHasher {
    fn default() -> Self {
        Self(Beginning {
            state: INITIAL,
            bytes: 0,
            rest: Vec::with_capacity(BLOCK),
        })
    }
}

impl TextHasher {
    /// Adds the next bytes.
    pub fn update(&mut self, mut bytes: &[u8]) {
        let rest = &mut self.0.rest;
        if !rest.is_empty() {
            let (first, others) = bytes.split_at(bytes.len().min(BLOCK - rest.len()));
            rest.extend_from_slice(first);
            if rest.len() < BLOCK {
                return;
            }
            let mut block = [0; BLOCK];
            block.copy_from_slice(rest);
            rest.clear();
            self.compress(&block);
            bytes = others;
        }
        let (whole, others) = bytes.split_at(bytes.len() - bytes.len() % BLOCK);
        self.compress(whole);
        self.0.rest.extend_from_slice(others);
    }

    /// Reads whole blocks.
    fn compress(&mut self, blocks: &[u8]) {
        for block in blocks.chunks_exact(BLOCK) {
            let block = GenericArray::from_slice(block);
            compress256(&mut self.0.state, std::slice::from_ref(block));
        }
        self.0.bytes += blocks.len() as u64;
    }

    /// Returns the text up to here as a beginning.
    pub fn beginning(&self) -> Beginning {
        self.0.clone()
    }

    /// Returns the hash of the text.
    pub fn finish(mut self) -> Hash {
        let bits = 8 * (self.0.bytes + self.0.rest.len() as u64);
        // A one, as many zeros as are needed, and the length.
        let zeros = (2 * BLOCK - 9 - self.0.rest.len()) % BLOCK;
        let mut padding = vec![0; 1 + zeros];
        padding[0] = 0x80;
        padding.extend_from_slice(&bits.to_be_bytes());
        self.update(&padding);
        let mut hash = Hash([0; 32]);
        for (bytes, number) in hash.0.chunks_exact_mut(4).zip(self.0.state) {
            bytes.copy_from_slice(&number.to_be_bytes());
        }
        hash
    }
}

#[cfg(test)]
mod tests;
