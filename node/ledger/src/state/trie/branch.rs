//! Stored branches of a trie: its upper nodes.

use alloy_primitives::B256;
use alloy_trie::{Nibbles, TrieMask, nodes::RlpNode};

use super::{common_nibbles, prefix_of, range_of};
use crate::state::StateError;

/// Position of a [`TrieBranch`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BranchKey {
    /// The account whose storage trie it belongs to; `None` in the trie of accounts.
    pub storage_trie_account: Option<B256>,
    /// The prefix of the keys below.
    pub prefix: Nibbles,
}

impl BranchKey {
    /// Returns the position whose prefix is the first `nibbles` nibbles of `key`.
    pub fn above(account: Option<B256>, key: &B256, nibbles: usize) -> Self {
        let prefix = prefix_of(key, nibbles);
        Self {
            storage_trie_account: account,
            prefix,
        }
    }

    /// Returns the position under which lie exactly the keys from `first` to `last`, if there is
    /// one.
    pub fn of_range(account: Option<B256>, first: B256, last: B256) -> Option<Self> {
        let key = Self::above(account, &first, common_nibbles(&first, &last));
        (range_of(&key.prefix) == (first, last)).then_some(key)
    }

    /// Returns the first and the last key under this position.
    pub fn range(&self) -> (B256, B256) {
        range_of(&self.prefix)
    }

    /// Encodes the key under which a store keeps the branch: the account's key if there is one, the
    /// number of nibbles in the prefix, and the prefix with two nibbles per byte.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(65);
        if let Some(account) = self.storage_trie_account {
            out.extend_from_slice(account.as_slice());
        }
        // A prefix is shorter than a key, which has 64 nibbles.
        out.push(self.prefix.len() as u8);
        out.extend_from_slice(&self.prefix.pack());
        out
    }
}

/// A child node of a branch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BranchChild {
    /// The number of leaves below.
    pub leaf_count: u64,
    /// The node as it appears in the branch node above: its hash, or itself if it is shorter than
    /// that.
    pub node: RlpNode,
}

/// The nodes one nibble below a prefix. If there is only one, the Merkle Patricia trie has no
/// branch node at this position, but an extension node that passes through it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TrieBranch {
    child_mask: TrieMask,
    children: Box<[BranchChild]>,
}

impl TrieBranch {
    pub(crate) fn new(children: impl IntoIterator<Item = (u8, BranchChild)>) -> Self {
        let mut mask = TrieMask::default();
        let children = children.into_iter().map(|(nibble, child)| {
            mask.set_bit(nibble);
            child
        });
        let children = children.collect();
        Self {
            child_mask: mask,
            children,
        }
    }

    /// Returns the number of leaves below.
    pub fn leaf_count(&self) -> u64 {
        self.children.iter().map(|child| child.leaf_count).sum()
    }

    /// Returns the children with their nibbles, in ascending order.
    pub fn children(&self) -> impl ExactSizeIterator<Item = (u8, &BranchChild)> {
        self.child_mask.iter().zip(&self.children)
    }

    /// Returns the child at this nibble.
    pub fn child(&self, nibble: u8) -> Option<&BranchChild> {
        // Only existing children are stored, so the index is the number of lower bits in the mask.
        let lower_bits = self.child_mask.get() & ((1 << nibble) - 1);
        self.children
            .get(lower_bits.count_ones() as usize)
            .filter(|_| self.child_mask.is_bit_set(nibble))
    }

    /// Returns the size in memory, in bytes.
    pub fn size(&self) -> usize {
        size_of::<Self>() + self.children.len() * size_of::<BranchChild>()
    }

    /// Encodes the branch for a store. After the mask of the nibbles, each child has its number of
    /// leaves (LEB128), the length of its node (one byte), and the node. A hash is written as 32
    /// bytes, without its RLP prefix.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(2 + self.children.len() * 36);
        out.extend_from_slice(&self.child_mask.get().to_be_bytes());
        for child in &self.children {
            let mut leaves = child.leaf_count;
            while leaves > 0x7f {
                out.push(leaves as u8 | 0x80);
                leaves >>= 7;
            }
            out.push(leaves as u8);

            let hash = child.node.as_hash();
            let node = hash.as_ref().map_or(&child.node[..], |hash| &hash[..]);
            out.push(node.len() as u8);
            out.extend_from_slice(node);
        }
        out
    }

    /// Decodes the output of [`TrieBranch::encode`].
    ///
    /// # Errors
    /// When the bytes are anything else.
    pub fn decode(bytes: &[u8]) -> Result<Self, StateError> {
        Self::read(bytes).ok_or_else(|| StateError("a stored branch of a trie is damaged".into()))
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        let (mask, mut rest) = bytes.split_first_chunk::<2>()?;
        let mask = TrieMask::new(u16::from_be_bytes(*mask));
        let mut children = Vec::with_capacity(mask.len());
        for _ in 0..mask.len() {
            // The number of leaves, in LEB128.
            let mut leaves = 0u64;
            let mut shift = 0;
            loop {
                let (byte, after) = rest.split_first()?;
                rest = after;
                leaves |= u64::from(byte & 0x7f).checked_shl(shift)?;
                shift += 7;
                if byte & 0x80 == 0 {
                    break;
                }
            }

            let (length, after) = rest.split_first()?;
            let (node, after) = after.split_at_checked(usize::from(*length))?;
            rest = after;
            let node = match node.len() {
                32 => RlpNode::word_rlp(&B256::from_slice(node)),
                1..32 => RlpNode::from_raw(node)?,
                _ => return None,
            };
            children.push(BranchChild {
                leaf_count: leaves,
                node,
            });
        }

        (rest.is_empty() && !children.is_empty()).then(|| Self {
            child_mask: mask,
            children: children.into(),
        })
    }
}
