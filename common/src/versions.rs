//! Versions that a program announces, so that nodes of different releases work together.
//!
//! A new version of a message gets its own gossip topic or libp2p protocol, so that only peers that
//! support the version receive it. A node ignores a message of an unknown version that reaches it
//! nevertheless, and does not penalise the sender.

use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{
    forks::Fork,
    params::{OldestRelease, PARAMS_VERSION},
};

/// Oldest and newest version of the protocol between nodes that this program speaks.
const PROTOCOL: (u32, u32) = (1, 1);

/// Versions of the protocol that a program speaks, and of the data directories that it writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = Versions)]
pub struct SupportedVersions {
    /// Oldest version of the protocol between nodes.
    #[serde(rename = "protocol_from")]
    pub oldest_protocol: u32,
    /// Newest version of the protocol between nodes.
    #[serde(rename = "protocol_to")]
    pub newest_protocol: u32,
    /// Format of the data directory.
    #[serde(rename = "data_format")]
    pub data_format_version: u32,
    /// Newest fork of Ethereum that the program can activate by a record.
    #[serde(rename = "fork", default)]
    pub newest_fork: Fork,
    /// Whether the program can follow a chain whose seats have owners. Only a registry of 0.7 reads
    /// this and `charter`: without them it withholds bars and records, and rolls an upgrade back.
    #[serde(rename = "owners", default, skip_serializing_if = "std::ops::Not::not")]
    pub supports_owners: bool,
    /// Whether the program supports chains whose owners have a charter, and refuses barred peers.
    #[serde(
        rename = "charter",
        default,
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub supports_owners_charter: bool,
    /// Newest version of parameter records that the program supports; 0 if it supports none.
    #[serde(rename = "params", default)]
    pub newest_params_version: u32,
}

impl SupportedVersions {
    /// Returns the versions of this program, which writes data directories of this format.
    pub const fn of_this_program(data_format: u32) -> Self {
        Self {
            oldest_protocol: PROTOCOL.0,
            newest_protocol: PROTOCOL.1,
            data_format_version: data_format,
            newest_fork: Fork::NEWEST,
            supports_owners: true,
            supports_owners_charter: true,
            newest_params_version: PARAMS_VERSION,
        }
    }

    /// Returns the versions of an unknown program, for a placeholder or a stored record that names
    /// none. They are [too old](Self::is_too_old), and so are no `Default`.
    pub const fn unannounced() -> Self {
        Self {
            oldest_protocol: 1,
            newest_protocol: 1,
            data_format_version: 1,
            newest_fork: Fork::PRAGUE,
            supports_owners: false,
            supports_owners_charter: false,
            newest_params_version: 0,
        }
    }

    /// Returns whether the program is older than [`OldestRelease::OLDEST_SUPPORTED`]. The range of
    /// the protocol cannot tell, because older releases announce the same one.
    pub const fn is_too_old(&self) -> bool {
        self.newest_params_version < OldestRelease::OLDEST_SUPPORTED.params_version()
    }

    /// Returns whether two programs have a version of the protocol in common.
    pub const fn shares_protocol_with(&self, other: &Self) -> bool {
        self.oldest_protocol <= other.newest_protocol
            && other.oldest_protocol <= self.newest_protocol
    }
}

/// Formats the range of the protocol: `1-2`.
impl fmt::Display for SupportedVersions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.oldest_protocol, self.newest_protocol)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_are_compatible_only_if_their_protocol_ranges_overlap() {
        let range = |protocol_from, protocol_to| SupportedVersions {
            oldest_protocol: protocol_from,
            newest_protocol: protocol_to,
            ..SupportedVersions::of_this_program(1)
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
