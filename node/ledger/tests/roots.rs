//! The state root is the one from scratch, whatever happens to the state.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use alloy_primitives::{Address, B256, Bytes, TxKind, U256, keccak256};
use alloy_trie::{Nibbles, proof::verify_proof};
use axolotl_ledger::{
    Account, Cores, FlatState, MemoryState, StateDiff, StateError, StateOverlay, Tx,
    state::{
        BUCKET_LEAVES, BranchKey, StateBuilder, TrieBranch, account_key, prove_account, prove_slot,
        stored_root, update_tries,
    },
    state_root_from_scratch, update_root,
};
use axolotl_test_ledger::{histories::*, *};
use proptest::prelude::*;
use serde_json::json;

/// Checks a difference against the state that it applies to, applies it, and returns the root.
fn apply(state: &mut MemoryState, mut diff: StateDiff) -> B256 {
    let mut in_parallel = diff.clone();
    let root = update_root(state, &mut diff).unwrap();
    let scratch = state_root_from_scratch(&StateOverlay::new(state, &diff)).unwrap();
    assert_eq!(root, scratch);
    let inverse = diff.inverse(state).unwrap();
    let tries = update_tries(state, &mut in_parallel, Cores::new(4)).unwrap();
    assert_eq!(tries, (root, inverse.branches.clone()));
    assert_eq!(in_parallel, diff);
    let before = state.clone();
    state.apply(&diff);
    assert_eq!(stored_root(state).unwrap(), root);
    let mut taken_back = state.clone();
    taken_back.apply(&inverse);
    assert_eq!(taken_back, before);
    // What is stored of the tries follows from the leaves alone.
    let mut all = leaves_of(state);
    update_root(&MemoryState::default(), &mut all).unwrap();
    assert_eq!(built(&all), (root, MemoryState::from_diff(&all)));
    all.code.clone_from(&diff.code);
    assert_eq!(MemoryState::from_diff(&all), *state);
    root
}

/// Returns root and state where the same accounts and slots are added one after the other.
fn built(all: &StateDiff) -> (B256, MemoryState) {
    let mut builder = StateBuilder::default();
    let mut state = MemoryState::default();
    for (key, account) in &all.accounts {
        builder.account(*key, account.unwrap());
        for (slot, value) in all.storage.get(key).into_iter().flatten() {
            builder.slot(*slot, *value);
        }
        if key[31] % 4 == 0 {
            state.apply(&builder.take());
        }
    }
    let (root, rest) = builder.finish();
    state.apply(&rest);
    (root, state)
}

/// Checks the proofs of some keys, present or not, with another implementation.
fn check_proofs(state: &MemoryState, root: B256) {
    for account in (0..=u8::MAX).step_by(5).map(key) {
        let found = state.account(&account).unwrap();
        let proof = prove_account(state, &account).unwrap();
        let value = found.map(|account| account.trie_value());
        verify_proof(root, Nibbles::unpack(account), value, &proof).unwrap();
        let storage_root = found.unwrap_or_default().storage_root;
        for slot in [0, 1, 2, 77, 5_000].map(slot) {
            let value = state.storage(&account, &slot).unwrap();
            let value = (!value.is_zero()).then(|| alloy_rlp::encode(value));
            let proof = prove_slot(state, &account, &slot).unwrap();
            verify_proof(storage_root, Nibbles::unpack(slot), value, &proof).unwrap();
        }
    }
}

proptest! {
    #![proptest_config(cases())]

    #[test]
    fn random_diffs_give_correct_roots_and_proofs(history in prop::collection::vec(changes(), 1..8)) {
        let mut state = MemoryState::default();
        for changes in history {
            let diff = diff_of(&state, &changes);
            let root = apply(&mut state, diff);
            check_proofs(&state, root);
        }
    }
}

/// Slots whose keys agree in their first `shared` nibbles: somebody may search for such keys.
fn agreeing(shared: usize, numbers: std::ops::Range<u64>, value: u64) -> BTreeMap<B256, U256> {
    let slots = numbers.map(|n| {
        let mut key = keccak256(n.to_be_bytes());
        key[..shared / 2].fill(0xaa);
        (key, U256::from(value))
    });
    slots.collect()
}

#[test]
fn roots_stay_correct_as_storage_grows_and_shrinks() {
    let mut state = MemoryState::default();
    let mut set = |slots| {
        let mut diff = StateDiff::default();
        store(&state, &mut diff, key(0), slots);
        apply(&mut state, diff);
        state.account(&key(0)).unwrap().unwrap().storage_root
    };
    let slots = |numbers: std::ops::Range<u16>, value: u8| {
        numbers.map(|n| (slot(n), U256::from(value))).collect()
    };
    let steps = [1u16, 2, 15, 16, 17, 18, 40, 130, 1_000, 20_000];
    for (from, to) in [0].iter().chain(&steps).zip(&steps) {
        set(slots(*from..*to, 1));
    }
    for n in [0, 19_999, 17] {
        set(slots(n..n + 1, 0));
    }
    for (to, from) in steps.iter().zip(&steps[1..]).rev() {
        set(slots(*to..*from, 0));
    }
    assert_eq!(set(slots(0..1, 0)), alloy_trie::EMPTY_ROOT_HASH);
}

#[test]
fn roots_and_proofs_stay_correct_as_keys_with_long_shared_prefixes_come_and_go() {
    let mut state = MemoryState::default();
    let mut set = |changes: &[BTreeMap<B256, U256>]| {
        let mut diff = StateDiff::default();
        for slots in changes {
            store(&state, &mut diff, key(0), slots.clone());
        }
        let root = apply(&mut state, diff);
        check_proofs(&state, root);
    };
    // All keys below one long prefix, then one beside it, and back; few and many below it.
    for many in [3, 17, 500] {
        set(&[agreeing(20, 0..many, 1)]);
        set(&[agreeing(0, 9_000..9_001, 1)]);
        set(&[agreeing(10, 9_000..9_002, 1)]);
        set(&[agreeing(0, 9_000..9_001, 0), agreeing(10, 9_000..9_002, 0)]);
        set(&[agreeing(20, 2..many, 0)]);
        set(&[agreeing(0, 0..40, 1)]);
        set(&[agreeing(20, 0..2, 0)]);
        set(&[agreeing(0, 0..40, 0)]);
    }
}

#[test]
fn storage_without_an_account_is_an_error() {
    let state = MemoryState::default();
    let mut diff = StateDiff::default();
    diff.storage
        .insert(key(1), BTreeMap::from([(slot(1), U256::from(1))]));
    assert!(update_root(&state, &mut diff).is_err());
}

#[test]
fn a_missing_branch_is_an_error() {
    let mut state = MemoryState::default();
    let mut diff = StateDiff::default();
    store(&state, &mut diff, key(0), agreeing(0, 0..1_000, 1));
    apply(&mut state, diff);
    let one = |value| {
        let mut diff = StateDiff::default();
        store(&state, &mut diff, key(0), agreeing(0, 7..8, value));
        diff
    };
    let change = one(2);
    let mut diff = change.clone();
    update_root(&state, &mut diff).unwrap();
    let path = diff.branches.keys().filter(|key| !key.prefix.is_empty());
    let missing = StateDiff {
        branches: path.map(|key| (*key, None)).collect(),
        ..StateDiff::default()
    };
    state.apply(&missing);
    let error = update_root(&state, &mut change.clone()).unwrap_err();
    assert!(error.to_string().contains("damaged"), "{error}");
}

/// A state that counts the leaves and branches that are read of it.
#[derive(Default)]
struct Counted {
    state: MemoryState,
    leaves: AtomicU64,
    branches: AtomicU64,
}

impl FlatState for Counted {
    fn account(&self, key: &B256) -> Result<Option<Account>, StateError> {
        self.state.account(key)
    }

    fn storage(&self, account: &B256, slot: &B256) -> Result<U256, StateError> {
        self.state.storage(account, slot)
    }

    fn code(&self, hash: &B256) -> Result<Option<Bytes>, StateError> {
        self.state.code(hash)
    }

    fn accounts_from(
        &self,
        lo: B256,
        hi: B256,
        f: &mut dyn FnMut(B256, &Account),
    ) -> Result<(), StateError> {
        self.state.accounts_from(lo, hi, &mut |key, account| {
            self.leaves.fetch_add(1, Ordering::Relaxed);
            f(key, account);
        })
    }

    fn storage_from(
        &self,
        account: &B256,
        lo: B256,
        hi: B256,
        f: &mut dyn FnMut(B256, U256),
    ) -> Result<(), StateError> {
        let mut count = |slot, value| {
            self.leaves.fetch_add(1, Ordering::Relaxed);
            f(slot, value);
        };
        self.state.storage_from(account, lo, hi, &mut count)
    }

    fn branch(&self, key: &BranchKey) -> Result<Option<Arc<TrieBranch>>, StateError> {
        self.branches.fetch_add(1, Ordering::Relaxed);
        self.state.branch(key)
    }
}

#[test]
fn changing_one_slot_reads_a_bounded_number_of_trie_nodes_however_large_the_state() {
    for slots in [100, 1_000, 50_000] {
        let mut counted = Counted::default();
        let mut diff = StateDiff::default();
        store(&counted.state, &mut diff, key(0), agreeing(0, 0..slots, 1));
        update_root(&counted.state, &mut diff).unwrap();
        counted.state.apply(&diff);
        let mut diff = StateDiff::default();
        store(&counted.state, &mut diff, key(0), agreeing(0, 5..6, 2));
        update_root(&counted, &mut diff).unwrap();
        let leaves = counted.leaves.load(Ordering::Relaxed);
        let branches = counted.branches.load(Ordering::Relaxed);
        assert!(
            leaves <= BUCKET_LEAVES + 1,
            "{slots} slots: {leaves} leaves"
        );
        assert!(branches <= 6, "{slots} slots: {branches} branches");
    }
}

#[test]
fn stored_branches_are_read_as_they_were_written() {
    let mut state = MemoryState::default();
    let mut diff = StateDiff::default();
    store(&state, &mut diff, key(0), agreeing(0, 0..5_000, 1));
    store(&state, &mut diff, key(1), agreeing(20, 0..50, 1));
    update_root(&state, &mut diff).unwrap();
    state.apply(&diff);
    let branches: Vec<_> = diff.branches.values().flatten().collect();
    assert!(branches.len() > 200, "{}", branches.len());
    for branch in &branches {
        let bytes = branch.encode();
        assert_eq!(TrieBranch::decode(&bytes).unwrap(), ***branch);
        for cut in [0, 1, 2, bytes.len() - 1] {
            assert!(TrieBranch::decode(&bytes[..cut]).is_err());
        }
        assert!(TrieBranch::decode(&[&bytes[..], &[0]].concat()).is_err());
    }
    let keys: std::collections::BTreeSet<_> = diff.branches.keys().map(BranchKey::encode).collect();
    assert_eq!(keys.len(), diff.branches.len());
}

/// What a user does in a generated block.
#[derive(Clone, Debug)]
enum Act {
    Transfer {
        from: u64,
        to: u8,
        value: u64,
    },
    Deploy {
        from: u64,
        kind: u8,
    },
    Store {
        from: u64,
        contract: u8,
        slot: u8,
        value: u8,
    },
    Kill {
        from: u64,
        contract: u8,
    },
}

fn acts() -> impl Strategy<Value = Vec<Act>> {
    let user = 0..USERS;
    let one = prop_oneof![
        (user.clone(), any::<u8>(), 0..1_000u64).prop_map(|(from, to, value)| Act::Transfer {
            from,
            to,
            value
        }),
        (user.clone(), 0..4u8).prop_map(|(from, kind)| Act::Deploy { from, kind }),
        (user.clone(), 0..3u8, any::<u8>(), 0..3u8).prop_map(|(from, contract, slot, value)| {
            Act::Store {
                from,
                contract,
                slot,
                value,
            }
        }),
        (user, 0..3u8).prop_map(|(from, contract)| Act::Kill { from, contract }),
    ];
    prop::collection::vec(one, 0..20)
}

fn contract(i: u8) -> Address {
    Address::repeat_byte(0x70 + i)
}

fn act(chain: &mut TestChain, act: &Act) -> Tx {
    match act {
        Act::Transfer { from, to, value } => {
            let to = TxKind::Call(Address::with_last_byte(*to | 0x80));
            chain.tx(*from, to, *value, Bytes::new(), 50_000)
        }
        Act::Deploy { from, kind } => {
            let code = match kind {
                0 => deploy(&storer()),
                1 => suicidal().into(), // destroyed while it is created
                2 => deploy(&suicidal()),
                _ => Bytes::from_static(&[0xfe]),
            };
            chain.tx(*from, TxKind::Create, 3, code, 300_000)
        }
        Act::Store {
            from,
            contract: i,
            slot,
            value,
        } => {
            let input = store_input((*slot).into(), (*value).into());
            chain.tx(*from, TxKind::Call(contract(*i)), 0, input, 100_000)
        }
        Act::Kill { from, contract: i } => chain.tx(
            *from,
            TxKind::Call(contract(10 + *i)),
            1,
            Bytes::new(),
            100_000,
        ),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn random_transactions_give_the_root_computed_from_scratch(blocks in prop::collection::vec(acts(), 1..6)) {
        let code = |code: Vec<u8>| json!({ "balance": "9", "code": format!("0x{}", hex::encode(code)) });
        let mut accounts = Vec::new();
        for i in 0..3 {
            accounts.push((contract(i), code(storer())));
            accounts.push((contract(10 + i), code(suicidal())));
        }
        let mut chain = TestChain::new(&accounts);
        for acts in blocks {
            let txs = acts.iter().map(|a| act(&mut chain, a)).collect();
            let built = chain.add(txs);
            let scratch = state_root_from_scratch(&chain.state).unwrap();
            prop_assert_eq!(built.block.header.state_root, scratch);
            prop_assert_eq!(stored_root(&chain.state).unwrap(), scratch);
            prop_assert_eq!(built.receipts.len(), acts.len());
        }
    }
}

#[test]
fn a_contract_that_selfdestructs_in_its_creation_leaves_no_state() {
    let mut chain = TestChain::new(&[]);
    // Stores 1 under 1 and then destroys itself, all in its creation.
    let born_dead = Bytes::from_static(&[0x60, 1, 0x60, 1, 0x55, 0x33, 0xff]);
    let tx = chain.tx(0, TxKind::Create, 5, born_dead, 200_000);
    let address = tx.sender().create(0);
    let built = chain.add(vec![tx]);
    assert!(built.receipts[0].success);
    assert_eq!(chain.state.account(&account_key(&address)).unwrap(), None);
    assert!(
        !built
            .state_diff
            .accounts
            .contains_key(&account_key(&address))
    );
    assert!(
        !built
            .state_diff
            .storage
            .contains_key(&account_key(&address))
    );
}

#[test]
fn a_contract_can_be_created_at_the_address_of_a_destroyed_one() {
    // CALLDATACOPY of the whole input, CREATE2 of it with the value that came along and salt 0.
    let factory = Address::repeat_byte(0x55);
    let code = json!({ "balance": "0", "code": "0x365f5f375f365f34f5" });
    let mut chain = TestChain::new(&[(factory, code)]);
    // Stores 7 under its value; destroys itself when that is 1, else its code is STOP.
    let init = Bytes::from_static(&[
        0x60, 7, 0x34, 0x55, 0x34, 0x60, 1, 0x14, 0x60, 15, 0x57, 0x60, 1, 0x5f, 0xf3, 0x5b, 0x33,
        0xff,
    ]);
    let address = factory.create2(B256::ZERO, keccak256(&init));
    let dies = chain.tx(0, TxKind::Call(factory), 1, init.clone(), 300_000);
    let lives = chain.tx(1, TxKind::Call(factory), 2, init, 300_000);
    let built = chain.add(vec![dies, lives]);
    assert!(built.receipts.iter().all(|receipt| receipt.success));
    let key = account_key(&address);
    assert!(chain.state.account(&key).unwrap().unwrap().has_code());
    let stored = |n| {
        chain
            .state
            .storage(&key, &keccak256(B256::with_last_byte(n)))
            .unwrap()
    };
    assert_eq!((stored(1), stored(2)), (U256::ZERO, U256::from(7)));
    assert_eq!(
        chain.head.state_root,
        state_root_from_scratch(&chain.state).unwrap()
    );
}

#[test]
fn a_contract_of_an_earlier_transaction_outlives_its_selfdestruct() {
    let mut chain = TestChain::new(&[]);
    let create = chain.tx(0, TxKind::Create, 5, deploy(&suicidal()), 200_000);
    let address = create.sender().create(0);
    let kill = chain.tx(1, TxKind::Call(address), 0, Bytes::new(), 100_000);
    chain.add(vec![create, kill]);
    let account = chain
        .state
        .account(&account_key(&address))
        .unwrap()
        .unwrap();
    assert!(account.has_code());
    assert_eq!(account.balance, U256::ZERO);
}

#[test]
fn an_empty_genesis_account_is_removed_when_touched() {
    let empty = Address::repeat_byte(0xee);
    let mut chain = TestChain::new(&[(empty, json!({ "balance": "0" }))]);
    let key = account_key(&empty);
    assert!(chain.state.account(&key).unwrap().is_some());
    let touch = chain.tx(0, TxKind::Call(empty), 0, Bytes::new(), 50_000);
    let built = chain.add(vec![touch]);
    assert_eq!(built.state_diff.accounts.get(&key), Some(&None));
    assert_eq!(chain.state.account(&key).unwrap(), None);
    assert_eq!(
        chain.head.state_root,
        state_root_from_scratch(&chain.state).unwrap()
    );
}

/// Enough keys for several cores: in the trie of accounts, in one storage trie, and in many small ones.
#[test]
fn diffs_large_enough_for_parallel_hashing_give_correct_tries() {
    let key = |number: u64| alloy_primitives::keccak256(number.to_be_bytes());
    let mut state = MemoryState::default();
    // Fills, changes and extends, removes most.
    for (keys, value) in [(0..900, 1), (300..1_200, 2), (20..1_200, 0)] {
        let mut diff = StateDiff::default();
        for number in keys {
            let account = Account {
                nonce: value,
                ..Account::default()
            };
            diff.accounts
                .insert(key(number), (value > 0).then_some(account));
            for owner in [0, number] {
                let slots = diff.storage.entry(key(owner)).or_default();
                slots.insert(key(number), U256::from(value));
            }
        }
        apply(&mut state, diff);
    }
    assert_eq!(leaves_of(&state).accounts.len(), 20);
}
