//! The store by itself: what is written once, what survives, what is refused.

mod contract;
mod system;
mod transfers;

use axolotl_common::{
    ChainId, ChainRef, Epoch, EpochRecord, Hash, KeyPair, ParamsChange,
    membership::RecordKind,
    recovery::{RegistryStart, StartId},
};
use axolotl_registry_core::{
    stored::{StoreWriteRefusal, StoredEpochState},
    types::recovery_state::{RecoveryBallotState, RecoveryIntent},
};

use super::*;

pub(super) fn event(id: u64) -> Event {
    Event {
        id,
        time: String::new(),
        kind: EventKind::Started,
        node: None,
        actor: None,
        code: "registry_started".into(),
        message: format!("event {id}"),
        data: None,
    }
}

/// Repeats a call while the store is in use: sled closes one a moment after it was dropped.
pub(super) fn once_closed<T>(
    mut call: impl FnMut() -> Result<T, StoreError>,
) -> Result<T, StoreError> {
    let begin = std::time::Instant::now();
    loop {
        match call() {
            Err(error) if error.is_in_use() && begin.elapsed().as_secs() < 20 => {
                std::thread::yield_now();
            }
            done => return done,
        }
    }
}

/// Writes down a start as the core does.
fn begin_start(store: &mut Store, id: StartId, at_ms: u64) -> StoredRegistryStart {
    let start = store.load().unwrap().next_start(id, at_ms);
    store.write(&StoreWrite::Start(start.clone())).unwrap();
    start
}

#[test]
fn a_proposed_raise_is_stored_as_it_is_and_is_also_read_from_behind_a_stand_in() {
    let chain = ChainRef {
        id: ChainId(7),
        genesis_hash: Hash([7; 32]),
    };
    let raise = serde_json::json!({ "values": { "oldest_release": "0.7" } });
    let record = EpochRecord {
        number: Epoch(1),
        kind: RecordKind::Params(ParamsChange::Set(serde_json::from_value(raise).unwrap())),
        ..EpochRecord::genesis(&chain, Vec::new())
    };
    let signed = record.sign(&chain, &KeyPair::from_seed(&[1; 32]));
    let stored_value = |store: &Store| -> serde_json::Value {
        let key = records::key(Epoch(1));
        let bytes = store.backend.get(StoreTable::Records, &key).unwrap();
        decode("records", &bytes.unwrap()).unwrap()
    };

    let dir = tempfile::tempdir().unwrap();
    let mut store = Store::open(dir.path()).unwrap();
    let proposal = StoreWrite::Record {
        signed: Box::new(signed.clone()),
        epoch: StoredEpochState {
            epoch_in_force: Epoch(0),
            pending_epoch: Some(Epoch(1)),
        },
    };
    store.write(&proposal).unwrap();
    assert_eq!(stored_value(&store), serde_json::json!(signed));

    // Store the same proposal as release 0.7 does.
    let stand_in = EpochRecord {
        kind: RecordKind::Planned,
        expiry_height: Some(signed.record.starts_after_height),
        ..signed.record.clone()
    };
    let mut value = serde_json::json!(stand_in.with_signature(signed.authority_signature));
    value["proposed"] = serde_json::json!(signed);
    let mut batch = StoreWriteBatch::default();
    batch.put(StoreTable::Records, records::key(Epoch(1)), &value);
    store.commit(batch).unwrap();
    assert_eq!(store.load().unwrap().epoch_records[&Epoch(1)], signed);

    // A further signature replaces the stand-in.
    let signature = StoreWrite::Signature(Box::new(signed.clone()));
    store.write(&signature).unwrap();
    assert_eq!(stored_value(&store), serde_json::json!(signed));
}

#[test]
fn a_store_whose_creation_was_interrupted_opens_as_an_empty_store() {
    let whole = tempfile::tempdir().unwrap();
    drop(Store::open(whole.path()).unwrap());
    let settings = std::fs::read(whole.path().join("conf")).unwrap();
    // The last four bytes are the checksum, which sled writes separately.
    for length in [0, 9, settings.len() - 4, settings.len()] {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("conf"), &settings[..length]).unwrap();
        let store = Store::open(dir.path()).unwrap_or_else(|error| panic!("{length}: {error}"));
        assert!(store.is_vacant().unwrap());
    }
}

#[test]
fn a_store_whose_opening_was_interrupted_loses_no_data() {
    let dir = tempfile::tempdir().unwrap();
    let unfinished = dir.path().join("snap.00000000FFFFFFFF.generating");
    for (starts, length) in [0, 9, 100, 0].into_iter().enumerate() {
        let mut store = Store::open(dir.path()).unwrap_or_else(|error| panic!("{error}"));
        assert!(!unfinished.exists());
        assert_eq!(store.load().unwrap().registry_starts.len(), starts);
        begin_start(&mut store, StartId([starts as u8; 16]), 5);
        std::fs::write(&unfinished, vec![1; length]).unwrap();
        assert!(Store::open(dir.path()).is_err());
        assert!(unfinished.exists(), "a second process removed it");
    }
}

#[test]
fn the_registry_start_counter_increases_and_the_store_cannot_be_opened_twice() {
    let dir = tempfile::tempdir().unwrap();
    for expected in 1..=3 {
        let mut store = Store::open(dir.path()).unwrap();
        let id = StartId([expected; 16]);
        let start = begin_start(&mut store, id, 5);
        assert_eq!(start.start_number, u64::from(expected));
        // The clock stands still, or was set back: the time of a start grows all the same.
        assert_eq!(start.started_at_ms, 4 + u64::from(expected));
        assert!(Store::open(dir.path()).is_err());
    }
    let store = Store::open(dir.path()).unwrap();
    assert_eq!(store.load().unwrap().registry_starts.len(), 3);
    assert_eq!(store.store_id().unwrap().len(), 16);
}

#[test]
fn the_stored_authority_key_cannot_be_overwritten() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = Store::open(dir.path()).unwrap();
    let (one, two) = (PublicKey([1; 32]), PublicKey([2; 32]));
    store.write(&StoreWrite::Authority(one)).unwrap();
    assert!(matches!(
        store.write(&StoreWrite::Authority(two)),
        Err(StoreError::Refused(StoreWriteRefusal::WrittenOnce(
            "authority"
        )))
    ));
    assert_eq!(store.authority().unwrap(), Some(one));
}

#[test]
fn a_store_with_an_unknown_format_version_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = Store::open(dir.path()).unwrap();
    store.put_meta("format", &99u32).unwrap();
    drop(store);
    assert!(matches!(
        Store::open(dir.path()),
        Err(StoreError::Format { found: 99 })
    ));
}

fn start(counter: u64, id: u8) -> RegistryStart {
    RegistryStart {
        start_number: counter,
        id: StartId([id; 16]),
    }
}

fn ledger(ballot: Ballot) -> RecoveryBallotState {
    RecoveryBallotState::default().with_intent(RecoveryIntent {
        ballot,
        seal_through_epoch: Epoch(0),
        has_ordered_validators_to_seal: false,
        is_checking_for_unsealed_quorum: false,
        assumes_honest_survivors: false,
        accepts_block_loss: false,
        is_takeover: false,
    })
}

#[test]
fn a_recovery_record_is_written_once_and_only_by_the_newest_recovery_attempt() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = Store::open(dir.path()).unwrap();
    let chain = ChainRef {
        id: ChainId(7),
        genesis_hash: Hash([7; 32]),
    };
    let record = |number| {
        let record = EpochRecord {
            number: Epoch(number),
            ..EpochRecord::genesis(&chain, Vec::new())
        };
        record.sign(&chain, &KeyPair::from_seed(&[9; 32]))
    };
    let epoch = |number| StoredEpochState {
        epoch_in_force: Epoch(0),
        pending_epoch: Some(Epoch(number)),
    };
    let (old, new) = (
        Ballot {
            opening_registry_run: start(1, 1),
            attempt_number: 1,
        },
        Ballot {
            opening_registry_run: start(1, 1),
            attempt_number: 2,
        },
    );
    store.write(&StoreWrite::BallotState(ledger(new))).unwrap();
    let recovered = |ballot| StoreWrite::RecoveryRecord {
        ballot,
        signed: Box::new(record(1)),
        epoch: epoch(1),
    };
    let refused = store.write(&recovered(old));
    assert!(
        matches!(
            refused,
            Err(StoreError::Refused(StoreWriteRefusal::OldBallot(_)))
        ),
        "{refused:?}"
    );
    assert!(store.load().unwrap().epoch_records.is_empty());
    assert!(store.load().unwrap().ballot_state.current_attempt.is_some());
    store.write(&recovered(new)).unwrap();
    let stored = store.load().unwrap();
    assert_eq!(
        stored.ballot_state.current_attempt, None,
        "closed in the same transaction"
    );
    assert_eq!(stored.epoch_state.pending_epoch, Some(Epoch(1)));
    let again = store.write(&recovered(new));
    assert!(
        matches!(
            again,
            Err(StoreError::Refused(StoreWriteRefusal::WrittenOnce(
                "records"
            )))
        ),
        "{again:?}"
    );
}

#[test]
fn a_takeover_adds_another_registrys_start_records_and_keeps_the_stores_own() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = Store::open(dir.path()).unwrap();
    let own = begin_start(&mut store, StartId([1; 16]), 5).start();
    // The foreign start has the counter of an own one.
    let added = [start(1, 2), start(2, 3)];
    let next = Ballot {
        opening_registry_run: added[1],
        attempt_number: 1,
    };
    let starts = added.map(|start| StoredRegistryStart {
        start_number: start.start_number,
        random_id: start.id,
        started_at_ms: 6,
    });
    let taken = StoreWrite::TakeOver {
        new_registry_starts: starts.to_vec(),
        ballot_state: ledger(next),
    };
    store.write(&taken).unwrap();
    let memory = store.load().unwrap().recovery();
    assert_eq!(memory.registry_starts, [own, added[0], added[1]]);
    assert_eq!(memory.ballot_state.newest(), Some(next));
    assert_eq!(begin_start(&mut store, StartId([4; 16]), 7).start_number, 3);
}

#[test]
fn the_log_is_compacted_without_sleds_flusher() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = Store::open(dir.path()).unwrap();
    for round in 0..8_000 {
        let mut event = event(round % 20);
        event.message = format!("{round:4000}");
        store.put_event(&event).unwrap();
        if round % 100 == 0 {
            store.write(&StoreWrite::HighestNumber(round)).unwrap();
        }
    }
    let bytes = dir.path().join("db").metadata().unwrap().len();
    assert!(bytes < 16_000_000, "{bytes} bytes after writing 32 MB");
}

#[test]
fn a_store_opens_right_after_it_was_closed() {
    // On a disk, the syncs give sled's threads the time to finish.
    let dir = tempfile::tempdir_in("/dev/shm").unwrap();
    for number in 0..100 {
        let mut store = Store::open(dir.path()).unwrap();
        assert_eq!(store.load().unwrap().highest_node_number, number);
        store.write(&StoreWrite::HighestNumber(number + 1)).unwrap();
    }
}

#[test]
fn a_new_store_is_closed_to_other_users() {
    use std::os::unix::fs::MetadataExt;

    let data_dir = tempfile::tempdir().unwrap();
    let store_dir = directory(data_dir.path());

    Store::open(&store_dir).unwrap();
    let mode = std::fs::metadata(&store_dir).unwrap().mode();
    assert_eq!(mode & 0o777, 0o700);
}
