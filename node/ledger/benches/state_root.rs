//! How long the state root takes: `cargo bench -p axolotl-ledger --bench state_root`.
//!
//! - of a block that changes one slot in each of some contracts, by the number of their slots
//! - of a block that changes 1,000 accounts, by the number of accounts
//!
//! The state lies in memory: the store adds its reads, one for each branch and bucket on the way.
#![allow(clippy::unwrap_used, reason = "as in tests")]

use std::{
    collections::BTreeMap,
    hint::black_box,
    sync::Arc,
    time::{Duration, Instant},
};

use alloy_primitives::{B256, Bytes, U256, keccak256};
use axolotl_ledger::{
    Account, FlatState, MemoryState, StateDiff, StateError,
    state::{BranchKey, TrieBranch},
    update_root,
};

/// Contracts that all have the same slots, so that ten of a million fit into memory.
struct Contracts {
    accounts: MemoryState,
    keys: Vec<B256>,
    slots: Arc<MemoryState>,
}

fn key(n: u64) -> B256 {
    keccak256(n.to_be_bytes())
}

fn account() -> Account {
    Account {
        nonce: 1,
        ..Account::default()
    }
}

/// A state whose only account has so many slots, and that account.
fn storage(slots: u64) -> (Arc<MemoryState>, Account) {
    let slots = (0..slots).map(|n| (key(n), U256::from(n + 1))).collect();
    let mut diff = StateDiff {
        accounts: BTreeMap::from([(B256::ZERO, Some(account()))]),
        storage: BTreeMap::from([(B256::ZERO, slots)]),
        ..StateDiff::default()
    };
    update_root(&MemoryState::default(), &mut diff).unwrap();
    let account = diff.accounts[&B256::ZERO].unwrap();
    (Arc::new(MemoryState::from_diff(&diff)), account)
}

/// A state with so many accounts like this one, and their keys.
fn accounts(number: u64, account: Account) -> (MemoryState, Vec<B256>) {
    let keys: Vec<B256> = (0..number).map(key).collect();
    let mut diff = StateDiff {
        accounts: keys.iter().map(|key| (*key, Some(account))).collect(),
        ..StateDiff::default()
    };
    update_root(&MemoryState::default(), &mut diff).unwrap();
    (MemoryState::from_diff(&diff), keys)
}

impl FlatState for Contracts {
    fn account(&self, key: &B256) -> Result<Option<Account>, StateError> {
        self.accounts.account(key)
    }

    fn storage(&self, _: &B256, slot: &B256) -> Result<U256, StateError> {
        self.slots.storage(&B256::ZERO, slot)
    }

    fn code(&self, _: &B256) -> Result<Option<Bytes>, StateError> {
        Ok(None)
    }

    fn accounts_from(
        &self,
        lo: B256,
        hi: B256,
        f: &mut dyn FnMut(B256, &Account),
    ) -> Result<(), StateError> {
        self.accounts.accounts_from(lo, hi, f)
    }

    fn storage_from(
        &self,
        _: &B256,
        lo: B256,
        hi: B256,
        f: &mut dyn FnMut(B256, U256),
    ) -> Result<(), StateError> {
        self.slots.storage_from(&B256::ZERO, lo, hi, f)
    }

    fn branch(&self, key: &BranchKey) -> Result<Option<Arc<TrieBranch>>, StateError> {
        match key.storage_trie_account {
            None => self.accounts.branch(key),
            Some(_) => self.slots.branch(&BranchKey {
                storage_trie_account: Some(B256::ZERO),
                prefix: key.prefix,
            }),
        }
    }
}

/// Runs of which the median is printed.
const RUNS: usize = 101;

/// Prints the median time of the root after a difference.
fn median(name: &str, state: &dyn FlatState, diff: &StateDiff) {
    let mut times: Vec<Duration> = (0..RUNS)
        .map(|_| {
            let mut diff = diff.clone();
            let began = Instant::now();
            black_box(update_root(state, &mut diff).unwrap());
            began.elapsed()
        })
        .collect();
    times.sort_unstable();
    println!("{name:<44} {:>8.3} ms", times[RUNS / 2].as_secs_f64() * 1e3);
}

fn main() {
    for slots in [1_000u64, 10_000, 100_000, 1_000_000] {
        let (storage, account) = storage(slots);
        for contracts in [1, 10] {
            let (accounts, keys) = accounts(contracts, account);
            let state = Contracts {
                accounts,
                keys,
                slots: Arc::clone(&storage),
            };
            let changes = BTreeMap::from([(key(7), U256::ZERO)]);
            let diff = StateDiff {
                storage: state.keys.iter().map(|k| (*k, changes.clone())).collect(),
                ..StateDiff::default()
            };
            median(
                &format!("a slot in each of {contracts} contracts of {slots}"),
                &state,
                &diff,
            );
        }
    }
    for number in [10_000u64, 100_000, 1_000_000, 10_000_000] {
        let (state, keys) = accounts(number, account());
        let changed = Account {
            nonce: 2,
            ..account()
        };
        let diff = StateDiff {
            accounts: keys[..1_000].iter().map(|k| (*k, Some(changed))).collect(),
            ..StateDiff::default()
        };
        median(&format!("1,000 accounts of {number}"), &state, &diff);
    }
}
