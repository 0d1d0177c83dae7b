//! The root of a trie after changes, and the branches that they change.

mod ascending;

use std::sync::Arc;

use alloy_primitives::{B256, keccak256};
use alloy_trie::{EMPTY_ROOT_HASH, Nibbles, nodes::RlpNode};
use axolotl_cores::Cores;

use super::{
    BUCKET_LEAVES, BranchChild, Leaf, LeafChange, StoredTrie, TrieBranch, Value, child_prefix,
    common_nibbles, hasher::TrieNodeHasher, nibble, prefix_of, read_branch, read_bucket,
};
use crate::state::StateError;

pub(in crate::state) use self::ascending::StreamingTrie;

/// A callback that receives each changed branch, or `None` for a branch to remove.
pub(crate) type BranchSink<'a> = dyn FnMut(Nibbles, Option<Arc<TrieBranch>>) + 'a;

/// The number of changed keys that justifies another core. Processing them takes several times as
/// long as starting a thread.
pub(in crate::state) const KEYS_PER_CORE: usize = 64;

/// A trie after changes.
pub(in crate::state) struct TrieUpdate {
    pub(in crate::state) root: B256,
    /// The branches that changed; `None` for one that is to be removed.
    pub(in crate::state) changed_branches: Vec<(Nibbles, Option<Arc<TrieBranch>>)>,
    /// The previous values of the changed branches that were stored before.
    pub(in crate::state) previous_branch_values: Vec<(Nibbles, Arc<TrieBranch>)>,
}

/// Applies changes, ascending by key, to a trie.
///
/// # Errors
/// When the trie cannot be read, or a branch that must be there is not.
pub(in crate::state) fn update<V: Value>(
    trie: &dyn StoredTrie<V>,
    changes: &[LeafChange<V>],
    cores: Cores,
) -> Result<TrieUpdate, StateError> {
    let mut branches = Vec::new();
    let mut changed = |prefix, branch| branches.push((prefix, branch));
    let mut update = TrieUpdater::new(trie, &mut changed);

    let root = Nibbles::new();
    let after = match trie.branch(&root)? {
        Some(branch) if changes.is_empty() => {
            read_subtrie(trie, root, branch.leaf_count(), &mut update.hasher)?
        }
        Some(branch) => update.update_branch(root, branch, changes, cores)?,
        None => update.update_bucket(root, read_bucket(trie, &root)?, changes)?,
    };

    Ok(TrieUpdate {
        root: after.root(&mut update.hasher),
        previous_branch_values: update.previous_branch_values,
        changed_branches: branches,
    })
}

/// Builds the subtrie over all leaves under a prefix, which must ascend, and passes its branches to
/// `changed`. Returns the subtrie's reference in its parent branch node, or `None` if there are no
/// leaves.
pub(crate) fn built_node<V: Value>(
    prefix: &Nibbles,
    leaves: &[Leaf<V>],
    changed: &mut BranchSink<'_>,
) -> Option<RlpNode> {
    let mut update = TrieUpdater::new(&EmptyTrie, changed);
    let built = update.build(*prefix, leaves);
    let built = built.expect("nothing is read where all leaves are given");
    built.node(prefix.len(), &mut update.hasher)
}

/// Returns the branch node at `path` over at least two nodes, as it appears in the branch node
/// above when its own path begins after `depth` nibbles.
pub(crate) fn branch_node(path: &Nibbles, nodes: &[(u8, RlpNode)], depth: usize) -> RlpNode {
    let mut hasher = TrieNodeHasher::default();
    let node = hasher.branch(nodes.iter().map(|(nibble, node)| (*nibble, node)));
    if path.len() == depth {
        return node;
    }
    hasher.extension(&path.slice(depth..), &node)
}

/// An empty stored trie.
struct EmptyTrie;

impl<V> StoredTrie<V> for EmptyTrie {
    fn branch(&self, _: &Nibbles) -> Result<Option<Arc<TrieBranch>>, StateError> {
        Ok(None)
    }

    fn leaves(&self, _: B256, _: B256) -> Result<Vec<Leaf<V>>, StateError> {
        Ok(Vec::new())
    }
}

/// The part of a trie under one prefix, as far as the nodes above depend on it.
pub(super) enum Subtrie<V> {
    /// No key has the prefix.
    Empty,
    /// One key has the prefix.
    Leaf(Leaf<V>),
    /// Several keys have the prefix and diverge after `path`: a branch node.
    Branch {
        path: Nibbles,
        node: RlpNode,
        leaves: u64,
    },
}

impl<V: Value> Subtrie<V> {
    /// Builds the subtrie over all leaves under a prefix, which must ascend.
    pub(super) fn of_bucket(leaves: &[Leaf<V>], hasher: &mut TrieNodeHasher) -> Self {
        match leaves {
            [] => Self::Empty,
            [leaf] => Self::Leaf(leaf.clone()),
            [first, .., last] => {
                let branch_depth = common_nibbles(&first.0, &last.0);
                Self::Branch {
                    path: prefix_of(&first.0, branch_depth),
                    node: hasher.branch_of_leaves(leaves, branch_depth),
                    leaves: leaves.len() as u64,
                }
            }
        }
    }

    fn leaves(&self) -> u64 {
        match self {
            Self::Empty => 0,
            Self::Leaf(_) => 1,
            Self::Branch { leaves, .. } => *leaves,
        }
    }

    /// Returns the reference to this part in its parent node, when its own path begins after
    /// `depth` nibbles.
    pub(super) fn node(&self, depth: usize, hasher: &mut TrieNodeHasher) -> Option<RlpNode> {
        match self {
            Self::Empty => None,
            Self::Leaf(leaf) => Some(hasher.leaf(leaf, depth)),
            Self::Branch { path, node, .. } if path.len() == depth => Some(node.clone()),
            Self::Branch { path, node, .. } => Some(hasher.extension(&path.slice(depth..), node)),
        }
    }

    fn root(&self, hasher: &mut TrieNodeHasher) -> B256 {
        match self.node(0, hasher) {
            None => EMPTY_ROOT_HASH,
            Some(node) => node.as_hash().unwrap_or_else(|| keccak256(&node)),
        }
    }
}

/// A child of a branch that is being rebuilt.
enum RebuiltChild<'a, V> {
    /// The unchanged node.
    Kept(&'a BranchChild),
    Changed(Subtrie<V>),
}

impl<V: Value> RebuiltChild<'_, V> {
    fn leaves(&self) -> u64 {
        match self {
            Self::Kept(child) => child.leaf_count,
            Self::Changed(subtrie) => subtrie.leaves(),
        }
    }
}

/// Applies changes to a stored trie, and reports the branches that change.
struct TrieUpdater<'a, 'b, V> {
    trie: &'a dyn StoredTrie<V>,
    changed_branch_sink: &'a mut BranchSink<'b>,
    previous_branch_values: Vec<(Nibbles, Arc<TrieBranch>)>,
    hasher: TrieNodeHasher,
}

impl<'a, 'b, V: Value> TrieUpdater<'a, 'b, V> {
    fn new(trie: &'a dyn StoredTrie<V>, changed: &'a mut BranchSink<'b>) -> Self {
        Self {
            trie,
            changed_branch_sink: changed,
            previous_branch_values: Vec::new(),
            hasher: TrieNodeHasher::default(),
        }
    }

    /// Applies changes, of which there is at least one, to the keys under a stored branch.
    fn update_branch(
        &mut self,
        prefix: Nibbles,
        branch: Arc<TrieBranch>,
        changes: &[LeafChange<V>],
        cores: Cores,
    ) -> Result<Subtrie<V>, StateError> {
        let depth = prefix.len();
        let mut parts: [Option<RebuiltChild<'_, V>>; 16] = [const { None }; 16];
        for (nibble, child) in branch.children() {
            parts[usize::from(nibble)] = Some(RebuiltChild::Kept(child));
        }

        // Group the changes by the child that they fall under.
        let child_index = |group: &[LeafChange<V>]| usize::from(nibble(&group[0].0, depth));
        let groups = changes.chunk_by(|a, b| nibble(&a.0, depth) == nibble(&b.0, depth));
        let cores = cores.for_work(changes.len(), KEYS_PER_CORE);
        if cores == Cores::ONE {
            for group in groups {
                parts[child_index(group)] = Some(RebuiltChild::Changed(
                    self.update_child(prefix, &branch, group)?,
                ));
            }
        } else {
            // Each group collects its changed branches separately. They are passed on in key order.
            let trie = self.trie;
            let groups: Vec<_> = groups.collect();
            let results = cores.map(&groups, |group| {
                let mut branches = Vec::new();
                let mut changed = |prefix, branch| branches.push((prefix, branch));
                let mut update = TrieUpdater::new(trie, &mut changed);
                let after = update.update_child(prefix, &branch, group);
                (after, update.previous_branch_values, branches)
            });
            for (group, (after, replaced, branches)) in groups.iter().zip(results) {
                parts[child_index(group)] = Some(RebuiltChild::Changed(after?));
                self.previous_branch_values.extend(replaced);
                for (prefix, branch) in branches {
                    (self.changed_branch_sink)(prefix, branch);
                }
            }
        }

        let joined = self.join(prefix, &mut parts, true);
        self.previous_branch_values.push((prefix, branch));
        joined
    }

    /// Applies changes that all lie under one child of a stored branch.
    fn update_child(
        &mut self,
        prefix: Nibbles,
        branch: &TrieBranch,
        changes: &[LeafChange<V>],
    ) -> Result<Subtrie<V>, StateError> {
        let nibble = nibble(&changes[0].0, prefix.len());
        let below = child_prefix(&prefix, nibble);
        match branch.child(nibble) {
            None => self.update_bucket(below, Vec::new(), changes),
            Some(child) if child.leaf_count <= BUCKET_LEAVES => {
                self.update_bucket(below, read_bucket(self.trie, &below)?, changes)
            }
            Some(_) => {
                self.update_branch(below, read_branch(self.trie, &below)?, changes, Cores::ONE)
            }
        }
    }

    /// Applies changes to all leaves under a prefix where no branch is stored.
    fn update_bucket(
        &mut self,
        prefix: Nibbles,
        leaves: Vec<Leaf<V>>,
        changes: &[LeafChange<V>],
    ) -> Result<Subtrie<V>, StateError> {
        self.build(prefix, &merge(leaves, changes))
    }

    /// Builds the part of a trie over all leaves under a prefix where no branch was stored.
    fn build(&mut self, prefix: Nibbles, leaves: &[Leaf<V>]) -> Result<Subtrie<V>, StateError> {
        if leaves.len() as u64 <= BUCKET_LEAVES {
            return Ok(Subtrie::of_bucket(leaves, &mut self.hasher));
        }
        let depth = prefix.len();
        let mut parts: [Option<RebuiltChild<'_, V>>; 16] = [const { None }; 16];
        for group in leaves.chunk_by(|a, b| nibble(&a.0, depth) == nibble(&b.0, depth)) {
            let nibble = nibble(&group[0].0, depth);
            let built = self.build(child_prefix(&prefix, nibble), group)?;
            parts[usize::from(nibble)] = Some(RebuiltChild::Changed(built));
        }
        self.join(prefix, &mut parts, false)
    }

    /// Joins the children under a prefix into one subtrie, and reports the branch to store or
    /// remove there. `has_stored_branch` says whether the prefix had a stored branch before.
    fn join(
        &mut self,
        prefix: Nibbles,
        parts: &mut [Option<RebuiltChild<'_, V>>; 16],
        has_stored_branch: bool,
    ) -> Result<Subtrie<V>, StateError> {
        let leaves: u64 = parts.iter().flatten().map(RebuiltChild::leaves).sum();
        let mut children = Vec::with_capacity(parts.len());
        for (nibble, part) in (0..).zip(&*parts) {
            let child = match part {
                None => None,
                Some(RebuiltChild::Kept(child)) => Some((*child).clone()),
                Some(RebuiltChild::Changed(subtrie)) => {
                    let node = subtrie.node(prefix.len() + 1, &mut self.hasher);
                    let leaves = subtrie.leaves();
                    node.map(|node| BranchChild {
                        leaf_count: leaves,
                        node,
                    })
                }
            };
            children.extend(child.map(|child| (nibble, child)));
        }

        let joined = if children.len() > 1 {
            let nodes = children
                .iter()
                .map(|(nibble, child)| (*nibble, &child.node));
            Subtrie::Branch {
                path: prefix,
                node: self.hasher.branch(nodes),
                leaves,
            }
        } else {
            // With fewer than two children there is no branch node. The only child, if any, moves
            // up.
            let part_of = |(nibble, _): &(u8, BranchChild)| {
                Some((*nibble, parts[usize::from(*nibble)].take()?))
            };
            match children.first().and_then(part_of) {
                None => Subtrie::Empty,
                Some((_, RebuiltChild::Changed(subtrie))) => subtrie,
                Some((nibble, RebuiltChild::Kept(child))) => {
                    let below = child_prefix(&prefix, nibble);
                    read_subtrie(self.trie, below, child.leaf_count, &mut self.hasher)?
                }
            }
        };

        if leaves > BUCKET_LEAVES {
            (self.changed_branch_sink)(prefix, Some(Arc::new(TrieBranch::new(children))));
        } else if has_stored_branch {
            (self.changed_branch_sink)(prefix, None);
        }
        Ok(joined)
    }
}

/// Reads the stored subtrie under a prefix, which is known to have `leaves` leaves.
pub(super) fn read_subtrie<V: Value>(
    trie: &dyn StoredTrie<V>,
    prefix: Nibbles,
    leaves: u64,
    hasher: &mut TrieNodeHasher,
) -> Result<Subtrie<V>, StateError> {
    if leaves <= BUCKET_LEAVES {
        return Ok(Subtrie::of_bucket(&read_bucket(trie, &prefix)?, hasher));
    }

    let branch = read_branch(trie, &prefix)?;
    let mut children = branch.children();
    if children.len() > 1 {
        let nodes = children.map(|(nibble, child)| (nibble, &child.node));
        return Ok(Subtrie::Branch {
            path: prefix,
            node: hasher.branch(nodes),
            leaves,
        });
    }
    match children.next() {
        None => Ok(Subtrie::Empty),
        Some((nibble, _)) => read_subtrie(trie, child_prefix(&prefix, nibble), leaves, hasher),
    }
}

/// Merges changes into leaves; both ascend.
fn merge<V: Value>(before: Vec<Leaf<V>>, changes: &[LeafChange<V>]) -> Vec<Leaf<V>> {
    let mut after = Vec::with_capacity(before.len() + changes.len());
    let mut changes = changes.iter().peekable();
    let put = |after: &mut Vec<Leaf<V>>, (key, value): &LeafChange<V>| {
        after.extend(value.clone().map(|value| (*key, value)));
    };

    for leaf in before {
        while let Some(change) = changes.next_if(|(key, _)| *key < leaf.0) {
            put(&mut after, change);
        }
        match changes.next_if(|(key, _)| *key == leaf.0) {
            Some(change) => put(&mut after, change),
            None => after.push(leaf),
        }
    }
    changes.for_each(|change| put(&mut after, change));
    after
}
