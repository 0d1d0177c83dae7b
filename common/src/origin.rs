//! The *origin* of a chain: the height of its genesis block.

use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::ids::Height;

/// Highest origin. It keeps heights exact as 64-bit floats, which JavaScript and metrics use.
pub const MAX_ORIGIN: u64 = 1 << 52;

/// Height of a chain's genesis block: 0, or N+1 if the chain continues another one after block N.
///
/// Every node derives the genesis block from the genesis document. That block has no certificate
/// and is in no block log.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize, utoipa::ToSchema,
)]
#[serde(transparent)]
pub struct Origin(Height);

impl Origin {
    /// The origin of a chain that continues no other.
    pub const ZERO: Self = Self(Height(0));

    /// Returns the origin of a chain whose genesis block has this height.
    pub const fn at(height: Height) -> Self {
        Self(height)
    }

    /// Reads the `number` of a genesis document or template as geth does: a JSON number, or a
    /// decimal or hexadecimal string. An absent or empty number is 0. Returns `None` for anything
    /// else, and for a number above [`MAX_ORIGIN`].
    pub fn of_document(document: &Value) -> Option<Self> {
        let number = match &document["number"] {
            Value::Null => 0,
            Value::String(text) if text.is_empty() => 0,
            Value::String(text) => match text.split_at_checked(2) {
                Some(("0x" | "0X", digits)) => u64::from_str_radix(digits, 16).ok()?,
                _ => text.parse().ok()?,
            },
            other => other.as_u64()?,
        };
        (number <= MAX_ORIGIN).then_some(Self(Height(number)))
    }

    /// Returns the height of the genesis block.
    pub const fn height(self) -> Height {
        self.0
    }

    /// Returns the height of the first block that validators decide.
    pub fn first_block(self) -> Height {
        self.0.next()
    }

    /// Returns whether a node or backup whose oldest block is `oldest` has every block of the
    /// chain. It need not store the genesis block, which is derived.
    pub fn is_history_complete(self, oldest: Height) -> bool {
        oldest <= self.first_block()
    }

    /// Returns the number of blocks that were decided up to `head`.
    pub fn blocks_up_to(self, head: Height) -> u64 {
        head.0.saturating_sub(self.0.0)
    }

    /// Returns whether the chain starts at height 0. Stored and served JSON then omits the origin.
    pub fn is_zero(&self) -> bool {
        *self == Self::ZERO
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests;
