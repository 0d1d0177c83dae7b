//! Identifiers and their text forms.

use std::{fmt, str::FromStr};

use borsh::{
    BorshDeserialize, BorshSerialize,
    io::{self, Read},
};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use sha2::{Digest, Sha256};

/// The highest height, and the highest epoch, that is accepted from JSON or borsh. No chain comes
/// near this limit, and arithmetic on an accepted value cannot overflow.
pub const MAX_HEIGHT: u64 = 1 << 60;
/// The highest round that is accepted from JSON or borsh, so that arithmetic cannot overflow.
pub const MAX_ROUND: u32 = 1 << 30;

/// Defines a newtype for an integer. Decoding is left to a derive, or to `bounded!`.
macro_rules! number {
    ($(#[$doc:meta])* $name:ident($inner:ty)) => {
        $(#[$doc])*
        #[derive(
            Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize,
            BorshSerialize, utoipa::ToSchema,
        )]
        #[serde(transparent)]
        pub struct $name(pub $inner);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }

        impl From<$inner> for $name {
            fn from(value: $inner) -> Self {
                Self(value)
            }
        }
    };
}

/// Implements decoding with serde and borsh for a number type, refusing values above `$max`.
macro_rules! bounded {
    ($name:ident($inner:ty), $what:literal, $max:expr) => {
        impl $name {
            fn within_bound(number: $inner) -> Result<Self, ParseIdError> {
                if number <= $max {
                    return Ok(Self(number));
                }
                Err(ParseIdError::TooLarge {
                    id_kind: $what,
                    number: number.into(),
                    max: $max.into(),
                })
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
                let number = <$inner as Deserialize>::deserialize(d)?;
                Self::within_bound(number).map_err(de::Error::custom)
            }
        }

        impl BorshDeserialize for $name {
            fn deserialize_reader<R: Read>(reader: &mut R) -> io::Result<Self> {
                let number = <$inner as BorshDeserialize>::deserialize_reader(reader)?;
                Self::within_bound(number)
                    .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
            }
        }
    };
}

number! {
    /// EIP-155 chain id.
    #[derive(Deserialize, BorshDeserialize)]
    ChainId(u64)
}
number! {
    /// Height of a block. The height of the genesis block is the chain's [`crate::Origin`].
    Height(u64)
}
number! {
    /// Round of consensus within one height, counted from 0.
    Round(u32)
}
number! {
    /// Number of an epoch, the period of one validator set. The genesis is epoch 0. Numbers are
    /// never reused, and may have gaps.
    Epoch(u64)
}

bounded!(Height(u64), "height", MAX_HEIGHT);
bounded!(Round(u32), "round", MAX_ROUND);
bounded!(Epoch(u64), "epoch", MAX_HEIGHT);

impl Height {
    /// Returns the next height. The addition cannot overflow: see [`MAX_HEIGHT`].
    pub fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

/// Why a text is not an identifier.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParseIdError {
    /// The number is above its bound.
    #[error("{id_kind}: {number} is above {max}")]
    TooLarge {
        /// Kind of identifier, such as "height".
        id_kind: &'static str,
        /// The refused number.
        number: u64,
        /// The highest accepted number.
        max: u64,
    },
    /// The text is not hexadecimal, or has the wrong length.
    #[error("{id_kind}: expected {expected_digits} hexadecimal digits")]
    Hexadecimal {
        /// Kind of identifier, such as "hash".
        id_kind: &'static str,
        /// Number of digits expected.
        expected_digits: usize,
    },
    /// The text is not a valid [`NodeId`].
    #[error(
        "node id: {text:?} is not 1 to {} characters of a-z, 0-9 and -, beginning with a letter",
        NodeId::MAX_LEN
    )]
    Label {
        /// The refused text.
        text: String,
    },
    /// The text is not the libp2p peer id of an Ed25519 key.
    #[error("peer id: expected the base58 form of an Ed25519 key, such as 12D3KooW…")]
    PeerId,
}

/// Parses exactly `N` bytes of hexadecimal, with or without `0x`. `what` names the kind of
/// identifier in the error.
pub(crate) fn parse_hex<const N: usize>(
    what: &'static str,
    text: &str,
) -> Result<[u8; N], ParseIdError> {
    let digits = text.trim_prefix("0x");
    let mut bytes = [0; N];
    hex::decode_to_slice(digits, &mut bytes).map_err(|_| ParseIdError::Hexadecimal {
        id_kind: what,
        expected_digits: 2 * N,
    })?;
    Ok(bytes)
}

/// Defines a newtype for a fixed number of bytes, with its text, serde, borsh and OpenAPI forms.
/// The text form is `0x` followed by lower-case hexadecimal.
macro_rules! hex_bytes {
    ($(#[$doc:meta])* $name:ident, $len:expr, $what:expr) => {
        $(#[$doc])*
        #[derive(
            Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash,
            borsh::BorshSerialize, borsh::BorshDeserialize,
        )]
        pub struct $name(pub [u8; $len]);

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                write!(f, "0x{}", hex::encode(self.0))
            }
        }

        impl std::fmt::Debug for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                std::fmt::Display::fmt(self, f)
            }
        }

        impl std::str::FromStr for $name {
            type Err = crate::ids::ParseIdError;
            fn from_str(text: &str) -> Result<Self, Self::Err> {
                crate::ids::parse_hex($what, text).map(Self)
            }
        }

        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
                s.collect_str(self)
            }
        }

        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
                <String as serde::Deserialize>::deserialize(d)?.parse().map_err(serde::de::Error::custom)
            }
        }

        impl utoipa::PartialSchema for $name {
            fn schema() -> utoipa::openapi::RefOr<utoipa::openapi::schema::Schema> {
                utoipa::openapi::ObjectBuilder::new()
                    .schema_type(utoipa::openapi::schema::Type::String)
                    .pattern(Some(format!("^(0x)?[0-9a-fA-F]{{{}}}$", 2 * $len)))
                    .into()
            }
        }

        impl utoipa::ToSchema for $name {}
    };
}
pub(crate) use hex_bytes;

hex_bytes! {
    /// A 32-byte hash: of a block (keccak-256 of its header) or of a document or record (SHA-256).
    Hash, 32, "hash"
}

impl Hash {
    /// Computes the SHA-256 of some bytes.
    pub fn sha256(bytes: &[u8]) -> Self {
        Self(Sha256::digest(bytes).into())
    }
}

hex_bytes! {
    /// Identifies one data directory. The ID is random, and is created on first use together with
    /// the key and the consensus log. So a wiped or restored directory is another volume, and signs
    /// nothing in an epoch that names the old one.
    VolumeId, 16, "volume id"
}

impl VolumeId {
    /// Generates a random volume id.
    pub fn generate() -> Self {
        Self(crate::crypto::random_bytes())
    }
}

hex_bytes! {
    /// Identifies one run of a program. The ID is drawn at random at the start, so two processes
    /// have different IDs even if they use the same data directory or copies of it.
    ProcessId, 16, "process id"
}

impl ProcessId {
    /// Generates a random process id.
    pub fn generate() -> Self {
        Self(crate::crypto::random_bytes())
    }
}

/// Identifies one chain by its EIP-155 id and the hash of its genesis document. Signed messages
/// include it, so that they are not valid on another chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, BorshSerialize, BorshDeserialize)]
pub struct ChainRef {
    /// EIP-155 chain id.
    pub id: ChainId,
    /// Hash of the genesis document ([`crate::genesis::GenesisDocument::hash`]).
    pub genesis_hash: Hash,
}

/// Label of a node, such as `node7`. The key is the node's identity; the label is for people.
///
/// One to 32 characters of `a-z 0-9 -`, beginning with a letter.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, BorshSerialize, BorshDeserialize)]
pub struct NodeId(String);

impl NodeId {
    /// Length limit of a label, which must also serve as a host name and a container name.
    pub const MAX_LEN: usize = 32;

    /// Returns the label that the registry gives to its `number`th node.
    pub fn numbered(number: u64) -> Self {
        Self(format!("node{number}"))
    }

    /// Returns the number in a label of the form `node<number>`.
    pub fn number(&self) -> Option<u64> {
        let digits = self.0.strip_prefix("node")?;
        let is_canonical = !digits.starts_with('0') && digits.bytes().all(|b| b.is_ascii_digit());
        if !is_canonical {
            return None;
        }
        digits.parse().ok()
    }

    /// Returns the label as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the hash from which a trace ID is taken for this node's joining, up to its first
    /// vote. The registry and the node each compute it, so that their spans end up in one trace.
    pub fn join_trace(&self, genesis: &Hash) -> Hash {
        Hash::sha256(format!("axolotl join {genesis} {self}").as_bytes())
    }
}

impl FromStr for NodeId {
    type Err = ParseIdError;

    fn from_str(text: &str) -> Result<Self, ParseIdError> {
        let has_valid_length = (1..=Self::MAX_LEN).contains(&text.len());
        let starts_with_letter = text.starts_with(|c: char| c.is_ascii_lowercase());
        let is_allowed = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-';

        if has_valid_length && starts_with_letter && text.bytes().all(is_allowed) {
            Ok(Self(text.to_owned()))
        } else {
            Err(ParseIdError::Label {
                text: text.to_owned(),
            })
        }
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

impl fmt::Debug for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Serialize for NodeId {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.serialize_str(&self.0)
    }
}

impl<'de> Deserialize<'de> for NodeId {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        <String as serde::Deserialize>::deserialize(d)?
            .parse()
            .map_err(de::Error::custom)
    }
}

impl utoipa::PartialSchema for NodeId {
    fn schema() -> utoipa::openapi::RefOr<utoipa::openapi::schema::Schema> {
        utoipa::openapi::ObjectBuilder::new()
            .schema_type(utoipa::openapi::schema::Type::String)
            .pattern(Some("^[a-z][a-z0-9-]{0,31}$"))
            .into()
    }
}

impl utoipa::ToSchema for NodeId {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_ids_must_be_host_names_and_only_canonical_ones_have_a_number() {
        assert_eq!("node12".parse::<NodeId>().unwrap().number(), Some(12));
        assert_eq!("alice".parse::<NodeId>().unwrap().number(), None);
        assert_eq!("node012".parse::<NodeId>().unwrap().number(), None);
        for bad in [
            "",
            "Node1",
            "1node",
            "a_b",
            "a.b",
            &"a".repeat(33),
            "node1\n",
        ] {
            assert!(bad.parse::<NodeId>().is_err(), "{bad:?} was accepted");
        }
    }

    #[test]
    fn decoding_refuses_heights_epochs_and_rounds_above_their_limits() {
        fn read<T>(number: impl Serialize + BorshSerialize) -> [Result<T, String>; 2]
        where
            T: de::DeserializeOwned + BorshDeserialize,
        {
            let json = serde_json::to_string(&number).unwrap();
            let bytes = borsh::to_vec(&number).unwrap();
            [
                serde_json::from_str(&json).map_err(|error| error.to_string()),
                borsh::from_slice(&bytes).map_err(|error| error.to_string()),
            ]
        }
        assert_eq!(
            read::<Height>(MAX_HEIGHT),
            [Ok(Height(MAX_HEIGHT)), Ok(Height(MAX_HEIGHT))]
        );
        assert_eq!(
            read::<Round>(MAX_ROUND),
            [Ok(Round(MAX_ROUND)), Ok(Round(MAX_ROUND))]
        );
        let id = ChainId(u64::MAX);
        assert_eq!(read::<ChainId>(u64::MAX), [Ok(id), Ok(id)], "a mere name");
        let refused = |found: [Result<(), String>; 2], what: &str| {
            for found in found {
                let why = found.unwrap_err();
                assert!(why.contains(what) && why.contains("is above"), "{why}");
            }
        };
        for number in [MAX_HEIGHT + 1, u64::MAX] {
            refused(read::<Height>(number).map(|r| r.map(drop)), "height");
            refused(read::<Epoch>(number).map(|r| r.map(drop)), "epoch");
        }
        for number in [MAX_ROUND + 1, u32::MAX] {
            refused(read::<Round>(number).map(|r| r.map(drop)), "round");
        }
    }

    #[test]
    fn a_hash_round_trips_through_text_and_wrong_lengths_are_refused() {
        let hash = Hash::sha256(b"axolotl");
        assert_eq!(hash.to_string().parse(), Ok(hash));
        assert!("0x12".parse::<Hash>().is_err());
        assert!("0x".parse::<VolumeId>().is_err());
    }
}
