use alloy_consensus::Header;
use alloy_primitives::keccak256;
use axolotl_ledger::{
    MemoryState,
    state::{FIRST_KEY, LAST_KEY, prove_account, prove_slot},
    update_root,
};
use axolotl_storage::{
    schema::Checkpoint,
    state_store::{PendingChanges, StateHistoryRetention, StateStore},
};

use super::*;

const KEYS: u64 = 400;

fn key(number: u64) -> B256 {
    keccak256(number.to_be_bytes())
}

/// Sets these accounts, and the same slots of account 0; zero removes them.
fn changes(numbers: std::ops::Range<u64>, nonce: u64) -> StateDiff {
    let mut diff = StateDiff::default();
    for number in numbers {
        let account = Account {
            nonce,
            ..Account::default()
        };
        diff.accounts
            .insert(key(number), (nonce > 0).then_some(account));
        let slots = diff.storage.entry(key(0)).or_default();
        slots.insert(key(number), U256::from(nonce));
    }
    diff
}

/// What each kind of read returns.
#[derive(PartialEq)]
struct Contents {
    proofs: Vec<Vec<Bytes>>,
    accounts: Vec<(B256, Account)>,
    single_reads: Vec<(Option<Account>, U256)>,
}

/// Reads every account and slot alone, from the buckets that earlier checkpoints have left in the
/// cache, and then every branch and bucket.
fn contents(state: &dyn FlatState) -> Contents {
    let read_alone = |leaf| {
        let slot = state.storage(&key(0), &leaf).unwrap();
        (state.account(&leaf).unwrap(), slot)
    };
    let single_reads = (0..KEYS).map(key).map(read_alone).collect();

    let proofs = (0..KEYS).map(key).flat_map(|leaf| {
        [
            prove_account(state, &leaf),
            prove_slot(state, &key(0), &leaf),
        ]
        .map(Result::unwrap)
    });
    let mut accounts = Vec::new();
    let mut add = |key, account: &Account| accounts.push((key, *account));
    state.accounts_from(FIRST_KEY, LAST_KEY, &mut add).unwrap();
    Contents {
        proofs: proofs.collect(),
        accounts,
        single_reads,
    }
}

#[test]
fn cached_reads_of_each_checkpoint_stay_correct_while_trie_nodes_split_and_merge() {
    for max_bytes in [0, 16 << 10, 8 << 20] {
        let dir = tempfile::tempdir().unwrap();
        let store = StateStore::open(
            &dir.path().join("state"),
            1 << 20,
            StateHistoryRetention::All,
        )
        .unwrap();
        let mut view = CachedCheckpointState::new(store.checkpoint_view().unwrap().1, max_bytes);
        let mut expected = MemoryState::default();
        let steps = [
            (0..9, 1),
            (3..12, 2),
            (5..KEYS, 3),
            (1..60, 4),
            (200..KEYS, 0),
            (7..200, 0),
        ];
        for (number, (numbers, nonce)) in (1..).zip(steps) {
            let (mut pending, before) = (PendingChanges::default(), contents(&expected));
            let mut diff = changes(numbers, nonce);
            update_root(&view, &mut diff).unwrap();
            expected.apply(&diff);
            pending.add(diff);
            let header = Header {
                number,
                ..Header::default()
            };
            let checkpoint = Checkpoint {
                genesis_hash: B256::ZERO,
                block_hash: header.hash_slow(),
                header,
                block_log_end: 0,
                validator_sets: Default::default(),
                newest_epoch_starts_at_next_block: false,
                record_due_in_next_block: None,
                highest_authority_generation: 0,
            };
            store.commit(&pending, &checkpoint).unwrap();
            let next = view.advance_to(store.checkpoint_view().unwrap().1, &pending.diff);
            if max_bytes > 1 << 20 {
                let cold =
                    CachedCheckpointState::new(store.checkpoint_view().unwrap().1, max_bytes);
                let is_cached = || {
                    let location = cold.locate::<U256>(Some(key(0)), &key(5)).unwrap();
                    matches!(location, LeafLocation::Cached(_))
                };
                assert!(!is_cached());
                cold.storage(&key(0), &key(5)).unwrap();
                assert!(is_cached(), "a single read did not cache its bucket");
            }
            assert!(contents(&view) == before, "old view, checkpoint {number}");
            assert!(
                contents(&next) == contents(&expected),
                "checkpoint {number}"
            );
            view = next;
        }
        let used = view.trie_cache.entries.weight();
        assert!(max_bytes < 1 << 20 || used > 0, "nothing was kept");
    }
}
