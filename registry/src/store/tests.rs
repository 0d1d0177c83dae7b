//! The store by itself: what is written once, what survives, what is refused.

use axolotl_common::{
    ChainId, ChainRef, Epoch, EpochRecord, Evidence, Hash, Height, KeyPair, Member, NodeId, Round,
    VolumeId, VoteKind,
    recovery::{Ballot, RegistryStart, StartId, Statement},
    votes::{SignedVote, Vote},
};
use axolotl_registry_core::{
    instance::Origin,
    stored::{StoredEpoch, StoredGenesis, StoredTarget, Write},
    types::{
        kept::Release,
        ledger::{Intent, Ledger},
        node::Swap,
    },
};

use super::*;

fn event(id: u64) -> Event {
    Event {
        id,
        time: String::new(),
        kind: EventKind::Started,
        node: None,
        code: "registry_started".into(),
        message: format!("event {id}"),
        data: None,
    }
}

/// Writes down a start as the core does.
fn begin_start(store: &mut Store, id: StartId, at_ms: u64) -> StartRecord {
    let start = store.load().unwrap().next_start(id, at_ms);
    store.write(&Write::Start(start.clone())).unwrap();
    start
}

#[test]
fn a_creation_that_was_cut_short_starts_over() {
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
fn starts_count_up_and_a_second_process_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    for expected in 1..=3 {
        let mut store = Store::open(dir.path()).unwrap();
        let id = StartId([expected; 16]);
        let start = begin_start(&mut store, id, 5);
        assert_eq!(start.counter, u64::from(expected));
        // The clock stands still, or was set back: the time of a start grows all the same.
        assert_eq!(start.at_ms, 4 + u64::from(expected));
        assert!(Store::open(dir.path()).is_err());
    }
    let store = Store::open(dir.path()).unwrap();
    assert_eq!(store.load().unwrap().starts.len(), 3);
    assert_eq!(store.store_id().unwrap().len(), 16);
}

#[test]
fn the_authority_is_written_once() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = Store::open(dir.path()).unwrap();
    let (one, two) = (PublicKey([1; 32]), PublicKey([2; 32]));
    store.write(&Write::Authority(one)).unwrap();
    assert!(matches!(
        store.write(&Write::Authority(two)),
        Err(StoreError::Refused(WriteRefusal::WrittenOnce("authority")))
    ));
    assert_eq!(store.authority().unwrap(), Some(one));
}

#[test]
fn the_ring_of_events_is_bounded() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = Store::open(dir.path()).unwrap();
    let total = MAX_EVENTS as u64 + 20;
    for id in 1..=total {
        store.put_event(&event(id)).unwrap();
    }
    let all = store.events_after(0, usize::MAX).unwrap();
    assert_eq!((all.len(), all[0].id), (MAX_EVENTS, 21));
    let tail = store.events_after(total - 2, 10).unwrap();
    assert_eq!(tail.len(), 2);
    assert!(store.events_after(u64::MAX, 10).unwrap().is_empty());
}

#[test]
fn another_format_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path()).unwrap();
    store.put_meta("format", &99u32).unwrap();
    drop(store);
    assert!(matches!(
        Store::open(dir.path()),
        Err(StoreError::Format { found: 99 })
    ));
}

fn start(counter: u64, id: u8) -> RegistryStart {
    RegistryStart {
        counter,
        id: StartId([id; 16]),
    }
}

fn ledger(ballot: Ballot) -> Ledger {
    Ledger::default().with(Intent {
        ballot,
        epoch: Epoch(0),
        sealing: false,
        asking: false,
        consent: false,
        forced: false,
        take_over: false,
    })
}

#[test]
fn a_recovery_record_is_written_once_and_under_the_newest_ballot_only() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = Store::open(dir.path()).unwrap();
    let chain = ChainRef {
        id: ChainId(7),
        genesis: Hash([7; 32]),
    };
    let record = |number| {
        let record = EpochRecord {
            number: Epoch(number),
            ..EpochRecord::genesis(&chain, Vec::new())
        };
        record.sign(&chain, &KeyPair::from_seed(&[9; 32]))
    };
    let epoch = |number| StoredEpoch {
        in_force: Epoch(0),
        pending: Some(Epoch(number)),
    };
    let (old, new) = (
        Ballot {
            start: start(1, 1),
            attempt: 1,
        },
        Ballot {
            start: start(1, 1),
            attempt: 2,
        },
    );
    store.write(&Write::Ledger(ledger(new))).unwrap();
    let recovered = |ballot| Write::RecoveryRecord {
        ballot,
        signed: Box::new(record(1)),
        epoch: epoch(1),
    };
    let refused = store.write(&recovered(old));
    assert!(
        matches!(
            refused,
            Err(StoreError::Refused(WriteRefusal::OldBallot(_)))
        ),
        "{refused:?}"
    );
    assert!(store.load().unwrap().records.is_empty());
    assert!(store.load().unwrap().ledger.intent.is_some());
    store.write(&recovered(new)).unwrap();
    let stored = store.load().unwrap();
    assert_eq!(stored.ledger.intent, None, "closed in the same transaction");
    assert_eq!(stored.epoch.pending, Some(Epoch(1)));
    let again = store.write(&recovered(new));
    assert!(
        matches!(
            again,
            Err(StoreError::Refused(WriteRefusal::WrittenOnce("records")))
        ),
        "{again:?}"
    );
}

#[test]
fn starts_that_were_taken_over_from_stand_beside_the_own_ones() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = Store::open(dir.path()).unwrap();
    let own = begin_start(&mut store, StartId([1; 16]), 5).start();
    // The foreign start has the counter of an own one.
    let added = [start(1, 2), start(2, 3)];
    let next = Ballot {
        start: added[1],
        attempt: 1,
    };
    let starts = added.map(|start| StartRecord {
        counter: start.counter,
        id: start.id,
        at_ms: 6,
    });
    let taken = Write::TakeOver {
        starts: starts.to_vec(),
        ledger: ledger(next),
    };
    store.write(&taken).unwrap();
    let memory = store.load().unwrap().recovery();
    assert_eq!(memory.starts, [own, added[0], added[1]]);
    assert_eq!(memory.ledger.newest(), Some(next));
    assert_eq!(begin_start(&mut store, StartId([4; 16]), 7).counter, 3);
}

#[test]
fn each_write_does_what_the_core_says_of_it() {
    let chain = ChainRef {
        id: ChainId(7),
        genesis: Hash([7; 32]),
    };
    let authority = KeyPair::from_seed(&[9; 32]);
    let signed = |number| {
        let record = EpochRecord {
            number: Epoch(number),
            ..EpochRecord::genesis(&chain, Vec::new())
        };
        Box::new(record.sign(&chain, &authority))
    };
    let epoch = |number| StoredEpoch {
        in_force: Epoch(number),
        pending: None,
    };
    let node = |number: u8| {
        let member = Member {
            node_id: NodeId::numbered(number.into()),
            public_key: PublicKey([number; 32]),
            volume_id: VolumeId([number; 16]),
        };
        NodeRecord::of_member(&member, number.into())
    };
    let managed = |number| ManagedRecord::new(number, Origin::Registry);
    let genesis = Box::new(StoredGenesis {
        document: serde_json::json!({ "chainId": 7 }),
        hash: None,
        record: *signed(0),
    });
    let ballot = |attempt| Ballot {
        start: start(1, 1),
        attempt,
    };
    let record = |counter| StartRecord {
        counter,
        id: StartId([counter as u8; 16]),
        at_ms: counter,
    };
    let statement = |sealed| {
        let statement = Statement {
            author: authority.public(),
            volume: VolumeId([9; 16]),
            sealed: Epoch(sealed),
            ballot: ballot(1),
            head: Height(0),
            head_hash: chain.genesis,
            certificate: None,
            governing: Epoch(0),
            lock: None,
            last_vote: None,
            seen: Vec::new(),
        };
        Box::new(SignedStatement {
            statement,
            signature: authority.sign(b"statement"),
            seal_signature: authority.sign(b"seal"),
        })
    };
    let target = StoredTarget {
        target: 5,
        setting: 4,
    };
    let kept = |number| KeptData {
        archive: false,
        node: NodeId::numbered(number),
        voted: true,
        conflict: false,
        head: Height(9),
        oldest: Height(3),
        removed_ms: 5,
        key_destroyed: false,
        release: Release::Time,
    };
    let vote = |block| {
        let vote = Vote {
            epoch: Epoch(0),
            height: Height(5),
            round: Round(0),
            kind: VoteKind::Prevote,
            block,
            validator: authority.public(),
        };
        let signature = authority.sign(&vote.sign_bytes(&chain));
        SignedVote { vote, signature }
    };
    let equivocation = Equivocation {
        evidence: Evidence::Votes {
            first: vote(None),
            second: vote(Some(Hash([1; 32]))),
        },
        reporter: NodeId::numbered(1),
    };
    let writes = [
        Write::Start(record(1)),
        Write::Authority(authority.public()),
        Write::Authority(PublicKey([1; 32])),
        Write::ForeignGenesis(Hash([5; 32])),
        Write::Genesis(genesis.clone()),
        Write::Genesis(genesis),
        Write::Shutdown(true),
        Write::Nodes(vec![node(1), node(2)]),
        Write::Managed(vec![managed(1), managed(2), managed(10)]),
        Write::Forget {
            managed: NodeId::numbered(2),
            node: Some(NodeId::numbered(1)),
        },
        Write::HighestNumber(10),
        Write::Keep(kept(2)),
        Write::Keep(kept(3)),
        Write::Erased(NodeId::numbered(2)),
        Write::Equivocation(Box::new(equivocation)),
        Write::Swap(Swap {
            replaced: PublicKey([1; 32]),
            incarnation: 3,
            successor: PublicKey([2; 32]),
            at_ms: 7,
        }),
        Write::Target(target),
        Write::Observers(2),
        Write::Epoch(epoch(0)),
        Write::Record {
            signed: signed(1),
            epoch: epoch(1),
        },
        Write::Record {
            signed: signed(1),
            epoch: epoch(9),
        },
        Write::Learned {
            signed: signed(1),
            epoch: epoch(0),
        },
        Write::Ledger(ledger(ballot(2))),
        Write::Statement(statement(1)),
        Write::Statement(statement(2)),
        Write::RecoveryRecord {
            ballot: ballot(1),
            signed: signed(2),
            epoch: epoch(2),
        },
        Write::RecoveryRecord {
            ballot: ballot(2),
            signed: signed(2),
            epoch: epoch(2),
        },
        Write::TakeOver {
            starts: vec![record(2), record(300)],
            ledger: ledger(ballot(3)),
        },
    ];
    let dir = tempfile::tempdir().unwrap();
    let mut store = Store::open(dir.path()).unwrap();
    let mut expected = Stored::default();
    let mut refused = 0;
    for write in &writes {
        match (store.write(write), expected.write(write)) {
            (Ok(()), Ok(())) => {}
            (Err(StoreError::Refused(found)), Err(refusal)) => {
                assert_eq!(found, refusal, "{write:?}");
                refused += 1;
            }
            other => panic!("{write:?}: {other:?}"),
        }
        assert_eq!(store.load().unwrap(), expected, "{write:?}");
    }
    assert_eq!(refused, 4);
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
            store.write(&Write::HighestNumber(round)).unwrap();
        }
    }
    let bytes = dir.path().join("db").metadata().unwrap().len();
    assert!(bytes < 16_000_000, "{bytes} bytes after writing 32 MB");
}
