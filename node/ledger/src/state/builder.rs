//! Builds a whole state from its accounts and slots in key order, in batches that fit into memory.

use std::mem;

use alloy_primitives::{B256, Bytes, U256};

use super::{Account, BranchKey, StateDiff, trie::StreamingTrie};

/// Computes the root of a storage trie from slots in ascending order of their keys, and keeps none
/// of them.
#[derive(Default)]
pub struct StorageRootBuilder(StreamingTrie<U256>);

impl StorageRootBuilder {
    /// Adds a slot. The value must not be zero.
    pub fn push(&mut self, key: B256, value: U256) {
        self.0.push((key, value), &mut |_, _| {});
    }

    /// Returns the root.
    pub fn finish(self) -> B256 {
        self.0.root(&mut |_, _| {})
    }
}

/// Computes a state root from accounts with their storage roots, in ascending order of their keys,
/// and keeps none of them.
#[derive(Default)]
pub struct StateRootBuilder(StreamingTrie<Account>);

impl StateRootBuilder {
    /// Adds an account.
    pub fn push(&mut self, key: B256, account: Account) {
        self.0.push((key, account), &mut |_, _| {});
    }

    /// Returns the root.
    pub fn finish(self) -> B256 {
        self.0.root(&mut |_, _| {})
    }
}

/// Builds a state, such as that of a genesis with millions of accounts, of which only a part is in
/// memory at a time.
///
/// Accounts come in ascending order of their keys, each followed by its slots in ascending order of
/// theirs. [`update_root`](super::update_root) gives the same state and the same root where
/// everything is in memory.
#[derive(Default)]
pub struct StateBuilder {
    account_trie: StreamingTrie<Account>,
    /// The last account, whose slots may still come.
    current_account: Option<(B256, Account, StreamingTrie<U256>)>,
    diff: StateDiff,
}

impl StateBuilder {
    /// Adds an account. Its storage root follows from the slots that are added next.
    pub fn account(&mut self, key: B256, account: Account) {
        self.finish_account();
        self.current_account = Some((key, account, StreamingTrie::default()));
    }

    /// Adds a slot of the last account. The value must not be zero.
    pub fn slot(&mut self, slot: B256, value: U256) {
        let Self {
            current_account,
            diff,
            ..
        } = self;
        let Some((key, _, storage)) = current_account else {
            return;
        };
        let account = Some(*key);
        storage.push((slot, value), &mut |prefix, branch| {
            diff.branches.insert(
                BranchKey {
                    storage_trie_account: account,
                    prefix,
                },
                branch,
            );
        });
        diff.storage.entry(*key).or_default().insert(slot, value);
    }

    /// Adds code.
    pub fn code(&mut self, hash: B256, code: Bytes) {
        self.diff.code.insert(hash, code);
    }

    /// Returns what was completed since the last call, to be written to a store.
    pub fn take(&mut self) -> StateDiff {
        mem::take(&mut self.diff)
    }

    /// Returns the state root, and what was completed since the last call of [`Self::take`].
    pub fn finish(mut self) -> (B256, StateDiff) {
        self.finish_account();
        let Self {
            account_trie: accounts,
            mut diff,
            ..
        } = self;
        let account = None;
        let root = accounts.root(&mut |prefix, branch| {
            diff.branches.insert(
                BranchKey {
                    storage_trie_account: account,
                    prefix,
                },
                branch,
            );
        });
        (root, diff)
    }

    /// Completes the current account: computes its storage root, and adds it to the account trie.
    fn finish_account(&mut self) {
        let Some((key, mut account, storage)) = self.current_account.take() else {
            return;
        };
        let Self {
            account_trie: accounts,
            diff,
            ..
        } = self;
        account.storage_root = storage.root(&mut |prefix, branch| {
            let account = Some(key);
            diff.branches.insert(
                BranchKey {
                    storage_trie_account: account,
                    prefix,
                },
                branch,
            );
        });

        accounts.push((key, account), &mut |prefix, branch| {
            let account = None;
            diff.branches.insert(
                BranchKey {
                    storage_trie_account: account,
                    prefix,
                },
                branch,
            );
        });
        diff.accounts.insert(key, Some(account));
    }
}
