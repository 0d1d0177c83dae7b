//! State roots, both incremental and from scratch, and Merkle proofs.

use std::{collections::BTreeMap, sync::Arc};

use alloy_primitives::{B256, Bytes, U256};
use alloy_trie::{EMPTY_ROOT_HASH, HashBuilder, Nibbles};
use axolotl_cores::Cores;

use super::{
    Account, BUCKET_LEAVES, BranchKey, Branches, FIRST_KEY, FlatState, LAST_KEY, StateDiff,
    StateError, TrieBranch,
    trie::{self, KEYS_PER_CORE, Leaf, LeafChange, StoredTrie, TrieUpdate},
};

/// The trie of accounts.
struct AccountTrie<'a>(&'a dyn FlatState);

impl StoredTrie<Account> for AccountTrie<'_> {
    fn branch(&self, prefix: &Nibbles) -> Result<Option<Arc<TrieBranch>>, StateError> {
        self.0.branch(&BranchKey {
            storage_trie_account: None,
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
struct StorageTrie<'a> {
    state: &'a dyn FlatState,
    hashed_address: B256,
}

impl StoredTrie<U256> for StorageTrie<'_> {
    fn branch(&self, prefix: &Nibbles) -> Result<Option<Arc<TrieBranch>>, StateError> {
        self.state.branch(&BranchKey {
            storage_trie_account: Some(self.hashed_address),
            prefix: *prefix,
        })
    }

    fn leaves(&self, first: B256, last: B256) -> Result<Vec<Leaf<U256>>, StateError> {
        let mut leaves = Vec::with_capacity(BUCKET_LEAVES as usize);
        let mut put = |slot, value| leaves.push((slot, value));
        self.state
            .storage_from(&self.hashed_address, first, last, &mut put)?;
        Ok(leaves)
    }
}

/// Returns the state root after `diff` on top of `base`, and completes `diff`: the storage roots of
/// its accounts, and the branches of the tries that it changes.
///
/// The cost grows with the number of changes, and with the logarithm of the state.
///
/// # Errors
/// When `base` cannot be read or is damaged, or an account that does not exist has storage.
pub fn update_root(base: &dyn FlatState, diff: &mut StateDiff) -> Result<B256, StateError> {
    Ok(update_tries(base, diff, Cores::ONE)?.0)
}

/// Does what [`update_root`] does on several cores, and also returns the changed branches as they
/// were before.
///
/// # Errors
/// See [`update_root`].
pub fn update_tries(
    base: &dyn FlatState,
    diff: &mut StateDiff,
    cores: Cores,
) -> Result<(B256, Branches), StateError> {
    let mut after = Vec::new();
    let mut replaced = Vec::new();
    // Records the changed branches of one trie, and returns its root.
    let mut collect = |account, updated: TrieUpdate| {
        let key = |prefix| BranchKey {
            storage_trie_account: account,
            prefix,
        };
        let new = updated.changed_branches.into_iter();
        let old = updated.previous_branch_values.into_iter();
        after.extend(new.map(|(prefix, branch)| (key(prefix), branch)));
        replaced.extend(old.map(|(prefix, branch)| (key(prefix), Some(branch))));
        updated.root
    };

    // Update the storage tries first, because the accounts contain their roots.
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
    let root = collect(None, trie::update(&AccountTrie(base), &changes, cores)?);

    // A changed branch that replaced no stored branch did not exist before.
    let mut after = Branches::from_iter(after);
    let mut before: Branches = after.keys().map(|key| (*key, None)).collect();
    before.append(&mut Branches::from_iter(replaced));
    diff.branches.append(&mut after);
    Ok((root, before))
}

/// Updates the storage tries. The small ones run in parallel on one core each, and then each large
/// one gets all cores.
fn update_storage(
    state: &dyn FlatState,
    storage: &BTreeMap<B256, BTreeMap<B256, U256>>,
    cores: Cores,
) -> Result<Vec<(B256, TrieUpdate)>, StateError> {
    let update = |&(&account, slots): &(&B256, &BTreeMap<B256, U256>), cores| {
        let value = |value: &U256| (!value.is_zero()).then_some(*value);
        let changes: Vec<LeafChange<U256>> =
            slots.iter().map(|(slot, v)| (*slot, value(v))).collect();
        let updated = trie::update(
            &StorageTrie {
                state,
                hashed_address: account,
            },
            &changes,
            cores,
        )?;
        Ok((account, updated))
    };

    let (small, large): (Vec<_>, Vec<_>) = storage
        .iter()
        .partition(|(_, slots)| cores.for_work(slots.len(), KEYS_PER_CORE) == Cores::ONE);
    let small_key_count = small.iter().map(|(_, slots)| slots.len()).sum();
    let small = cores
        .for_work(small_key_count, KEYS_PER_CORE)
        .map(&small, |trie| update(trie, Cores::ONE));
    let large = large.iter().map(|trie| update(trie, cores));
    small.into_iter().chain(large).collect()
}

/// Returns the state root of a state without any change to it.
///
/// # Errors
/// When the state cannot be read.
pub fn stored_root(state: &dyn FlatState) -> Result<B256, StateError> {
    Ok(trie::update(&AccountTrie(state), &[], Cores::ONE)?.root)
}

/// Returns the nodes on the way from the state root to an account, the root first.
///
/// # Errors
/// When the state cannot be read.
pub fn prove_account(state: &dyn FlatState, account: &B256) -> Result<Vec<Bytes>, StateError> {
    trie::prove(&AccountTrie(state), account)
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
    trie::prove(
        &StorageTrie {
            state,
            hashed_address: account,
        },
        slot,
    )
}

/// Returns the value of a slot as its trie encodes it.
fn slot_value(value: U256) -> Vec<u8> {
    alloy_rlp::encode_fixed_size(&value).to_vec()
}

/// Computes the state root from every account and slot, using only alloy-trie.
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

/// Computes an account's storage root from every slot, using only alloy-trie.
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
