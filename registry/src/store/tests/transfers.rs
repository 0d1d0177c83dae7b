//! A move leaves at most one store enabled, wherever it is interrupted.

use tempfile::TempDir;

use super::*;
use crate::store::transfer::transfer;

fn empty(home: &TempDir, name: &str) -> Store {
    Store::open_any(&home.path().join(name)).unwrap()
}

/// Returns a store with a chain, a start and a lease.
fn of_chain(home: &TempDir, name: &str) -> Store {
    let mut store = empty(home, name).prepare().unwrap();
    let chain = ChainRef {
        id: ChainId(7),
        genesis_hash: Hash([7; 32]),
    };
    let record = EpochRecord::genesis(&chain, Vec::new());
    let genesis = StoredGenesis {
        document: serde_json::json!({ "name": name }),
        full_document_hash: None,
        genesis_epoch_record: record.sign(&chain, &KeyPair::from_seed(&[9; 32])),
    };
    store
        .write(&StoreWrite::Genesis(Box::new(genesis)))
        .unwrap();
    let start = begin_start(&mut store, StartId([1; 16]), 5).start();
    store
        .set_lease(Ballot {
            opening_registry_run: start,
            attempt_number: 0,
        })
        .unwrap();
    store
}

#[test]
fn an_interrupted_store_transfer_can_be_resumed_and_never_leaves_two_usable_stores() {
    for (of_source, write) in [(false, 1), (true, 1), (false, 2)] {
        let home = tempfile::tempdir().unwrap();
        let (mut source, mut target) = (of_chain(&home, "source"), empty(&home, "target"));
        let expected = source.load().unwrap();
        (if of_source { &mut source } else { &mut target }).fail_at(write);
        let error = transfer(&mut source, &mut target).unwrap_err();
        assert!(matches!(error, StoreError::Injected(_)), "{error}");
        assert!(target.check_usable().is_err());

        (
            source.injected_failure_from_write,
            target.injected_failure_from_write,
        ) = (None, None);
        transfer(&mut source, &mut target).unwrap();
        assert_eq!(target.load().unwrap(), expected);
        assert_eq!(target.lease().unwrap(), None);
        assert!(source.is_moved().unwrap());

        let mut second = empty(&home, "second");
        let error = transfer(&mut source, &mut second).unwrap_err();
        assert!(matches!(error, StoreError::Moved { .. }), "{error}");
        assert!(second.check_usable().is_err());
    }
}

#[test]
fn a_store_transferred_back_keeps_its_later_writes_and_never_overwrites_another_chains_store() {
    let home = tempfile::tempdir().unwrap();
    let (mut first, mut away) = (of_chain(&home, "first"), empty(&home, "away"));
    transfer(&mut first, &mut away).unwrap();
    away.write(&StoreWrite::HighestNumber(9)).unwrap();
    // Repeating a finished move changes nothing.
    transfer(&mut first, &mut away).unwrap();

    let mut other = of_chain(&home, "other");
    for target in [&mut away, &mut first] {
        let error = transfer(&mut other, target).unwrap_err();
        assert!(matches!(error, StoreError::Occupied { .. }), "{error}");
    }
    transfer(&mut away, &mut first).unwrap();
    assert_eq!(first.load().unwrap().highest_node_number, 9);
    // Both ends hold the id of the move back, which must not enable the disabled one.
    assert!(away.is_moved().unwrap());
    first.check_usable().unwrap();
}
