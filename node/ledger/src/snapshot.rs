//! State sync: copies the state at a block from untrusted peers.
//!
//! A joining node knows a state root from a certified header. It requests the state in *parts*,
//! starting at the root. A part is the subtrie of one trie below a key prefix. The answer holds all
//! leaves of the subtrie or, if they are too many, its top branch node, whose children are
//! requested next. Either way the answer must hash to the reference in its parent node. So a wrong
//! answer is detected at once and blamed on the peer that gave it, and any peer with the same state
//! can serve any part.
//!
//! [`read_part`] is the server side, and [`Download`] is the client side. A download is pure, and
//! small enough to be stored between two parts, so that it resumes after a crash. The hashing is in
//! [`StatePartCheck`], which runs on any thread.
//!
//! The copy consists of the flat state and the branches of the tries ([`crate::state::Branch`]).
//! Only the upper branches are assembled at the end ([`Download::finish`]), because a branch node
//! does not say how many leaves it has.

mod download;
mod serve;
mod verify;

use alloy_primitives::{B256, U256};
use alloy_trie::Nibbles;
use borsh::{BorshDeserialize, BorshSerialize};

pub use download::{Download, Progress};
pub use serve::read_part;
pub use verify::{StatePartCheck, StatePartError, VerifiedStatePart};

/// Bounds of one part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StatePartLimits {
    /// A prefix with more leaves is answered by its branch node.
    pub max_leaves: u64,
    /// The bytes of storage that are sent along with accounts. Further storage is requested
    /// separately.
    pub max_storage_bytes: usize,
    /// The limit on the bytes of code in a part. At least one code is sent, and those that do not
    /// fit are requested again.
    pub max_code_bytes: usize,
}

impl StatePartLimits {
    /// The maximum number of leaves in a part. An account takes 33 to 150 bytes, so a part has at
    /// most 2.5 MB, and typically half a megabyte. That costs a validator some tens of milliseconds
    /// of disk time, and needs few enough round trips for 10 million accounts.
    pub const MAX_LEAVES: u64 = 16 << 10;
    /// The maximum bytes of storage sent along with accounts.
    pub const MAX_STORAGE_BYTES: usize = 1 << 20;
    /// The maximum bytes of code in a part. It fits a full request of deployed codes, which have at
    /// most 24 KiB each (EIP-170). Code from a genesis may be larger.
    pub const MAX_CODE_BYTES: usize = MAX_CODES * (24 << 10);
}

impl Default for StatePartLimits {
    fn default() -> Self {
        Self {
            max_leaves: Self::MAX_LEAVES,
            max_storage_bytes: Self::MAX_STORAGE_BYTES,
            max_code_bytes: Self::MAX_CODE_BYTES,
        }
    }
}

/// The maximum number of codes in one request: 1.5 MB at 24 KiB each (EIP-170).
pub const MAX_CODES: usize = 64;

/// A joining node's request for a part of the state.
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

/// The answer to a [`PartRequest`].
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub enum Part {
    /// All accounts below the prefix, ascending by key.
    Accounts(Vec<AccountPart>),
    /// All slots below the prefix, ascending by key.
    Slots(Vec<SlotPart>),
    /// The first branch node at or below the prefix, sent if there are too many leaves.
    Branch {
        /// The path from the root of the trie to the branch node.
        path: Prefix,
        /// The nodes below it by nibble, ascending: hashes, or nodes shorter than a hash.
        children: Vec<(u8, Vec<u8>)>,
    },
    /// The first one or more of the requested codes, in the order of the request.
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
    pub hashed_address: Key,
    /// Its encoding ([`crate::Account::encode`]).
    pub encoded_account: Vec<u8>,
    /// All of its slots, or `None` if they must be requested separately.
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

    /// Returns the nibbles, or `None` if a byte is not a nibble or the prefix is not shorter than a
    /// key.
    fn nibbles(&self) -> Option<Nibbles> {
        let is_valid = self.0.len() < 64 && self.0.iter().all(|nibble| *nibble < 16);
        is_valid.then(|| Nibbles::from_nibbles(&self.0))
    }
}

fn slot_part(key: B256, value: U256) -> SlotPart {
    (key.0, value.to_be_bytes_trimmed_vec())
}
