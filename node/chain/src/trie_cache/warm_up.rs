//! Reads the upper part of a large state at startup. The first blocks would otherwise wait for the
//! disk, one trie node at a time.
//!
//! Branches go into the trie cache level by level, since every change needs those at the top. The
//! accounts are read once in order and not kept. That loads them into the operating system's page
//! cache, and finds the storage tries.

#[cfg(test)]
mod tests;

use std::{collections::VecDeque, ops::RangeInclusive};

use alloy_primitives::B256;
use alloy_trie::{EMPTY_ROOT_HASH, Nibbles};
use axolotl_ledger::{
    FlatState, StateError,
    state::{BUCKET_LEAVES, BranchKey, FIRST_KEY, LAST_KEY},
};

use super::{CachedCheckpointState, TYPICAL_ENTRY_BYTES};
use crate::{Chain, StorageError, priority::at_low_priority};

/// A state with fewer accounts and slots is not warmed up: the first few blocks read all of it.
const MIN_LEAVES: u64 = 1 << 16;
/// Limit on the branches that are read: all those of a million accounts. Further branches would
/// cost an idle node memory, and each would speed up fewer changes.
const MAX_BRANCHES: usize = 1 << 15;
/// The accounts are read only if there are at most this many, about 100 MB of the store. The cost
/// of a start must not keep growing with the state.
const MAX_ACCOUNTS: u64 = 1 << 21;
const BRANCHES_PER_STEP: usize = 1_024;

/// Warms the caches of a chain, in steps.
#[derive(Debug)]
pub struct CacheWarmUp {
    chain: Chain,
    /// `None` if the state is too small to need a warm-up.
    walk: Option<WarmUpWalk>,
}

impl CacheWarmUp {
    /// Prepares the warm-up of a chain, which must have its state.
    pub fn new(chain: Chain) -> Self {
        let is_large = chain.shared.layered_state.base().leaves() >= MIN_LEAVES;

        // Fill only half of the cache with branches, to leave room for the trie leaves that block
        // execution will read.
        let branches_that_fit = chain.shared.options.trie_cache_bytes / 2 / TYPICAL_ENTRY_BYTES;
        let walk = is_large.then(|| WarmUpWalk::new(branches_that_fit.min(MAX_BRANCHES)));
        Self { chain, walk }
    }

    /// Reads for a few milliseconds at low priority, and returns whether to call this again.
    ///
    /// # Errors
    /// When the store fails.
    pub fn step(&mut self) -> Result<bool, StorageError> {
        let Some(walk) = &mut self.walk else {
            return Ok(false);
        };

        // Get the checkpoint again for each step: a newer one may have been written, and only reads
        // through the newest checkpoint fill the cache.
        let view = self.chain.shared.layered_state.cached_base();
        Ok(at_low_priority(|| walk.step(&view))??)
    }
}

/// A breadth-first walk over the tries, and a scan of the accounts.
#[derive(Debug)]
struct WarmUpWalk {
    branch_queue: VecDeque<BranchKey>,
    /// How many more branches may be added to the queue.
    remaining_branch_quota: usize,
    /// The first bytes of the account keys that are still to be read. Each takes one step.
    unread_account_prefixes: RangeInclusive<u8>,
}

impl WarmUpWalk {
    fn new(max_branches: usize) -> Self {
        let mut walk = Self {
            branch_queue: VecDeque::new(),
            remaining_branch_quota: max_branches,
            unread_account_prefixes: 0..=u8::MAX,
        };
        walk.enqueue(root_key(None));
        walk
    }

    /// Queues a branch for reading, unless the limit on branches is reached.
    fn enqueue(&mut self, key: BranchKey) {
        if self.remaining_branch_quota > 0 {
            self.remaining_branch_quota -= 1;
            self.branch_queue.push_back(key);
        }
    }

    /// Reads some queued branches, or else the next range of accounts. Returns whether there was
    /// anything to read.
    fn step(&mut self, view: &CachedCheckpointState) -> Result<bool, StateError> {
        if !self.branch_queue.is_empty() {
            self.read_branches(view)?;
            return Ok(true);
        }

        let account_count = view
            .branch(&root_key(None))?
            .map_or(0, |root| root.leaf_count());
        let Some(first_byte) = self.unread_account_prefixes.next() else {
            return Ok(false);
        };
        if account_count > MAX_ACCOUNTS {
            return Ok(false);
        }

        let mut first_key = FIRST_KEY;
        let mut last_key = LAST_KEY;
        first_key[0] = first_byte;
        last_key[0] = first_byte;
        view.checkpoint_state
            .accounts_from(first_key, last_key, &mut |key, account| {
                if account.storage_root != EMPTY_ROOT_HASH {
                    self.enqueue(root_key(Some(key)));
                }
            })?;
        Ok(true)
    }

    /// Reads queued branches into the cache, and queues those of their children that are branches.
    fn read_branches(&mut self, view: &CachedCheckpointState) -> Result<(), StateError> {
        for _ in 0..BRANCHES_PER_STEP {
            let Some(key) = self.branch_queue.pop_front() else {
                break;
            };

            // A small trie has no branch at its root, and a checkpoint may have removed a branch
            // since it was queued.
            let Some(branch) = view.branch(&key)? else {
                continue;
            };

            for (nibble, child) in branch.children() {
                if child.leaf_count > BUCKET_LEAVES {
                    let mut child_key = key;
                    child_key.prefix.push(nibble);
                    self.enqueue(child_key);
                }
            }
        }
        Ok(())
    }
}

/// Returns the key of the root of an account's storage trie, or of the account trie for `None`.
fn root_key(account: Option<B256>) -> BranchKey {
    let prefix = Nibbles::new();
    BranchKey {
        storage_trie_account: account,
        prefix,
    }
}
