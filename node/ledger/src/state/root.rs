//! The state root after a block, proofs, and both from scratch.

use std::{collections::BTreeMap, sync::Arc};

use alloy_primitives::{B256, Bytes, U256};
use alloy_trie::{EMPTY_ROOT_HASH, HashBuilder, Nibbles};
use axolotl_cores::Cores;

use super::{
    Account, BUCKET_LEAVES, Branch, BranchKey, Branches, FIRST_KEY, FlatState, LAST_KEY, StateDiff,
    StateError,
    trie::{self, KEYS_PER_CORE, Leaf, LeafChange, Stored, Updated},
};

/// The trie of accounts.
struct Accounts<'a>(&'a dyn FlatState);

impl Stored<Account> for Accounts<'_> {
    fn branch(&self, prefix: &Nibbles) -> Result<Option<Arc<Branch>>, StateError> {
        self.0.branch(&BranchKey {
            account: None,
            prefix: *prefix,
        })
    }

    fn leaves(&self, first: B256, last: B256) -> Result<Vec<Leaf<Account>>, StateError> {
        let mut leaves = Vec::with_capacity(BUCKET_LEAVES as usize);
        self.0.accounts_from(first, last, &mut |key, account| {
            leaves.push((key, *account));
        })?;
        Ok(leaves)
    }
}

/// The storage trie of an account.
struct Storage<'a> {
    state: &'a dyn FlatState,
    account: B256,
}

impl Stored<U256> for Storage<'_> {
    fn branch(&self, prefix: &Nibbles) -> Result<Option<Arc<Branch>>, StateError> {
        self.state.branch(&BranchKey {
            account: Some(self.account),
            prefix: *prefix,
        })
    }

    fn leaves(&self, first: B256, last: B256) -> Result<Vec<Leaf<U256>>, StateError> {
        let mut leaves = Vec::with_capacity(BUCKET_LEAVES as usize);
        let mut put = |slot, value| leaves.push((slot, value));
        self.state
            .storage_from(&self.account, first, last, &mut put)?;
        Ok(leaves)
    }
}

/// Returns the state root after `diff` on top of `base`, and completes `diff`: the storage roots of its accounts, and
/// the branches of the tries that it changes.
///
/// The cost grows with the number of changes, and with the logarithm of the state.
///
/// # Errors
/// When `base` cannot be read or is damaged, or an account that does not exist has storage.
pub fn update_root(base: &dyn FlatState, diff: &mut StateDiff) -> Result<B256, StateError> {
    Ok(update_tries(base, diff, Cores::ONE)?.0)
}

/// Does what [`update_root`] does on several cores, and also returns the changed branches as they were before.
///
/// # Errors
/// See [`update_root`].
pub fn update_tries(
    base: &dyn FlatState,
    diff: &mut StateDiff,
    cores: Cores,
) -> Result<(B256, Branches), StateError> {
    let (mut after, mut replaced) = (Vec::new(), Vec::new());
    let mut collect = |account, updated: Updated| {
        let key = |prefix| BranchKey { account, prefix };
        let (new, old) = (updated.branches.into_iter(), updated.replaced.into_iter());
        after.extend(new.map(|(prefix, branch)| (key(prefix), branch)));
        replaced.extend(old.map(|(prefix, branch)| (key(prefix), Some(branch))));
        updated.root
    };
    for (key, updated) in update_storage(base, &diff.storage, cores)? {
        let storage_root = collect(Some(key), updated);
        let account = match diff.accounts.get(&key) {
            Some(account) => *account,
            None => base.account(&key)?,
        };
        match account {
            Some(account) => {
                let account = Account {
                    storage_root,
                    ..account
                };
                diff.accounts.insert(key, Some(account));
            }
            None if storage_root == EMPTY_ROOT_HASH => {}
            None => return Err(StateError(format!("no account {key}, but storage of it"))),
        }
    }
    let changes: Vec<LeafChange<Account>> = diff.accounts.iter().map(|(k, v)| (*k, *v)).collect();
    let root = collect(None, trie::update(&Accounts(base), &changes, cores)?);
    let mut after = Branches::from_iter(after);
    let mut before: Branches = after.keys().map(|key| (*key, None)).collect();
    before.append(&mut Branches::from_iter(replaced));
    diff.branches.append(&mut after);
    Ok((root, before))
}

/// Updates the storage tries: each large one on all cores, and the small ones side by side.
fn update_storage(
    state: &dyn FlatState,
    storage: &BTreeMap<B256, BTreeMap<B256, U256>>,
    cores: Cores,
) -> Result<Vec<(B256, Updated)>, StateError> {
    let update = |&(&account, slots): &(&B256, &BTreeMap<B256, U256>), cores| {
        let value = |value: &U256| (!value.is_zero()).then_some(*value);
        let changes: Vec<LeafChange<U256>> =
            slots.iter().map(|(slot, v)| (*slot, value(v))).collect();
        let updated = trie::update(&Storage { state, account }, &changes, cores)?;
        Ok((account, updated))
    };
    let (small, large): (Vec<_>, Vec<_>) = storage
        .iter()
        .partition(|(_, slots)| cores.for_work(slots.len(), KEYS_PER_CORE) == Cores::ONE);
    let keys = small.iter().map(|(_, slots)| slots.len()).sum();
    let small = cores
        .for_work(keys, KEYS_PER_CORE)
        .map(&small, |trie| update(trie, Cores::ONE));
    let large = large.iter().map(|trie| update(trie, cores));
    small.into_iter().chain(large).collect()
}

/// Returns the state root of a state without any change to it.
///
/// # Errors
/// When the state cannot be read.
pub fn stored_root(state: &dyn FlatState) -> Result<B256, StateError> {
    Ok(trie::update(&Accounts(state), &[], Cores::ONE)?.root)
}

/// Returns the nodes on the way from the state root to an account, the root first.
///
/// # Errors
/// When the state cannot be read.
pub fn prove_account(state: &dyn FlatState, account: &B256) -> Result<Vec<Bytes>, StateError> {
    trie::prove(&Accounts(state), account)
}

/// Returns the nodes on the way from an account's storage root to a slot, the root first.
///
/// # Errors
/// When the state cannot be read.
pub fn prove_slot(
    state: &dyn FlatState,
    account: &B256,
    slot: &B256,
) -> Result<Vec<Bytes>, StateError> {
    let account = *account;
    trie::prove(&Storage { state, account }, slot)
}

/// The value of a slot in its trie.
fn slot_value(value: U256) -> Vec<u8> {
    alloy_rlp::encode_fixed_size(&value).to_vec()
}

/// The state root by alloy-trie alone, from every account and every slot.
///
/// # Errors
/// When the state cannot be read.
pub fn state_root_from_scratch(state: &dyn FlatState) -> Result<B256, StateError> {
    let mut accounts = BTreeMap::new();
    state.accounts_from(FIRST_KEY, LAST_KEY, &mut |key, account| {
        accounts.insert(key, *account);
    })?;
    let mut builder = HashBuilder::default();
    for (key, mut account) in accounts {
        account.storage_root = storage_root_from_scratch(state, &key)?;
        builder.add_leaf(Nibbles::unpack(key), &account.trie_value());
    }
    Ok(builder.root())
}

/// The root of an account's storage by alloy-trie alone, from every slot.
///
/// # Errors
/// When the state cannot be read.
pub fn storage_root_from_scratch(
    state: &dyn FlatState,
    account: &B256,
) -> Result<B256, StateError> {
    let mut builder = HashBuilder::default();
    state.storage_from(account, FIRST_KEY, LAST_KEY, &mut |key, value| {
        builder.add_leaf(Nibbles::unpack(key), &slot_value(value));
    })?;
    Ok(builder.root())
}
