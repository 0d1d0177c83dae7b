//! Head marks, which keep a client from seeing the chain go back when it changes nodes.
//!
//! A *head mark* identifies the newest block of a node. The node sends its mark with each JSON-RPC
//! answer, in the HTTP header `axolotl-head`. A client that sends the highest mark it has seen to
//! any node of the chain gets an answer that is no older. `axolotl gateway` does this on behalf of
//! clients that do not.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

use crate::ids::{Epoch, Hash, Height};

/// Name of the HTTP header that carries a head mark.
pub const HEAD_HEADER: &str = "axolotl-head";
/// The highest height that a parsed mark may have. No chain reaches it, and the sum of two such
/// heights does not overflow.
pub const MAX_HEIGHT: u64 = u64::MAX >> 1;

/// The position of a chain's head. Its text form is `chain.epoch.height`, with `genesis_hash_prefix` in
/// hexadecimal.
///
/// Marks are ordered by epoch first. Normally epoch and height grow together. But if an operator
/// accepts data loss, the new epoch continues from a lower block, and clients must follow it there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct HeadMark {
    /// The first four bytes of the genesis hash. Marks of different chains are not compared.
    genesis_hash_prefix: u32,
    epoch: u64,
    height: u64,
}

impl HeadMark {
    /// Returns the mark of the head at `height`. `epoch` is the epoch of the next block.
    pub fn new(genesis: &Hash, epoch: Epoch, height: Height) -> Self {
        let [a, b, c, d, ..] = genesis.0;
        Self {
            genesis_hash_prefix: u32::from_be_bytes([a, b, c, d]),
            epoch: epoch.0,
            height: height.0,
        }
    }

    /// Returns whether this head is at least as new as `seen`, so that a client that has seen that
    /// mark may be shown this head. A mark of another chain imposes no limit.
    pub fn reaches(&self, seen: &Self) -> bool {
        self.genesis_hash_prefix != seen.genesis_hash_prefix
            || (self.epoch, self.height) >= (seen.epoch, seen.height)
    }

    /// Returns whether this head comes after `other`. A head of another chain always does.
    pub fn is_newer_than(&self, other: &Self) -> bool {
        self != other && self.reaches(other)
    }

    /// Replaces this mark with `other` if that is newer, or belongs to another chain.
    pub fn raise_to(&mut self, other: Self) {
        if other.is_newer_than(self) {
            *self = other;
        }
    }

    /// Returns the mark that the chain reaches with its next block.
    #[must_use]
    pub fn of_next_block(self) -> Self {
        let height = self.height.saturating_add(1);
        Self { height, ..self }
    }

    /// Returns whether this head certainly includes all blocks of `earlier`. That is certain only
    /// within one epoch, because the start of an epoch can discard blocks.
    pub fn extends(&self, earlier: &Self) -> bool {
        (self.genesis_hash_prefix, self.epoch) == (earlier.genesis_hash_prefix, earlier.epoch)
            && self.height >= earlier.height
    }

    /// Returns whether this mark belongs to the chain with this genesis hash.
    pub fn is_of_chain(&self, genesis: &Hash) -> bool {
        genesis
            .0
            .starts_with(&self.genesis_hash_prefix.to_be_bytes())
    }

    /// Returns the epoch of the next block.
    pub fn epoch(&self) -> Epoch {
        Epoch(self.epoch)
    }

    /// Returns the height of the head.
    pub fn height(&self) -> u64 {
        self.height
    }
}

impl fmt::Display for HeadMark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:08x}.{}.{}",
            self.genesis_hash_prefix, self.epoch, self.height
        )
    }
}

/// The text is not a valid head mark.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected chain.epoch.height")]
pub struct ParseMarkError;

impl FromStr for HeadMark {
    type Err = ParseMarkError;

    fn from_str(text: &str) -> Result<Self, ParseMarkError> {
        let mut parts = text.split('.');
        let mut next_part = || parts.next().ok_or(ParseMarkError);
        let chain = next_part()?;
        let epoch = next_part()?;
        let height = next_part()?;

        let has_extra_part = parts.next().is_some();
        if has_extra_part || chain.len() != 8 {
            return Err(ParseMarkError);
        }

        let height: u64 = height.parse().map_err(|_| ParseMarkError)?;
        if height > MAX_HEIGHT {
            return Err(ParseMarkError);
        }

        Ok(Self {
            genesis_hash_prefix: u32::from_str_radix(chain, 16).map_err(|_| ParseMarkError)?,
            epoch: epoch.parse().map_err(|_| ParseMarkError)?,
            height,
        })
    }
}

impl From<HeadMark> for String {
    fn from(mark: HeadMark) -> Self {
        mark.to_string()
    }
}

impl TryFrom<String> for HeadMark {
    type Error = ParseMarkError;

    fn try_from(text: String) -> Result<Self, ParseMarkError> {
        text.parse()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mark(chain: u8, epoch: u64, height: u64) -> HeadMark {
        HeadMark::new(&Hash([chain; 32]), Epoch(epoch), Height(height))
    }

    #[test]
    fn marks_are_ordered_by_epoch_before_height() {
        let seen = mark(1, 2, 100);
        for (head, reaches) in [
            (mark(1, 2, 100), true),
            (mark(1, 2, 99), false),
            (mark(1, 1, 200), false),
            // A loss was accepted: the chain continues from a lower block.
            (mark(1, 3, 50), true),
            (mark(9, 0, 0), true),
        ] {
            assert_eq!(head.reaches(&seen), reaches, "{head}");
            assert_eq!(head.is_newer_than(&seen), reaches && head != seen, "{head}");
            let mut raised = seen;
            raised.raise_to(head);
            assert_eq!(raised, if reaches { head } else { seen });
        }
        assert_eq!(seen.of_next_block(), mark(1, 2, 101));
        assert!(seen.of_next_block().extends(&seen) && !seen.extends(&seen.of_next_block()));
        assert!(!mark(1, 3, 101).extends(&seen) && !mark(9, 2, 101).extends(&seen));
    }

    #[test]
    fn a_mark_round_trips_through_text_and_malformed_marks_are_refused() {
        let head = mark(0xab, 3, 4_711);
        assert_eq!(head.to_string(), "abababab.3.4711");
        assert_eq!(head.to_string().parse(), Ok(head));
        for bad in [
            "",
            "1.2.3",
            "abababab.1",
            "abababab.1.2.3",
            "abababab.-1.2",
            "abababab.1.18446744073709551615",
            "zzzzzzzz.1.2",
        ] {
            assert_eq!(bad.parse::<HeadMark>(), Err(ParseMarkError), "{bad:?}");
        }
    }
}
