//! What every backend must do. `system` runs it against etcd.

use axolotl_common::{
    EquivocationEvidence, Height, Member, NodeId, Round, VolumeId, VoteKind,
    recovery::SealStatement,
    votes::{SignedVote, Vote},
};
use axolotl_registry_core::{
    features::history::types::Release, instance::InstanceOrigin, stored::StoredValidatorTarget,
    types::node::UnheardValidatorReplacement,
};

use axolotl_registry_core::types::admin_call::{AuditKey, AuditTrailChange};

use super::*;

/// A reservation as it is stored. Later releases must read it.
const FLOOR: &str = r#"{"depths":{
    "0x0101010101010101010101010101010101010101010101010101010101010101":"all",
    "0x0202020202020202020202020202020202020202020202020202020202020202":{"blocks":1000}
},"is_loss_presumed":true}"#;
const RESERVATION: &str =
    r#"{"zone":"m1","stage":"held","until_ms":7,"expired":false,"nodes":["node1"],"replicas":3}"#;

/// Returns writes of every kind, of which a store refuses four.
fn writes() -> Vec<StoreWrite> {
    let chain = ChainRef {
        id: ChainId(7),
        genesis_hash: Hash([7; 32]),
    };
    let authority = KeyPair::from_seed(&[9; 32]);
    let signed = |number| {
        let record = EpochRecord {
            number: Epoch(number),
            ..EpochRecord::genesis(&chain, Vec::new())
        };
        Box::new(record.sign(&chain, &authority))
    };
    let epoch = |number| StoredEpochState {
        epoch_in_force: Epoch(number),
        pending_epoch: None,
    };
    let node = |number: u8| {
        let member = Member {
            node_id: NodeId::numbered(number.into()),
            public_key: PublicKey([number; 32]),
            volume_id: VolumeId([number; 16]),
        };
        NodeRecord::of_member(&member, number.into())
    };
    let managed = |number| StoredManagedNode::new(number, InstanceOrigin::Registry);
    let genesis = Box::new(StoredGenesis {
        document: serde_json::json!({ "chainId": 7 }),
        full_document_hash: None,
        genesis_epoch_record: *signed(0),
    });
    let ballot = |attempt| Ballot {
        opening_registry_run: start(1, 1),
        attempt_number: attempt,
    };
    let record = |counter| StoredRegistryStart {
        start_number: counter,
        random_id: StartId([counter as u8; 16]),
        started_at_ms: counter,
    };
    let statement = |sealed| {
        let statement = SealStatement {
            author: authority.public(),
            volume_id: VolumeId([9; 16]),
            sealed_epoch: Epoch(sealed),
            ballot: ballot(1),
            head_height: Height(0),
            head_hash: chain.genesis_hash,
            head_certificate: None,
            epoch_of_next_block: Epoch(0),
            lock: None,
            last_vote: None,
            highest_peer_votes: Vec::new(),
        };
        Box::new(SignedSealStatement {
            statement,
            signature: authority.sign(b"statement"),
            seal_note_signature: authority.sign(b"seal"),
        })
    };
    let target = StoredValidatorTarget {
        requested_validators: 5,
        configured_validators_at_request: 4,
    };
    let kept = |number| KeptData {
        was_archive_node: false,
        node: NodeId::numbered(number),
        was_validator: true,
        contradicts_authority_record: false,
        head_height: Height(9),
        oldest_held_height: Height(3),
        removed_at_unix_ms: 5,
        is_key_destroyed: false,
        operator_release_state: Release::Time,
        ordered_step: None,
        file_system_id: None,
    };
    let vote = |block| {
        let vote = Vote {
            epoch: Epoch(0),
            height: Height(5),
            round: Round(0),
            kind: VoteKind::Prevote,
            block_hash: block,
            validator: authority.public(),
        };
        let signature = authority.sign(&vote.sign_bytes(&chain));
        SignedVote { vote, signature }
    };
    let equivocation = Equivocation {
        evidence: EquivocationEvidence::Votes {
            first: vote(None),
            second: vote(Some(Hash([1; 32]))),
        },
        reporter: NodeId::numbered(1),
    };
    let small = [
        StoreWrite::Start(record(1)),
        StoreWrite::Authority(authority.public()),
        StoreWrite::Authority(PublicKey([1; 32])),
        StoreWrite::ForeignGenesis(Hash([5; 32])),
        StoreWrite::Genesis(genesis.clone()),
        StoreWrite::Genesis(genesis),
        StoreWrite::Shutdown(true),
        StoreWrite::Nodes(vec![node(1), node(2)]),
        StoreWrite::ManagedNodes(vec![managed(1), managed(2), managed(10)]),
        StoreWrite::ForgetNode {
            managed_node_label: NodeId::numbered(2),
            node: Some(NodeId::numbered(1)),
        },
        StoreWrite::Nodes(vec![node(3), node(4)]),
        StoreWrite::RelabelNode {
            old_label: NodeId::numbered(3),
            record: Box::new(node(5)),
        },
        StoreWrite::ExpireNode(NodeId::numbered(4)),
        StoreWrite::HighestNumber(10),
        audit(&[1, 2], &[]),
        audit(&[2, 3], &[1]),
        StoreWrite::RetainedData(kept(2)),
        StoreWrite::RetainedData(kept(3)),
        StoreWrite::DataErased(NodeId::numbered(2)),
        StoreWrite::Equivocation(Box::new(equivocation)),
        StoreWrite::LostVotesSwap(UnheardValidatorReplacement {
            replaced_validator_key: PublicKey([1; 32]),
            replaced_node_incarnation: 3,
            successor_key: PublicKey([2; 32]),
            decided_at_ms: 7,
        }),
        StoreWrite::ValidatorTarget(target),
        StoreWrite::Observers(2),
        StoreWrite::SeenReleases(
            serde_json::from_str(r#"{"baseline":"a:1","settled":"a:2"}"#).unwrap(),
        ),
        StoreWrite::AcceptedLoss(
            axolotl_registry_core::features::history::types::AcceptedLoss {
                blocks: axolotl_common::BlockRanges::of(Height(1), Height(9)),
                last_included_restore_epoch: Epoch(3),
            },
        ),
        StoreWrite::Maintenance(serde_json::from_str(RESERVATION).unwrap()),
        StoreWrite::HistoryFloor(serde_json::from_str(FLOOR).unwrap()),
        StoreWrite::Maintenance(None),
        StoreWrite::Maintenance(serde_json::from_str(RESERVATION).unwrap()),
        StoreWrite::Epoch(epoch(0)),
        StoreWrite::Record {
            signed: signed(1),
            epoch: epoch(1),
        },
        StoreWrite::Record {
            signed: signed(1),
            epoch: epoch(9),
        },
        StoreWrite::LearnedRecord {
            signed: signed(1),
            epoch: epoch(0),
        },
        StoreWrite::BallotState(ledger(ballot(2))),
        StoreWrite::Statement(statement(1)),
        StoreWrite::Statement(statement(2)),
        StoreWrite::RecoveryRecord {
            ballot: ballot(1),
            signed: signed(2),
            epoch: epoch(2),
        },
        StoreWrite::RecoveryRecord {
            ballot: ballot(2),
            signed: signed(2),
            epoch: epoch(2),
        },
        StoreWrite::TakeOver {
            new_registry_starts: vec![record(2), record(300)],
            ballot_state: ledger(ballot(3)),
        },
    ];
    // Beyond the bytes and the operations of one transaction in etcd; then the value shrinks again.
    let with_ballots = |count| {
        let ballots = (0..count).map(|counter| Ballot {
            opening_registry_run: start(counter, 1),
            attempt_number: 1,
        });
        StoreWrite::BallotState(RecoveryBallotState {
            highest_per_registry_start: ballots.collect(),
            ..RecoveryBallotState::default()
        })
    };
    let large = [
        StoreWrite::Nodes((1..=255).map(node).collect()),
        with_ballots(25_000),
        with_ballots(1),
    ];
    small.into_iter().chain(large).collect()
}

/// Checks a backend. Each call of `open` returns the same store, as a new process would find it.
pub(super) fn check(mut open: impl FnMut() -> Store) {
    let mut store = open();
    let (mut expected, mut refused) = (StoreContents::default(), 0);
    for (index, write) in writes().iter().enumerate() {
        match (store.write(write), expected.write(write)) {
            (Ok(()), Ok(())) => {}
            (Err(StoreError::Refused(found)), Err(refusal)) => {
                assert_eq!(found, refusal, "write {index}");
                refused += 1;
            }
            other => panic!("write {index}: {other:?}"),
        }
        assert!(store.load().unwrap() == expected, "write {index}");
        drop(store);
        store = open();
        assert!(store.load().unwrap() == expected, "write {index}, reopened");
    }
    assert_eq!(refused, 4);

    let (mut batch, full) = (StoreWriteBatch::default(), MAX_EVENTS as u64);
    for id in 1..full {
        batch.put(StoreTable::Events, id.to_be_bytes(), &event(id));
    }
    store.commit(batch).unwrap();
    for id in full..=full + 20 {
        store.put_event(&event(id)).unwrap();
    }
    store.sync().unwrap();
    drop(store);
    let mut store = open();
    let ids = store.events_after(0, usize::MAX).unwrap().into_iter();
    assert!(ids.map(|event| event.id).eq(21..=full + 20));
    assert_eq!(store.events_after(full + 18, 10).unwrap().len(), 2);
    assert!(store.events_after(u64::MAX, 10).unwrap().is_empty());

    for id in full + 21..=full + 25 {
        let mut leads = event(id);
        leads.kind = axolotl_common::registry_api::EventKind::Leader;
        store.put_event(&leads).unwrap();
    }
    let ids = store.events_after(0, usize::MAX).unwrap().into_iter();
    let expected = (22..=full + 20).chain([full + 25]);
    assert!(ids.map(|event| event.id).eq(expected));
}

fn audit(written: &[u64], removed: &[u64]) -> StoreWrite {
    StoreWrite::AuditTrail(AuditTrailChange {
        written_entries: written.iter().map(|id| event(*id)).collect(),
        removed_keys: removed.iter().map(|id| AuditKey::of(&event(*id))).collect(),
        needs_registry_backup: true,
    })
}

#[test]
fn the_sled_backend_passes_the_shared_store_conformance_checks() {
    let dir = tempfile::tempdir().unwrap();
    check(|| once_closed(|| Store::open(dir.path())).unwrap());
}
