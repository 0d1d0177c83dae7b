//! A state in memory.

use std::{collections::BTreeMap, sync::Arc};

use alloy_primitives::{B256, Bytes, U256};

use super::{Account, BranchKey, FlatState, StateDiff, StateError, TrieBranch};

/// A state that is held in memory whole: for tests, and for small states.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemoryState {
    accounts: BTreeMap<B256, Account>,
    storage: BTreeMap<B256, BTreeMap<B256, U256>>,
    code: BTreeMap<B256, Bytes>,
    branches: BTreeMap<BranchKey, Arc<TrieBranch>>,
}

impl MemoryState {
    /// Creates the state that results from applying `diff` to the empty state.
    pub fn from_diff(diff: &StateDiff) -> Self {
        let mut state = Self::default();
        state.apply(diff);
        state
    }

    /// Applies a difference.
    pub fn apply(&mut self, diff: &StateDiff) {
        for (key, account) in &diff.accounts {
            match account {
                Some(account) => self.accounts.insert(*key, *account),
                None => self.accounts.remove(key),
            };
        }

        for (account, slots) in &diff.storage {
            let storage = self.storage.entry(*account).or_default();
            for (slot, value) in slots {
                if value.is_zero() {
                    storage.remove(slot);
                } else {
                    storage.insert(*slot, *value);
                }
            }
            if storage.is_empty() {
                self.storage.remove(account);
            }
        }

        for (hash, code) in &diff.code {
            self.code.insert(*hash, code.clone());
        }

        for (key, branch) in &diff.branches {
            match branch {
                Some(branch) => self.branches.insert(*key, Arc::clone(branch)),
                None => self.branches.remove(key),
            };
        }
    }
}

impl FlatState for MemoryState {
    fn account(&self, key: &B256) -> Result<Option<Account>, StateError> {
        Ok(self.accounts.get(key).copied())
    }

    fn storage(&self, account: &B256, slot: &B256) -> Result<U256, StateError> {
        let slots = self.storage.get(account);
        Ok(slots.and_then(|s| s.get(slot)).copied().unwrap_or_default())
    }

    fn code(&self, hash: &B256) -> Result<Option<Bytes>, StateError> {
        Ok(self.code.get(hash).cloned())
    }

    fn accounts_from(
        &self,
        lo: B256,
        hi: B256,
        f: &mut dyn FnMut(B256, &Account),
    ) -> Result<(), StateError> {
        for (key, account) in self.accounts.range(lo..=hi) {
            f(*key, account);
        }
        Ok(())
    }

    fn storage_from(
        &self,
        account: &B256,
        lo: B256,
        hi: B256,
        f: &mut dyn FnMut(B256, U256),
    ) -> Result<(), StateError> {
        if let Some(slots) = self.storage.get(account) {
            for (slot, value) in slots.range(lo..=hi) {
                f(*slot, *value);
            }
        }
        Ok(())
    }

    fn branch(&self, key: &BranchKey) -> Result<Option<Arc<TrieBranch>>, StateError> {
        Ok(self.branches.get(key).cloned())
    }
}
