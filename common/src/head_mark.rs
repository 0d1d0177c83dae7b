//! How far a chain went, as the HTTP header `axolotl-head` has it.
//!
//! A node puts the mark of its head on each JSON-RPC answer. A client that sends the highest mark it has seen back to any
//! node of the chain gets an answer that is no older. `axolotl gateway` does this for clients that do not.

use std::{fmt, str::FromStr};

use crate::ids::{Epoch, Hash, Height};

/// Name of the header.
pub const HEAD_HEADER: &str = "axolotl-head";
/// Greatest height that is believed: no chain gets there, and sums with it do not overflow.
pub const MAX_HEIGHT: u64 = u64::MAX >> 1;

/// A head of a chain: `chain.epoch.height`, the first in hexadecimal.
///
/// Heads are ordered by epoch first. On one chain epoch and height grow together, unless an operator accepted a loss: the
/// new epoch then continues from a lower block, and clients must follow it there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HeadMark {
    /// The first four bytes of the hash of the genesis document: marks of another chain are ignored.
    chain: u32,
    epoch: u64,
    height: u64,
}

impl HeadMark {
    /// Returns the mark of a head; `epoch` decides the next block.
    pub fn new(genesis: &Hash, epoch: Epoch, height: Height) -> Self {
        let [a, b, c, d, ..] = genesis.0;
        Self {
            chain: u32::from_be_bytes([a, b, c, d]),
            epoch: epoch.0,
            height: height.0,
        }
    }

    /// Whether a client that has seen `seen` may be shown this head.
    pub fn reaches(&self, seen: &Self) -> bool {
        self.chain != seen.chain || (self.epoch, self.height) >= (seen.epoch, seen.height)
    }

    /// Whether this head comes after another one. A head of another chain always does.
    pub fn is_newer_than(&self, other: &Self) -> bool {
        self != other && self.reaches(other)
    }

    /// Raises this mark to another one; that of another chain replaces it.
    pub fn raise(&mut self, other: Self) {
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

    /// Whether this head certainly has the blocks of an earlier one: only the first moment of an epoch can take some away.
    pub fn extends(&self, earlier: &Self) -> bool {
        (self.chain, self.epoch) == (earlier.chain, earlier.epoch) && self.height >= earlier.height
    }

    /// Whether this is a head of the chain with this genesis.
    pub fn is_of(&self, genesis: &Hash) -> bool {
        genesis.0.starts_with(&self.chain.to_be_bytes())
    }

    /// Returns the epoch that decides the next block.
    pub fn epoch(&self) -> Epoch {
        Epoch(self.epoch)
    }

    /// Returns the height.
    pub fn height(&self) -> u64 {
        self.height
    }
}

impl fmt::Display for HeadMark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}.{}.{}", self.chain, self.epoch, self.height)
    }
}

/// A text that is no mark.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected chain.epoch.height")]
pub struct ParseMarkError;

impl FromStr for HeadMark {
    type Err = ParseMarkError;

    fn from_str(text: &str) -> Result<Self, ParseMarkError> {
        let mut parts = text.split('.');
        let mut next = || parts.next().ok_or(ParseMarkError);
        let (chain, epoch, height) = (next()?, next()?, next()?);
        if next().is_ok() || chain.len() != 8 {
            return Err(ParseMarkError);
        }
        let height: u64 = height.parse().map_err(|_| ParseMarkError)?;
        if height > MAX_HEIGHT {
            return Err(ParseMarkError);
        }
        Ok(Self {
            chain: u32::from_str_radix(chain, 16).map_err(|_| ParseMarkError)?,
            epoch: epoch.parse().map_err(|_| ParseMarkError)?,
            height,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mark(chain: u8, epoch: u64, height: u64) -> HeadMark {
        HeadMark::new(&Hash([chain; 32]), Epoch(epoch), Height(height))
    }

    #[test]
    fn a_newer_epoch_counts_more_than_a_higher_block() {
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
            raised.raise(head);
            assert_eq!(raised, if reaches { head } else { seen });
        }
        assert_eq!(seen.of_next_block(), mark(1, 2, 101));
        assert!(seen.of_next_block().extends(&seen) && !seen.extends(&seen.of_next_block()));
        assert!(!mark(1, 3, 101).extends(&seen) && !mark(9, 2, 101).extends(&seen));
    }

    #[test]
    fn marks_read_what_they_print() {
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
