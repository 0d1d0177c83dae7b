//! Versions that a program announces, so that nodes of different releases work together.
//!
//! A new version of a message gets its own gossip topic or libp2p protocol, so that only peers that
//! support the version receive it. A node ignores a message of an unknown version that reaches it
//! nevertheless, and does not penalise the sender.

use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{forks::Fork, owners::Ownership, params::PARAMS_VERSION};

/// Oldest and newest version of the protocol between nodes that this program speaks.
const PROTOCOL: (u32, u32) = (1, 1);

/// Versions of the protocol that a program speaks, and of the data directories that it writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Versions {
    /// Oldest version of the protocol between nodes.
    pub protocol_from: u32,
    /// Newest version of the protocol between nodes.
    pub protocol_to: u32,
    /// Format of the data directory.
    pub data_format: u32,
    /// Newest fork of Ethereum that the program can activate by a record.
    #[serde(default)]
    pub fork: Fork,
    /// Whether the program can follow a chain whose seats have owners.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub owners: bool,
    /// Whether the program supports chains whose owners have a charter, and refuses barred peers.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub charter: bool,
    /// Newest version of parameter records that the program supports; 0 if it supports none.
    #[serde(default)]
    pub params: u32,
}

impl Versions {
    /// Returns the versions of this program, which writes data directories of this format.
    pub const fn of_this_program(data_format: u32) -> Self {
        Self {
            protocol_from: PROTOCOL.0,
            protocol_to: PROTOCOL.1,
            data_format,
            fork: Fork::NEWEST,
            owners: true,
            charter: true,
            params: PARAMS_VERSION,
        }
    }

    /// Returns whether the program supports a chain with these owners and, if any, their charter.
    pub fn supports_ownership(&self, ownership: &Ownership) -> bool {
        self.owners && (self.charter || ownership.charter.is_none())
    }

    /// Returns whether two programs have a version of the protocol in common.
    pub const fn shares_protocol_with(&self, other: &Self) -> bool {
        self.protocol_from <= other.protocol_to && other.protocol_from <= self.protocol_to
    }
}

/// The versions that are assumed for a program that announces none.
impl Default for Versions {
    fn default() -> Self {
        Self {
            protocol_from: 1,
            protocol_to: 1,
            data_format: 1,
            fork: Fork::PRAGUE,
            owners: false,
            charter: false,
            params: 0,
        }
    }
}

/// Formats the range of the protocol: `1-2`.
impl fmt::Display for Versions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.protocol_from, self.protocol_to)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_are_compatible_only_if_their_protocol_ranges_overlap() {
        let range = |protocol_from, protocol_to| Versions {
            protocol_from,
            protocol_to,
            ..Versions::default()
        };
        let table = [
            (range(1, 1), range(1, 2), true),
            (range(1, 2), range(2, 3), true),
            (range(1, 1), range(2, 3), false),
            (range(4, 5), range(2, 3), false),
        ];
        for (one, other, expected) in table {
            assert_eq!(
                one.shares_protocol_with(&other),
                expected,
                "{one} and {other}"
            );
            assert_eq!(
                other.shares_protocol_with(&one),
                expected,
                "{other} and {one}"
            );
        }
    }
}
