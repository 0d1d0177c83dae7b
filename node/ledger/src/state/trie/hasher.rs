//! RLP and hashes of the nodes of a trie.

use alloy_trie::{
    Nibbles, TrieMask,
    nodes::{BranchNodeRef, ExtensionNodeRef, LeafNodeRef, RlpNode},
};

use super::{Leaf, Value, common_nibbles, nibble, prefix_of};

/// Encodes nodes in buffers that are allocated once.
#[derive(Debug, Default)]
pub(super) struct TrieNodeHasher {
    rlp_buffer: Vec<u8>,
    value_buffer: Vec<u8>,
    node_stack: Vec<RlpNode>,
}

impl TrieNodeHasher {
    /// Returns the encoding of the node that was built last.
    pub(super) fn last_encoding(&self) -> &[u8] {
        &self.rlp_buffer
    }

    /// Builds the leaf node whose path begins after `depth` nibbles of its key.
    pub(super) fn leaf<V: Value>(&mut self, (key, value): &Leaf<V>, depth: usize) -> RlpNode {
        self.value_buffer.clear();
        value.encode_value(&mut self.value_buffer);
        self.rlp_buffer.clear();
        LeafNodeRef::new(&Nibbles::unpack(key).slice(depth..), &self.value_buffer)
            .rlp(&mut self.rlp_buffer)
    }

    /// Builds the extension node with this path to a branch node.
    pub(super) fn extension(&mut self, path: &Nibbles, branch: &RlpNode) -> RlpNode {
        self.rlp_buffer.clear();
        ExtensionNodeRef::new(path, branch).rlp(&mut self.rlp_buffer)
    }

    /// Builds the branch node over at least two nodes, which must ascend by nibble.
    pub(super) fn branch<'n>(&mut self, nodes: impl Iterator<Item = (u8, &'n RlpNode)>) -> RlpNode {
        let base = self.node_stack.len();
        let mut mask = TrieMask::default();
        for (nibble, node) in nodes {
            mask.set_bit(nibble);
            self.node_stack.push(node.clone());
        }
        self.branch_of_stack(base, mask)
    }

    /// Pops the nodes on the stack from `base` on, and returns the branch node over them.
    fn branch_of_stack(&mut self, base: usize, mask: TrieMask) -> RlpNode {
        self.rlp_buffer.clear();
        let node = BranchNodeRef::new(&self.node_stack[base..], mask).rlp(&mut self.rlp_buffer);
        self.node_stack.truncate(base);
        node
    }

    /// Builds the branch node over leaves that share their first `depth` nibbles and diverge after
    /// them.
    pub(super) fn branch_of_leaves<V: Value>(
        &mut self,
        leaves: &[Leaf<V>],
        depth: usize,
    ) -> RlpNode {
        let base = self.node_stack.len();
        let mut mask = TrieMask::default();
        for group in leaves.chunk_by(|a, b| nibble(&a.0, depth) == nibble(&b.0, depth)) {
            mask.set_bit(nibble(&group[0].0, depth));
            let node = self.subtrie(group, depth + 1);
            self.node_stack.push(node);
        }
        self.branch_of_stack(base, mask)
    }

    /// Returns the parent's reference to the subtrie over leaves that share their first `depth`
    /// nibbles.
    fn subtrie<V: Value>(&mut self, leaves: &[Leaf<V>], depth: usize) -> RlpNode {
        let first = &leaves[0];
        let last = &leaves[leaves.len() - 1];
        if leaves.len() == 1 {
            return self.leaf(first, depth);
        }

        let branch_depth = common_nibbles(&first.0, &last.0);
        let branch = self.branch_of_leaves(leaves, branch_depth);
        if branch_depth == depth {
            return branch;
        }
        self.extension(&prefix_of(&first.0, branch_depth).slice(depth..), &branch)
    }
}
