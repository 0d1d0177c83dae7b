//! Random histories of a state: accounts and slots that come, change, go and come back, under keys that agree in their
//! first nibbles.

use std::collections::BTreeMap;

use alloy_primitives::{B256, U256, keccak256};
use axolotl_ledger::{
    Account, FlatState, MemoryState, StateDiff, StateOverlay,
    state::{FIRST_KEY, LAST_KEY},
};
use proptest::prelude::*;

/// A change of one account in a generated history.
#[derive(Clone, Debug)]
pub enum Change {
    Set {
        account: u8,
        nonce: u64,
        balance: u64,
    },
    Remove {
        account: u8,
    },
    Store {
        account: u8,
        slots: Vec<(u16, u8)>,
    },
    Fill {
        account: u8,
        slots: u16,
        value: u8,
    },
}

pub fn changes() -> impl Strategy<Value = Vec<Change>> {
    let one = prop_oneof![
        4 => (any::<u8>(), any::<u64>(), any::<u64>())
            .prop_map(|(account, nonce, balance)| Change::Set { account, nonce, balance }),
        2 => any::<u8>().prop_map(|account| Change::Remove { account }),
        3 => (0..4u8, prop::collection::vec((any::<u16>(), 0..3u8), 1..40))
            .prop_map(|(account, slots)| Change::Store { account, slots }),
        1 => (0..4u8, 1..200u16, 0..3u8)
            .prop_map(|(account, slots, value)| Change::Fill { account, slots, value }),
    ];
    prop::collection::vec(one, 0..12)
}

/// Keys that agree in up to seven nibbles, so that all shapes of nodes come up.
pub fn key(account: u8) -> B256 {
    let mut key = keccak256([account / 3]);
    key[2] = account % 3;
    key[3 + usize::from(account % 2)] ^= account;
    key
}

pub fn slot(number: u16) -> B256 {
    keccak256(number.to_be_bytes())
}

pub fn diff_of(state: &MemoryState, changes: &[Change]) -> StateDiff {
    let mut diff = StateDiff::default();
    for change in changes {
        match change {
            Change::Set {
                account,
                nonce,
                balance,
            } => {
                let key = key(*account);
                let before = StateOverlay::new(state, &diff).account(&key).unwrap();
                diff.accounts.insert(
                    key,
                    Some(Account {
                        nonce: *nonce,
                        balance: U256::from(*balance),
                        ..before.unwrap_or_default()
                    }),
                );
            }
            Change::Remove { account } => {
                let key = key(*account);
                diff.accounts.insert(key, None);
                let mut slots = BTreeMap::new();
                StateOverlay::new(state, &diff)
                    .storage_from(&key, FIRST_KEY, LAST_KEY, &mut |slot, _| {
                        slots.insert(slot, U256::ZERO);
                    })
                    .unwrap();
                if !slots.is_empty() {
                    diff.storage.entry(key).or_default().extend(slots);
                }
            }
            Change::Store { account, slots } => {
                let values = slots
                    .iter()
                    .map(|(n, value)| (slot(*n), U256::from(*value)));
                store(state, &mut diff, key(*account), values.collect());
            }
            Change::Fill {
                account,
                slots,
                value,
            } => {
                let values = (0..*slots).map(|n| (slot(n), U256::from(*value)));
                store(state, &mut diff, key(*account), values.collect());
            }
        }
    }
    diff
}

pub fn store(state: &MemoryState, diff: &mut StateDiff, key: B256, slots: BTreeMap<B256, U256>) {
    let before = StateOverlay::new(state, diff).account(&key).unwrap();
    diff.accounts.insert(
        key,
        Some(before.unwrap_or(Account {
            nonce: 1,
            ..Account::default()
        })),
    );
    diff.storage.entry(key).or_default().extend(slots);
}

/// All accounts and slots of a state.
pub fn leaves_of(state: &dyn FlatState) -> StateDiff {
    let mut all = StateDiff::default();
    state
        .accounts_from(FIRST_KEY, LAST_KEY, &mut |key, account| {
            all.accounts.insert(key, Some(*account));
        })
        .unwrap();
    for account in all.accounts.keys() {
        let mut slots = BTreeMap::new();
        state
            .storage_from(account, FIRST_KEY, LAST_KEY, &mut |slot, value| {
                slots.insert(slot, value);
            })
            .unwrap();
        if !slots.is_empty() {
            all.storage.insert(*account, slots);
        }
    }
    all
}

/// Histories that are tried; `AXOLOTL_CASES=10000` for a long run.
pub fn cases() -> ProptestConfig {
    let cases = std::env::var("AXOLOTL_CASES").ok();
    ProptestConfig::with_cases(cases.map_or(500, |cases| cases.parse().unwrap()))
}
