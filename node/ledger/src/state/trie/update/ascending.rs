//! Builds a whole trie from its leaves in ascending order, with only a few in memory at a time.

use std::mem;

use alloy_primitives::B256;
use alloy_trie::Nibbles;

use super::{BranchSink, EmptyTrie, RebuiltChild, Subtrie, TrieNodeHasher, TrieUpdater};
use crate::state::trie::{Leaf, Value, common_nibbles, prefix_of};

/// Leaves are buffered as long as they share this many nibbles. Keys are hashes, so a hundred
/// million leaves form groups of about 1,500.
const GROUP_NIBBLES: usize = 4;
/// The message for `expect`: building reads no store, so it cannot fail.
const BUILD_CANNOT_FAIL: &str = "nothing is read where all leaves are given";

/// Builds the trie of leaves that come in ascending order.
pub(in crate::state) struct StreamingTrie<V> {
    /// The last leaves, which agree in their first [`GROUP_NIBBLES`] nibbles.
    current_leaf_group: Vec<Leaf<V>>,
    /// The finished subtries before the current group that are not joined yet, ordered by the
    /// length of their prefixes.
    unjoined_subtries: Vec<(Nibbles, Subtrie<V>)>,
}

impl<V> Default for StreamingTrie<V> {
    fn default() -> Self {
        Self {
            current_leaf_group: Vec::new(),
            unjoined_subtries: Vec::new(),
        }
    }
}

impl<V: Value> StreamingTrie<V> {
    /// Adds a leaf whose key is greater than all earlier ones, and passes completed branches to
    /// `changed`.
    pub(in crate::state) fn push(&mut self, leaf: Leaf<V>, changed: &mut BranchSink<'_>) {
        if let Some((last, _)) = self.current_leaf_group.last() {
            let common = common_nibbles(last, &leaf.0);
            if common < GROUP_NIBBLES {
                self.complete_subtries(common + 1, changed);
            }
        }
        self.current_leaf_group.push(leaf);
    }

    /// Returns the root, and hands the last branches to `changed`.
    pub(in crate::state) fn root(mut self, changed: &mut BranchSink<'_>) -> B256 {
        if self.unjoined_subtries.is_empty() {
            // Most storage tries are small.
            let mut update = TrieUpdater::new(&EmptyTrie, changed);
            let built = update.build(Nibbles::new(), &self.current_leaf_group);
            let built = built.expect(BUILD_CANNOT_FAIL);
            return built.root(&mut update.hasher);
        }

        self.complete_subtries(0, changed);
        let (_, whole) = self
            .unjoined_subtries
            .pop()
            .expect("all parts were joined to one");
        whole.root(&mut TrieNodeHasher::default())
    }

    /// Completes the subtries under all prefixes of the last leaf that have at least `min_nibbles`
    /// nibbles.
    fn complete_subtries(&mut self, min_nibbles: usize, changed: &mut BranchSink<'_>) {
        let group = mem::take(&mut self.current_leaf_group);
        let Some((last, _)) = group.last() else {
            return;
        };
        let mut update = TrieUpdater::new(&EmptyTrie, changed);
        let prefix = prefix_of(last, GROUP_NIBBLES);
        let built = update.build(prefix, &group).expect(BUILD_CANNOT_FAIL);
        self.unjoined_subtries.push((prefix, built));

        for length in (min_nibbles..GROUP_NIBBLES).rev() {
            let first = self
                .unjoined_subtries
                .partition_point(|(part, _)| part.len() <= length);
            let mut parts: [Option<RebuiltChild<'_, V>>; 16] = [const { None }; 16];
            for (prefix, part) in self.unjoined_subtries.drain(first..) {
                // Each drained subtrie is a direct child of the prefix with `length` nibbles.
                let nibble = prefix.get(length).expect("it is longer than that");
                parts[usize::from(nibble)] = Some(RebuiltChild::Changed(part));
            }

            let prefix = prefix_of(last, length);
            let joined = update
                .join(prefix, &mut parts, false)
                .expect(BUILD_CANNOT_FAIL);
            self.unjoined_subtries.push((prefix, joined));
        }
    }
}
