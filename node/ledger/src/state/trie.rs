//! Merkle Patricia tries whose upper nodes are stored beside the leaves.
//!
//! The leaves of a trie, accounts or slots, lie in the flat state. Beside them stands a [`Branch`] for each
//! prefix under which there are more than [`BUCKET_LEAVES`] keys: the sixteen nodes one nibble further
//! down, as they appear in the branch node above them, and how many leaves each has. Which branches there are
//! follows from the leaves alone, so that every validator stores the same.
//!
//! A change of a leaf reads the branches on its path and the leaves of one bucket, and nothing else: its
//! cost grows with the logarithm of the trie. A bucket is read as one range of neighbouring keys.
//!
//! - [`update`] gives the root after some changes, and the branches that they change.
//! - [`proof`] gives the nodes from the root to a key (`eth_getProof`).

mod branch;
mod hasher;
mod proof;
mod update;

use std::sync::Arc;

use alloy_primitives::{B256, U256};
use alloy_rlp::Encodable;
use alloy_trie::Nibbles;

use super::{Account, StateError};

pub use self::branch::{Branch, BranchKey, Child};
pub(crate) use self::update::{branch_node, built_node};
pub(super) use self::{
    proof::prove,
    update::{Ascending, KEYS_PER_CORE, Updated, update},
};

/// Under a prefix with at most so many leaves no branch is stored; a change there reads them all. Reading and
/// hashing sixteen takes some 10 µs. With more, updates take longer; with fewer, more branches
/// are stored: at sixteen they take 4 to 40 bytes for each leaf.
pub const BUCKET_LEAVES: u64 = 16;

/// Nibbles in a key.
const KEY_NIBBLES: usize = 64;

/// A key and the value under it.
pub(crate) type Leaf<V> = (B256, V);

/// A key and its value after a change; `None` when it is removed.
pub(super) type LeafChange<V> = (B256, Option<V>);

/// A value in a trie.
pub(crate) trait Value: Clone + Send + Sync {
    /// Appends the RLP of the value.
    fn encode_value(&self, out: &mut Vec<u8>);
}

impl Value for Account {
    fn encode_value(&self, out: &mut Vec<u8>) {
        self.encode_trie_value(out);
    }
}

impl Value for U256 {
    fn encode_value(&self, out: &mut Vec<u8>) {
        Encodable::encode(self, out);
    }
}

/// One trie as it is stored.
pub(super) trait Stored<V>: Sync {
    /// The branch under a prefix, if there are more than [`BUCKET_LEAVES`] keys.
    fn branch(&self, prefix: &Nibbles) -> Result<Option<Arc<Branch>>, StateError>;

    /// The leaves from the first to the second key, inclusive, ascending.
    fn leaves(&self, first: B256, last: B256) -> Result<Vec<Leaf<V>>, StateError>;
}

/// Reads the branch that must be there, since its parent counts more than [`BUCKET_LEAVES`] leaves.
fn read_branch<V>(trie: &dyn Stored<V>, prefix: &Nibbles) -> Result<Arc<Branch>, StateError> {
    trie.branch(prefix)?.ok_or_else(|| {
        StateError(format!(
            "the branch at {prefix:?} is missing; the state is damaged"
        ))
    })
}

/// Reads all leaves under a prefix.
fn read_bucket<V>(trie: &dyn Stored<V>, prefix: &Nibbles) -> Result<Vec<Leaf<V>>, StateError> {
    let (first, last) = range_of(prefix);
    trie.leaves(first, last)
}

fn nibble(key: &B256, index: usize) -> u8 {
    let byte = key[index / 2];
    if index.is_multiple_of(2) {
        byte >> 4
    } else {
        byte & 0xf
    }
}

/// Nibbles in which two keys agree from the first on.
fn common_nibbles(a: &B256, b: &B256) -> usize {
    match (0..32).find(|&i| a[i] != b[i]) {
        None => KEY_NIBBLES,
        Some(i) => 2 * i + usize::from((a[i] ^ b[i]) & 0xf0 == 0),
    }
}

/// The first and the last key with a prefix.
pub(crate) fn range_of(prefix: &Nibbles) -> (B256, B256) {
    let (mut first, mut last) = (B256::ZERO, B256::repeat_byte(0xff));
    prefix.pack_to(&mut first.0);
    prefix.pack_to(&mut last.0);
    if !prefix.len().is_multiple_of(2) {
        last[prefix.len() / 2] |= 0x0f;
    }
    (first, last)
}

/// The first `length` nibbles of a key.
fn prefix_of(key: &B256, length: usize) -> Nibbles {
    Nibbles::unpack(key).slice(..length)
}

fn child_prefix(prefix: &Nibbles, nibble: u8) -> Nibbles {
    let mut below = *prefix;
    below.push(nibble);
    below
}
