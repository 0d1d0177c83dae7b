//! A copy holds everything but the start that it was taken from, and takes the place of no other store.

use axolotl_common::recovery::{Ballot, StartId};
use axolotl_registry_core::{
    stored::{StoreWrite, StoredValidatorTarget},
    types::recovery_state::RecoveryIntent,
};

use super::*;
use crate::store::{encode, tests::once_closed};

/// A store with two starts, each with a ballot.
fn filled(dir: &Path) -> Store {
    let mut store = Store::open(dir).unwrap();
    store
        .write(&StoreWrite::Authority(PublicKey([1; 32])))
        .unwrap();
    store.write(&StoreWrite::HighestNumber(7)).unwrap();
    let target = StoredValidatorTarget {
        requested_validators: 5,
        configured_validators_at_request: 4,
    };
    store.write(&StoreWrite::ValidatorTarget(target)).unwrap();
    for id in [1, 2] {
        let stored = store.load().unwrap();
        let start = stored.next_start(StartId([id; 16]), 5);
        store.write(&StoreWrite::Start(start.clone())).unwrap();
        let ballot = Ballot {
            opening_registry_run: start.start(),
            attempt_number: 1,
        };
        let ledger = stored.ballot_state.with_intent(RecoveryIntent {
            ballot,
            seal_through_epoch: axolotl_common::Epoch(0),
            has_ordered_validators_to_seal: false,
            is_checking_for_unsealed_quorum: false,
            assumes_honest_survivors: false,
            accepts_block_loss: false,
            is_takeover: false,
        });
        store.write(&StoreWrite::BallotState(ledger)).unwrap();
    }
    store
}

#[test]
fn a_restored_store_equals_the_original_except_for_the_record_of_the_latest_registry_run() {
    let dir = tempfile::tempdir().unwrap();
    let (from, to) = (dir.path().join("from"), dir.path().join("to"));
    let store = filled(&from);
    let copy = store.copy().unwrap();
    // As in a file.
    let copy: StoreCopy = decode("copy", &encode(&copy)).unwrap();
    assert_eq!(copy.authority, Some(PublicKey([1; 32])));
    Store::restore(&to, &copy).unwrap();

    let mut expected = store.load().unwrap();
    let (newest, _) = expected.registry_starts.pop_last().unwrap();
    expected.ballot_state = expected.ballot_state.without_start(newest);
    assert_eq!(expected.ballot_state.current_attempt, None);
    assert_eq!(expected.ballot_state.highest_per_registry_start.len(), 1);
    let restored = reopened(&to);
    assert_eq!(restored.load().unwrap(), expected);
    assert_eq!(restored.store_id().unwrap(), store.store_id().unwrap());
}

fn reopened(dir: &Path) -> Store {
    once_closed(|| Store::open(dir)).unwrap()
}

#[test]
fn a_restore_refuses_to_overwrite_a_store_but_replaces_a_half_restored_one() {
    let dir = tempfile::tempdir().unwrap();
    let (from, to) = (dir.path().join("from"), dir.path().join("to"));
    let store = filled(&from);
    let copy = store.copy().unwrap();
    let error = Store::restore(&from, &copy).unwrap_err();
    assert!(error.is_in_use(), "{error}");
    drop(store);
    let error = once_closed(|| Store::restore(&from, &copy)).unwrap_err();
    let exists = matches!(error, StoreError::Exists { starts: 2, .. });
    assert!(exists, "{error}");

    let mut half = Store::open_any(&to).unwrap();
    let mut batch = StoreWriteBatch::default();
    batch.put_meta("format", &UNFINISHED);
    batch.put(StoreTable::Nodes, "node9", &"of another copy");
    half.commit(batch).unwrap();
    drop(half);
    once_closed(|| Store::restore(&to, &copy)).unwrap();
    assert!(reopened(&to).load().unwrap().nodes.is_empty());
}

#[test]
fn restoring_a_copy_with_a_newer_format_or_an_unknown_table_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let (from, to) = (dir.path().join("from"), dir.path().join("to"));
    let copy = filled(&from).copy().unwrap();
    let newer = StoreCopy {
        layout_version: FORMAT + 1,
        ..copy.clone()
    };
    let error = Store::restore(&to, &newer).unwrap_err();
    assert!(matches!(error, StoreError::Format { .. }), "{error}");
    let mut other = copy;
    other.trees.insert("unheard of".to_owned(), Entries::new());
    let error = Store::restore(&to, &other).unwrap_err();
    assert!(matches!(error, StoreError::UnknownEntry { .. }), "{error}");
    let error = once_closed(|| Store::open(&to)).unwrap_err();
    assert!(matches!(error, StoreError::Unfinished { .. }), "{error}");
}
