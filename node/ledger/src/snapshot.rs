//! Copying the state at a block from nodes that are not trusted.
//!
//! A joiner knows a state root from a certified header. It asks for *parts* of the state, each the part of one trie
//! below a prefix: the root's first. The answer is all leaves there, or, where they are too many, the branch node from
//! which the tries below can be asked for. Either way it hashes to what the node above says, so a wrong answer is found at
//! once and costs the peer that gave it, and any peer with the same state can give any part.
//!
//! [`read_part`] answers on the side of the server; [`Download`] is the joiner: pure, and small enough to be stored
//! between two parts, so that it resumes after a crash. The hashing is in [`PartCheck`], which runs on any thread.
//!
//! What is copied is the flat state and the branches of the tries ([`crate::state::Branch`]); of these only the upper ones
//! are put together at the end ([`Download::finish`]), because a branch node does not say how many leaves it has.

mod download;
mod serve;
mod verify;

use alloy_primitives::{B256, U256};
use alloy_trie::Nibbles;
use borsh::{BorshDeserialize, BorshSerialize};

pub use download::{Download, Progress};
pub use serve::read_part;
pub use verify::{PartCheck, PartError, VerifiedPart};

/// Bounds of one part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartLimits {
    /// A prefix with more leaves is answered by its branch node.
    pub leaves: u64,
    /// Bytes of storage that are sent along with accounts; the rest is asked for by itself.
    pub storage_bytes: usize,
    /// Codes are sent until a part has so many bytes, and one at least; the rest is asked for again.
    pub code_bytes: usize,
}

impl PartLimits {
    /// Most leaves of a part. An account takes 33 to 150 bytes, so that a part has at most 2.5 MB, and half a megabyte as a
    /// rule: some tens of milliseconds of a validator's disk, and few enough round trips for 10 million accounts.
    pub const MAX_LEAVES: u64 = 16 << 10;
    /// Most bytes of storage sent along with accounts.
    pub const MAX_STORAGE_BYTES: usize = 1 << 20;
    /// Bytes after which no further code is sent: as many codes as one request may name, where deployed ones have at most
    /// 24 KiB (EIP-170). Those of a genesis may be larger.
    pub const MAX_CODE_BYTES: usize = MAX_CODES * (24 << 10);
}

impl Default for PartLimits {
    fn default() -> Self {
        Self {
            leaves: Self::MAX_LEAVES,
            storage_bytes: Self::MAX_STORAGE_BYTES,
            code_bytes: Self::MAX_CODE_BYTES,
        }
    }
}

/// Most codes in one request: 1.5 MB at 24 KiB each (EIP-170).
pub const MAX_CODES: usize = 64;

/// A request of a joiner.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, BorshSerialize, BorshDeserialize)]
pub enum PartRequest {
    /// The accounts whose keys begin with these nibbles.
    Accounts(Prefix),
    /// The slots of an account whose keys begin with these nibbles.
    Slots {
        /// Key of the account.
        account: Key,
        /// First nibbles of the slots' keys.
        prefix: Prefix,
    },
    /// The codes with these hashes, at most [`MAX_CODES`].
    Code(Vec<Key>),
}

/// The answer.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub enum Part {
    /// All accounts below the prefix, ascending by key.
    Accounts(Vec<AccountPart>),
    /// All slots below the prefix, ascending by key.
    Slots(Vec<SlotPart>),
    /// There are too many: the first branch node at or below the prefix.
    Branch {
        /// Its place.
        path: Prefix,
        /// The nodes below it by nibble, ascending: hashes, or nodes shorter than a hash.
        children: Vec<(u8, Vec<u8>)>,
    },
    /// The first of the codes that were asked for, one at least, in the order of their hashes in the request.
    Code(Vec<Vec<u8>>),
}

/// A key, or a hash.
pub type Key = [u8; 32];

/// A slot: its key, and its value without leading zeros.
pub type SlotPart = (Key, Vec<u8>);

/// An account.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct AccountPart {
    /// Its key.
    pub key: Key,
    /// Its encoding ([`crate::Account::encode`]).
    pub account: Vec<u8>,
    /// All of its slots; `None` where they have to be asked for.
    pub slots: Option<Vec<SlotPart>>,
}

/// The first nibbles of a key, one in each byte.
#[derive(
    Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, BorshSerialize, BorshDeserialize,
)]
pub struct Prefix(Vec<u8>);

impl Prefix {
    fn of(nibbles: &Nibbles) -> Self {
        Self(nibbles.to_vec())
    }

    /// The nibbles, if they are some, and fewer than a key has.
    fn nibbles(&self) -> Option<Nibbles> {
        let good = self.0.len() < 64 && self.0.iter().all(|nibble| *nibble < 16);
        good.then(|| Nibbles::from_nibbles(&self.0))
    }
}

fn slot_part(key: B256, value: U256) -> SlotPart {
    (key.0, value.to_be_bytes_trimmed_vec())
}
