//! Reads the upper part of a large state ahead of the first blocks, which would otherwise wait for it one node at a time.
//!
//! Branches go into the cache, level by level, since every change needs those at the top. The accounts
//! are read once in order and not kept: that puts them into the system's page cache, and finds the storage tries.

#[cfg(test)]
mod tests;

use std::{collections::VecDeque, ops::RangeInclusive};

use alloy_primitives::B256;
use alloy_trie::{EMPTY_ROOT_HASH, Nibbles};
use axolotl_ledger::{
    FlatState, StateError,
    state::{BUCKET_LEAVES, BranchKey, FIRST_KEY, LAST_KEY},
};

use super::{CachedBase, TYPICAL_BYTES};
use crate::{Chain, StorageError, priority::at_low_priority};

/// The first few blocks read all of a state with fewer accounts and slots.
const MIN_LEAVES: u64 = 1 << 16;
/// Most branches that are read: all those of a million accounts. More would cost an idle node memory, and spare each change less.
const MAX_BRANCHES: usize = 1 << 15;
/// Most accounts that are read, about 100 MB of the store. A start must not cost more as the state grows.
const MAX_ACCOUNTS: u64 = 1 << 21;
/// Branches that one step reads.
const STEP_BRANCHES: usize = 1_024;

/// Warms the caches of a chain, in steps.
#[derive(Debug)]
pub struct WarmUp {
    chain: Chain,
    walk: Option<Walk>,
}

impl WarmUp {
    /// Starts at the root of a chain that has its state.
    pub fn new(chain: Chain) -> Self {
        let is_large = chain.inner.layers.base().leaves() >= MIN_LEAVES;
        // The other half is for the buckets that blocks use.
        let fitting = chain.inner.options.trie_cache_bytes / 2 / TYPICAL_BYTES;
        let walk = is_large.then(|| Walk::new(fitting.min(MAX_BRANCHES)));
        Self { chain, walk }
    }

    /// Reads for some milliseconds at low priority, and returns whether more is left.
    ///
    /// # Errors
    /// When the store fails.
    pub fn step(&mut self) -> Result<bool, StorageError> {
        let Some(walk) = &mut self.walk else {
            return Ok(false);
        };
        // Only the view of the newest checkpoint fills the cache.
        let view = self.chain.inner.layers.cached_base();
        Ok(at_low_priority(|| walk.step(&view))??)
    }
}

/// What is left to read.
#[derive(Debug)]
struct Walk {
    branches: VecDeque<BranchKey>,
    /// Branches that may still be added to the queue.
    room: usize,
    /// First bytes of the keys of the accounts.
    accounts: RangeInclusive<u8>,
}

impl Walk {
    fn new(most_branches: usize) -> Self {
        let mut walk = Self {
            branches: VecDeque::new(),
            room: most_branches,
            accounts: 0..=u8::MAX,
        };
        walk.add(root_of(None));
        walk
    }

    fn add(&mut self, key: BranchKey) {
        if let Some(room) = self.room.checked_sub(1) {
            self.room = room;
            self.branches.push_back(key);
        }
    }

    /// Returns whether there was something to read.
    fn step(&mut self, view: &CachedBase) -> Result<bool, StateError> {
        if !self.branches.is_empty() {
            self.read_branches(view)?;
            return Ok(true);
        }
        let accounts = view.branch(&root_of(None))?.map_or(0, |root| root.leaves());
        let Some(byte) = self.accounts.next().filter(|_| accounts <= MAX_ACCOUNTS) else {
            return Ok(false);
        };
        let (mut first, mut last) = (FIRST_KEY, LAST_KEY);
        (first[0], last[0]) = (byte, byte);
        view.base.accounts_from(first, last, &mut |key, account| {
            if account.storage_root != EMPTY_ROOT_HASH {
                self.add(root_of(Some(key)));
            }
        })?;
        Ok(true)
    }

    fn read_branches(&mut self, view: &CachedBase) -> Result<(), StateError> {
        for _ in 0..STEP_BRANCHES {
            let Some(key) = self.branches.pop_front() else {
                break;
            };
            // A small trie has none, and a checkpoint may have removed one.
            let Some(branch) = view.branch(&key)? else {
                continue;
            };
            for (nibble, child) in branch.children() {
                if child.leaves > BUCKET_LEAVES {
                    let mut below = key;
                    below.prefix.push(nibble);
                    self.add(below);
                }
            }
        }
        Ok(())
    }
}

fn root_of(account: Option<B256>) -> BranchKey {
    let prefix = Nibbles::new();
    BranchKey { account, prefix }
}
