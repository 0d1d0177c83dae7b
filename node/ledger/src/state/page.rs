//! Pagination: reads a few accounts or slots from a given key on, however large the state is.

use alloy_primitives::{B256, U256};
use alloy_trie::Nibbles;

use super::{Account, BranchKey, FlatState, StateError};

/// Keys with their values, ascending, and the key after them if there are more.
pub type Page<V> = (Vec<(B256, V)>, Option<B256>);

/// Reads up to `count` accounts, beginning with the key `start`.
///
/// # Errors
/// When the state cannot be read.
pub fn accounts_page(
    state: &dyn FlatState,
    start: B256,
    count: usize,
) -> Result<Page<Account>, StateError> {
    let mut read = |first, last, found: &mut Vec<_>| {
        state.accounts_from(first, last, &mut |key, account| found.push((key, *account)))
    };
    page(leaf_count(state, None)?, start, count, &mut read)
}

/// Reads up to `count` slots of an account, beginning with the key `start`.
///
/// # Errors
/// When the state cannot be read.
pub fn slots_page(
    state: &dyn FlatState,
    account: &B256,
    start: B256,
    count: usize,
) -> Result<Page<U256>, StateError> {
    let mut read = |first, last, found: &mut Vec<_>| {
        state.storage_from(account, first, last, &mut |slot, value| {
            found.push((slot, value));
        })
    };
    page(leaf_count(state, Some(*account))?, start, count, &mut read)
}

/// Returns the number of leaves in a trie, or 0 if it is too small to have a stored branch.
fn leaf_count(state: &dyn FlatState, account: Option<B256>) -> Result<u64, StateError> {
    let prefix = Nibbles::new();
    let root = state.branch(&BranchKey {
        storage_trie_account: account,
        prefix,
    })?;
    Ok(root.map_or(0, |root| root.leaf_count()))
}

/// Reads the leaves from a first to a last key.
type ReadRange<'a, V> = dyn FnMut(B256, B256, &mut Vec<(B256, V)>) -> Result<(), StateError> + 'a;

/// Reads consecutive key ranges until it has a full page and the key after it, or the keys end.
fn page<V>(
    leaf_count: u64,
    start: B256,
    count: usize,
    read: &mut ReadRange<'_, V>,
) -> Result<Page<V>, StateError> {
    // Keys are hashes and thus evenly spread, so a range of this width holds about twice as many
    // leaves as are needed.
    let leaves_per_range = (count as u64).saturating_add(1).saturating_mul(2);
    let width = U256::MAX / U256::from((leaf_count / leaves_per_range).max(1));

    let mut found = Vec::new();
    let mut first = U256::from_be_bytes(start.0);
    loop {
        let last = first.saturating_add(width);
        read(first.into(), last.into(), &mut found)?;
        if found.len() > count || last == U256::MAX {
            break;
        }
        first = last + U256::from(1);
    }

    let next = found.get(count).map(|(key, _)| *key);
    found.truncate(count);
    Ok((found, next))
}
