//! Merkle Patricia tries whose upper nodes are stored beside the leaves.
//!
//! The leaves of a trie, which are accounts or slots, are kept in the flat state. In addition, a
//! [`TrieBranch`] is stored for each prefix that has more than [`BUCKET_LEAVES`] keys. It holds the up
//! to sixteen nodes one nibble further down, as they appear in their parent branch node, and the
//! number of leaves under each. The leaves under a prefix without a stored branch form a *bucket*.
//! The leaves alone determine which branches exist, so every validator stores the same ones.
//!
//! A change of a leaf reads the branches on its path and the leaves of one bucket, and nothing
//! else: its cost grows with the logarithm of the trie. A bucket is read as one range of
//! neighbouring keys.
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

pub use self::branch::{BranchChild, BranchKey, TrieBranch};
pub(crate) use self::update::{branch_node, built_node};
pub(super) use self::{
    proof::prove,
    update::{KEYS_PER_CORE, StreamingTrie, TrieUpdate, update},
};

/// The maximum number of leaves in a bucket. No branch is stored for a bucket, so a change in it
/// reads all its leaves. Reading and hashing sixteen takes about 10 µs. Larger buckets make updates
/// slower, and smaller ones need more stored branches: at sixteen, branches take 4 to 40 bytes per
/// leaf.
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
pub(super) trait StoredTrie<V>: Sync {
    /// Returns the branch at a prefix, which exists if the prefix has more than [`BUCKET_LEAVES`]
    /// keys.
    fn branch(&self, prefix: &Nibbles) -> Result<Option<Arc<TrieBranch>>, StateError>;

    /// Returns the leaves with keys in `first..=last`, in ascending order.
    fn leaves(&self, first: B256, last: B256) -> Result<Vec<Leaf<V>>, StateError>;
}

/// Reads the branch that must be there, since its parent counts more than [`BUCKET_LEAVES`] leaves.
fn read_branch<V>(
    trie: &dyn StoredTrie<V>,
    prefix: &Nibbles,
) -> Result<Arc<TrieBranch>, StateError> {
    trie.branch(prefix)?.ok_or_else(|| {
        StateError(format!(
            "the branch at {prefix:?} is missing; the state is damaged"
        ))
    })
}

/// Reads all leaves under a prefix.
fn read_bucket<V>(trie: &dyn StoredTrie<V>, prefix: &Nibbles) -> Result<Vec<Leaf<V>>, StateError> {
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

/// Returns the length of the common prefix of two keys, in nibbles.
fn common_nibbles(a: &B256, b: &B256) -> usize {
    match (0..32).find(|&i| a[i] != b[i]) {
        None => KEY_NIBBLES,
        Some(i) => 2 * i + usize::from((a[i] ^ b[i]) & 0xf0 == 0),
    }
}

/// Returns the first and the last key with a prefix.
pub(crate) fn range_of(prefix: &Nibbles) -> (B256, B256) {
    let mut first = B256::ZERO;
    let mut last = B256::repeat_byte(0xff);
    prefix.pack_to(&mut first.0);
    prefix.pack_to(&mut last.0);

    // Packing an odd number of nibbles zeroes the low half of the last byte.
    if !prefix.len().is_multiple_of(2) {
        last[prefix.len() / 2] |= 0x0f;
    }
    (first, last)
}

/// Returns the first `length` nibbles of a key.
fn prefix_of(key: &B256, length: usize) -> Nibbles {
    Nibbles::unpack(key).slice(..length)
}

fn child_prefix(prefix: &Nibbles, nibble: u8) -> Nibbles {
    let mut below = *prefix;
    below.push(nibble);
    below
}
