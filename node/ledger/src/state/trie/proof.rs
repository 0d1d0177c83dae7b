//! Proofs that a key has a value, or none.

use alloy_primitives::{B256, Bytes};
use alloy_trie::Nibbles;

use super::{
    BUCKET_LEAVES, Leaf, StoredTrie, Value, child_prefix, common_nibbles,
    hasher::TrieNodeHasher,
    nibble, prefix_of, read_branch, read_bucket,
    update::{Subtrie, read_subtrie},
};
use crate::state::StateError;

/// The length of a hash. A shorter node is embedded in its parent, so a proof does not list it
/// separately, unless it is the root.
const HASH_BYTES: usize = 32;

/// Returns the encoded nodes on the way from the root to a key, the root first, as `eth_getProof`
/// wants them. The last one holds the value, or shows that there is none. An empty trie has no
/// nodes.
///
/// # Errors
/// When the trie cannot be read.
pub(in crate::state) fn prove<V: Value>(
    trie: &dyn StoredTrie<V>,
    key: &B256,
) -> Result<Vec<Bytes>, StateError> {
    let mut proof = ProofBuilder::default();
    let path = Nibbles::unpack(key);
    let Some(mut branch) = trie.branch(&Nibbles::new())? else {
        proof.push_bucket(&read_bucket(trie, &Nibbles::new())?, 0, key);
        return Ok(proof.nodes);
    };

    // The number of nibbles that the nodes of the proof cover so far.
    let mut depth = 0;
    // The position of `branch`.
    let mut prefix = Nibbles::new();
    loop {
        if branch.children().len() > 1 {
            if prefix.len() > depth {
                proof.push_extension(trie, &prefix, branch.leaf_count(), depth)?;
            }
            let nodes = branch
                .children()
                .map(|(nibble, child)| (nibble, &child.node));
            proof.hasher.branch(nodes);
            proof.push_last_encoded();
            depth = prefix.len() + 1;
        }

        let nibble = nibble(key, prefix.len());
        let Some(child) = branch.child(nibble) else {
            if branch.children().len() == 1 {
                // The extension node that passes through here leads away from the key.
                proof.push_extension(trie, &prefix, branch.leaf_count(), depth)?;
            }
            return Ok(proof.nodes);
        };

        prefix = child_prefix(&prefix, nibble);
        debug_assert!(path.starts_with(&prefix));
        if child.leaf_count <= BUCKET_LEAVES {
            proof.push_bucket(&read_bucket(trie, &prefix)?, depth, key);
            return Ok(proof.nodes);
        }
        branch = read_branch(trie, &prefix)?;
    }
}

#[derive(Default)]
struct ProofBuilder {
    nodes: Vec<Bytes>,
    hasher: TrieNodeHasher,
}

impl ProofBuilder {
    /// Adds the node that was encoded last.
    fn push_last_encoded(&mut self) {
        let node = self.hasher.last_encoding();
        if node.len() >= HASH_BYTES || self.nodes.is_empty() {
            self.nodes.push(Bytes::copy_from_slice(node));
        }
    }

    /// Adds the extension node that begins after `depth` nibbles and leads to the first branch node
    /// at or below `prefix`.
    fn push_extension<V: Value>(
        &mut self,
        trie: &dyn StoredTrie<V>,
        prefix: &Nibbles,
        leaves: u64,
        depth: usize,
    ) -> Result<(), StateError> {
        let below: Subtrie<V> = read_subtrie(trie, *prefix, leaves, &mut self.hasher)?;
        below.node(depth, &mut self.hasher);
        self.push_last_encoded();
        Ok(())
    }

    /// Adds the nodes within a bucket, whose path begins after `depth` nibbles.
    fn push_bucket<V: Value>(&mut self, leaves: &[Leaf<V>], depth: usize, key: &B256) {
        let (first, last) = match leaves {
            [] => return,
            [leaf] => {
                self.hasher.leaf(leaf, depth);
                return self.push_last_encoded();
            }
            [first, .., last] => (first, last),
        };

        let branch_depth = common_nibbles(&first.0, &last.0);
        let branch = self.hasher.branch_of_leaves(leaves, branch_depth);
        if branch_depth > depth {
            let path = prefix_of(&first.0, branch_depth).slice(depth..);
            self.hasher.extension(&path, &branch);
            self.push_last_encoded();
            if common_nibbles(&first.0, key) < branch_depth {
                return;
            }

            // Encode the branch node again, because the extension node replaced it in the hasher.
            self.hasher.branch_of_leaves(leaves, branch_depth);
        }
        self.push_last_encoded();

        let is_on_key_path =
            |leaf: &&Leaf<V>| nibble(&leaf.0, branch_depth) == nibble(key, branch_depth);
        let below: Vec<Leaf<V>> = leaves.iter().filter(is_on_key_path).cloned().collect();
        self.push_bucket(&below, branch_depth + 1, key);
    }
}
