//! A whole trie from its leaves in ascending order, of which only a few are in memory at a time.

use std::mem;

use alloy_primitives::B256;
use alloy_trie::Nibbles;

use super::{Changed, Hasher, Nothing, Part, Subtrie, Update};
use crate::state::trie::{Leaf, Value, common_nibbles, prefix_of};

/// Leaves are collected while they agree in so many nibbles. Keys are hashes: of a hundred million, some 1,500 do.
const GROUP_NIBBLES: usize = 4;
/// Why building does not fail.
const ALL_GIVEN: &str = "nothing is read where all leaves are given";

/// Builds the trie of leaves that come in ascending order.
pub(in crate::state) struct Ascending<V> {
    /// The last leaves, which agree in their first [`GROUP_NIBBLES`] nibbles.
    group: Vec<Leaf<V>>,
    /// The finished parts before them that are not joined yet, by prefix; the prefixes grow longer.
    done: Vec<(Nibbles, Subtrie<V>)>,
}

impl<V> Default for Ascending<V> {
    fn default() -> Self {
        Self {
            group: Vec::new(),
            done: Vec::new(),
        }
    }
}

impl<V: Value> Ascending<V> {
    /// Adds a leaf above all others, and hands the branches that are complete to `changed`.
    pub(in crate::state) fn push(&mut self, leaf: Leaf<V>, changed: &mut Changed<'_>) {
        if let Some((last, _)) = self.group.last() {
            let common = common_nibbles(last, &leaf.0);
            if common < GROUP_NIBBLES {
                self.close(common + 1, changed);
            }
        }
        self.group.push(leaf);
    }

    /// Returns the root, and hands the last branches to `changed`.
    pub(in crate::state) fn root(mut self, changed: &mut Changed<'_>) -> B256 {
        if self.done.is_empty() {
            // Most storage tries are small.
            let mut update = Update::new(&Nothing, changed);
            let built = update.build(Nibbles::new(), &self.group);
            let built = built.expect(ALL_GIVEN);
            return built.root(&mut update.hasher);
        }
        self.close(0, changed);
        let (_, whole) = self.done.pop().expect("all parts were joined to one");
        whole.root(&mut Hasher::default())
    }

    /// Completes the parts under all prefixes of the last leaf with at least so many nibbles.
    fn close(&mut self, shortest: usize, changed: &mut Changed<'_>) {
        let group = mem::take(&mut self.group);
        let Some((last, _)) = group.last() else {
            return;
        };
        let mut update = Update::new(&Nothing, changed);
        let prefix = prefix_of(last, GROUP_NIBBLES);
        let built = update.build(prefix, &group).expect(ALL_GIVEN);
        self.done.push((prefix, built));
        for length in (shortest..GROUP_NIBBLES).rev() {
            let first = self.done.partition_point(|(part, _)| part.len() <= length);
            let mut parts: [Option<Part<'_, V>>; 16] = [const { None }; 16];
            for (prefix, part) in self.done.drain(first..) {
                // All of them lie directly under the prefix of that length.
                let nibble = prefix.get(length).expect("it is longer than that");
                parts[usize::from(nibble)] = Some(Part::Changed(part));
            }
            let prefix = prefix_of(last, length);
            let joined = update.join(prefix, &mut parts, false).expect(ALL_GIVEN);
            self.done.push((prefix, joined));
        }
    }
}
