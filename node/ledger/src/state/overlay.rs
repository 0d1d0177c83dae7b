//! A state with a difference on top.

use std::{collections::BTreeMap, sync::Arc};

use alloy_primitives::{B256, Bytes, U256};

use super::{Account, BranchKey, FlatState, StateDiff, StateError, TrieBranch};

/// A view of `base` as if `diff` were applied to it.
#[derive(Clone, Copy)]
pub struct StateOverlay<'a> {
    base: &'a dyn FlatState,
    diff: &'a StateDiff,
}

impl<'a> StateOverlay<'a> {
    /// Lays a difference over a state.
    pub fn new(base: &'a dyn FlatState, diff: &'a StateDiff) -> Self {
        Self { base, diff }
    }
}

/// Merges `changes` over the base entries that `scan` yields, and passes the result to `emit` in
/// ascending key order. A change hides the base entry with the same key. `new_value` returns the
/// value that a change sets, or `None` if the change is a removal.
fn merge<V: Copy, T: Copy>(
    changes: &BTreeMap<B256, T>,
    (lo, hi): (B256, B256),
    new_value: impl Fn(T) -> Option<V>,
    scan: impl FnOnce(&mut dyn FnMut(B256, V)) -> Result<(), StateError>,
    emit: &mut dyn FnMut(B256, V),
) -> Result<(), StateError> {
    if lo > hi {
        return Ok(());
    }

    let mut pending_changes = changes.range(lo..=hi).peekable();
    scan(&mut |key, base_value| {
        while let Some((changed, value)) = pending_changes.next_if(|(changed, _)| **changed < key) {
            if let Some(value) = new_value(*value) {
                emit(*changed, value);
            }
        }
        match pending_changes.next_if(|(changed, _)| **changed == key) {
            Some((_, value)) => {
                if let Some(value) = new_value(*value) {
                    emit(key, value);
                }
            }
            None => emit(key, base_value),
        }
    })?;

    for (changed, value) in pending_changes {
        if let Some(value) = new_value(*value) {
            emit(*changed, value);
        }
    }
    Ok(())
}

impl FlatState for StateOverlay<'_> {
    fn account(&self, key: &B256) -> Result<Option<Account>, StateError> {
        match self.diff.accounts.get(key) {
            Some(account) => Ok(*account),
            None => self.base.account(key),
        }
    }

    fn storage(&self, account: &B256, slot: &B256) -> Result<U256, StateError> {
        let changed = self.diff.storage.get(account).and_then(|s| s.get(slot));
        match changed {
            Some(value) => Ok(*value),
            None => self.base.storage(account, slot),
        }
    }

    fn code(&self, hash: &B256) -> Result<Option<Bytes>, StateError> {
        match self.diff.code.get(hash) {
            Some(code) => Ok(Some(code.clone())),
            None => self.base.code(hash),
        }
    }

    fn accounts_from(
        &self,
        lo: B256,
        hi: B256,
        f: &mut dyn FnMut(B256, &Account),
    ) -> Result<(), StateError> {
        merge(
            &self.diff.accounts,
            (lo, hi),
            |account| account,
            |visit| {
                self.base
                    .accounts_from(lo, hi, &mut |key, account| visit(key, *account))
            },
            &mut |key, account| f(key, &account),
        )
    }

    fn storage_from(
        &self,
        account: &B256,
        lo: B256,
        hi: B256,
        f: &mut dyn FnMut(B256, U256),
    ) -> Result<(), StateError> {
        match self.diff.storage.get(account) {
            None => self.base.storage_from(account, lo, hi, f),
            Some(changes) => merge(
                changes,
                (lo, hi),
                |value: U256| (!value.is_zero()).then_some(value),
                |visit| self.base.storage_from(account, lo, hi, visit),
                f,
            ),
        }
    }

    fn branch(&self, key: &BranchKey) -> Result<Option<Arc<TrieBranch>>, StateError> {
        match self.diff.branches.get(key) {
            Some(branch) => Ok(branch.clone()),
            None => self.base.branch(key),
        }
    }
}
