//! Checks by parent hashes alone that a block descends from a trusted block.
//!
//! The blocks that begin epochs prove which validators may sign a block, but not that the block
//! descends from any particular one. An operator who names a trusted block asks for that guarantee.

use std::str::FromStr;

use alloy_primitives::B256;
use axolotl_common::Height;
use axolotl_ledger::read_header;

/// A block that an operator knows to belong to the chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TrustedBlock {
    pub height: Height,
    pub hash: B256,
}

impl FromStr for TrustedBlock {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let usage = "expected height:hash of a block, such as 1200:0x5f…";
        let (height, hash) = text.split_once(':').ok_or(usage)?;
        let height = height.parse::<u64>().map_err(|_| usage)?;
        let hash = hash.parse::<B256>().map_err(|_| usage)?;

        if height == 0 {
            return Err("expected a block above the genesis, which GENESIS_HASH names");
        }
        Ok(Self {
            height: Height(height),
            hash,
        })
    }
}

/// The last block of an unbroken line of descendants of a trusted block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TrustedBlockDescendant {
    height: Height,
    hash: B256,
}

impl TrustedBlockDescendant {
    /// Starts at a trusted block.
    pub fn new(height: Height, hash: B256) -> Self {
        Self { height, hash }
    }

    /// Returns the height of the last block.
    pub fn height(&self) -> Height {
        self.height
    }

    /// Advances to an encoded block if it is a child of the last block. Otherwise returns `false`,
    /// and changes nothing.
    pub fn follow(&mut self, block: &[u8]) -> bool {
        let Ok(header) = read_header(block) else {
            return false;
        };

        let is_child = header.number == self.height.next().0 && header.parent_hash == self.hash;
        if is_child {
            *self = Self::new(self.height.next(), header.hash_slow());
        }
        is_child
    }

    /// Returns whether an encoded block is the last block.
    pub fn ends_with(&self, block: &[u8]) -> bool {
        read_header(block).is_ok_and(|header| header.hash_slow() == self.hash)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trusted_block_parses_only_as_a_nonzero_height_and_a_full_hash() {
        let hash = "5f".repeat(32);
        let expected = TrustedBlock {
            height: Height(1_200),
            hash: B256::repeat_byte(0x5f),
        };
        for text in [format!("1200:0x{hash}"), format!("1200:{hash}")] {
            assert_eq!(text.parse::<TrustedBlock>(), Ok(expected), "{text}");
        }
        for wrong in [
            "",
            "1200",
            "1200:",
            "1200:0x5f",
            &hash,
            &format!("0:{hash}"),
        ] {
            assert!(wrong.parse::<TrustedBlock>().is_err(), "{wrong}");
        }
    }
}
