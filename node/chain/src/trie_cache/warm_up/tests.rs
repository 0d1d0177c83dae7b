use alloy_primitives::{U256, keccak256};
use axolotl_ledger::{Account, MemoryState, StateDiff, update_root};
use axolotl_storage::state_store::{StateHistoryRetention, StateStore};

use super::*;

#[test]
fn warm_up_caches_the_upper_branches_first_and_stops_at_its_limit() {
    let key = |number: u64| keccak256(number.to_be_bytes());
    let mut diff = StateDiff::default();
    for number in 0..5_000 {
        let account = Account {
            nonce: 1,
            ..Account::default()
        };
        diff.accounts.insert(key(number), Some(account));
    }
    for (contract, slots) in [(0, 3), (1, 600)] {
        let slots = (0..slots).map(|slot| (key(slot), U256::from(1)));
        diff.storage.insert(key(contract), slots.collect());
    }
    update_root(&MemoryState::default(), &mut diff).unwrap();
    let mut branches: Vec<BranchKey> = diff.branches.keys().copied().collect();
    branches.sort_by_key(|key| (key.storage_trie_account, key.prefix.len(), key.prefix));
    assert!(
        branches
            .iter()
            .any(|key| key.storage_trie_account.is_some())
    );

    let dir = tempfile::tempdir().unwrap();
    let store = StateStore::open(
        &dir.path().join("state"),
        1 << 20,
        StateHistoryRetention::All,
    )
    .unwrap();
    store.add_copied(&[diff], &[]).unwrap();
    for most in [1, 17, 100, MAX_BRANCHES] {
        let view = CachedCheckpointState::new(store.checkpoint_view().unwrap().1, 64 << 20);
        let mut walk = WarmUpWalk::new(most);
        while walk.step(&view).unwrap() {}
        let cached = branches
            .iter()
            .copied()
            .filter(|key| view.get(key).is_some());
        let expected = &branches[..most.min(branches.len())];
        assert_eq!(cached.collect::<Vec<_>>(), expected, "at most {most}");
    }
}
