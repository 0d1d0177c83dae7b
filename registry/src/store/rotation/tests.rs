//! What a rotation changes, and when it changes nothing.

use axolotl_common::{
    Approval, KeyPair, Member, NodeId, VolumeId,
    genesis::{GenesisDocument, dev_genesis},
    recovery::StartId,
};
use axolotl_registry_core::{
    kernel::failover::StorePosition,
    stored::{StoreWrite, StoredEpochState, StoredGenesis},
    types::{
        node::NodeRecord,
        recovery_state::{RecoveryBallotState, RecoveryIntent, StoreProvenance},
    },
};
use tempfile::TempDir;

use super::*;

/// Seeds of the authority key in the genesis, and of the offline keys.
const FIRST: u8 = 10;
const HOLDERS: [u8; 2] = [91, 92];

fn key(seed: u8) -> KeyPair {
    KeyPair::from_seed(&[seed; 32])
}

fn document() -> GenesisDocument {
    let members = [1u8, 2, 3, 4].map(|seed| Member {
        node_id: NodeId::numbered(seed.into()),
        public_key: key(seed).public(),
        volume_id: VolumeId([seed; 16]),
    });
    let keys = HOLDERS.map(|seed| key(seed).public());
    let chain = serde_json::json!({
        "validators": members, "authorityKey": key(FIRST).public(), "offlineKeys": { "keys": keys, "threshold": 2 },
    });
    GenesisDocument::from_value(dev_genesis(&serde_json::from_value(chain).unwrap(), 1)).unwrap()
}

fn appointment(seed: u8, generation: u64) -> Appointment {
    let mut new = Appointment {
        authority_generation: generation,
        authority_key: key(seed).public(),
        approvals: Vec::new(),
    };
    let (chain, decision) = (document().chain(), new.decision());
    new.approvals = HOLDERS
        .map(|seed| Approval::new(&chain, &decision, &key(seed)))
        .into();
    new
}

fn formed() -> (TempDir, Store) {
    let (dir, document) = (tempfile::tempdir().unwrap(), document());
    let mut store = Store::open(&dir.path().join("store")).unwrap();
    let signature = key(FIRST).sign(&document.first_epoch_record().sign_bytes(&document.chain()));
    let start = StoreContents::default().next_start(StartId([1; 16]), 5);
    store
        .set_lease(RecoveryBallotState::default().next_ballot(start.start()))
        .unwrap();
    for write in [
        StoreWrite::Authority(key(FIRST).public()),
        StoreWrite::Start(start),
        StoreWrite::JoinToken(TokenId::Issued([1; 8])),
        StoreWrite::Nodes(vec![NodeRecord::of_member(
            &document.axolotl().validators[0],
            1,
        )]),
        StoreWrite::Genesis(Box::new(StoredGenesis {
            document: document.value().clone(),
            full_document_hash: None,
            genesis_epoch_record: document.first_epoch_record().with_signature(signature),
        })),
    ] {
        store.write(&write).unwrap();
    }
    (dir, store)
}

/// Rotates without a witness that could vouch for the lease.
fn rotate(
    store: &mut Store,
    new: &Appointment,
    installed: &InstalledAuthority,
) -> Result<bool, RotationError> {
    super::rotate(store, new, installed, &StoreRollbackWitness::default())
}

fn refusal(store: &mut Store, new: &Appointment, installed: &InstalledAuthority) -> RotationError {
    let writes = store.writes();
    let error = rotate(store, new, installed).unwrap_err();
    assert_eq!(store.writes(), writes, "{error}");
    error
}

#[test]
fn a_key_rotation_changes_only_the_authority_key_join_token_and_lease_in_one_write() {
    let (_dir, mut store) = formed();
    let restored = RecoveryBallotState {
        store_provenance: StoreProvenance::Restored,
        ..RecoveryBallotState::default()
    };
    store.write(&StoreWrite::BallotState(restored)).unwrap();
    let (before, writes, new) = (store.load().unwrap(), store.writes(), appointment(11, 1));
    let installed = InstalledAuthority {
        key: before.authority_key,
        appointment: None,
    };
    assert!(rotate(&mut store, &new, &installed).unwrap());
    assert!(!rotate(&mut store, &new, &installed).unwrap());
    assert_eq!(store.writes(), writes + 1);
    let join_token = store.join_token().unwrap();
    assert_ne!(join_token, before.join_token);
    let expected = StoreContents {
        authority_key: Some(new.authority_key),
        join_token,
        ..before
    };
    assert_eq!(store.load().unwrap(), expected);
    assert_eq!(store.lease().unwrap(), None);
    assert_eq!(
        store.copy().unwrap().appointment().unwrap(),
        Some(Box::new(new))
    );
}

#[test]
fn a_key_rotation_keeps_the_lease_only_if_the_replica_has_missed_no_etcd_write() {
    // A replica watches two writes, and is stopped. A minute later, the command finds the store at `last_write`.
    for (last_write, stays) in [(2, true), (9, false)] {
        let mut witness = StoreRollbackWitness::default();
        for (last_write, at_ms) in [(1, 0), (2, 5_000), (last_write, 65_000)] {
            let position = StorePosition {
                etcd_cluster_id: 1,
                store_created_unix_ms: 0,
                last_write_revision: last_write,
                has_genesis: true,
            };
            witness.observe(position, at_ms..at_ms).unwrap();
        }
        let ((_dir, mut store), none, new) =
            (formed(), InstalledAuthority::default(), appointment(11, 1));
        let lease = store.lease().unwrap();
        assert!(lease.is_some() && !is_done(&store, &new, &none));
        assert!(super::rotate(&mut store, &new, &none, &witness).unwrap());
        assert!(is_done(&store, &new, &none));
        assert_eq!(store.lease().unwrap(), lease.filter(|_| stays));
    }
}

#[test]
fn a_key_rotation_needs_an_unused_key_all_required_approvals_and_a_higher_generation() {
    let ((_dir, mut store), none) = (formed(), InstalledAuthority::default());
    rotate(&mut store, &appointment(11, 1), &none).unwrap();
    rotate(&mut store, &appointment(12, 2), &none).unwrap();
    let mut partial = appointment(13, 3);
    partial.approvals.pop();
    let mut refused = |new, installed| refusal(&mut store, &new, installed);
    assert!(matches!(
        refused(partial, &none),
        RotationError::NotApproved
    ));
    for old in [appointment(11, 1), appointment(13, 2)] {
        assert!(matches!(refused(old, &none), RotationError::NotNewer(2)));
    }
    for seed in [FIRST, 11, 12] {
        assert!(matches!(
            refused(appointment(seed, 3), &none),
            RotationError::UsedKey(_)
        ));
    }
    let renewed = InstalledAuthority {
        key: None,
        appointment: Some(Box::new(appointment(12, 5))),
    };
    assert!(matches!(
        refused(appointment(13, 3), &renewed),
        RotationError::NotNewer(5)
    ));
    let foreign = InstalledAuthority {
        key: Some(key(77).public()),
        appointment: None,
    };
    assert!(matches!(
        refused(appointment(12, 2), &foreign),
        RotationError::ForeignKey(_)
    ));
}

#[test]
fn a_pending_epoch_record_or_a_recovery_prevents_a_key_rotation() {
    let ((_dir, mut store), none, new) =
        (formed(), InstalledAuthority::default(), appointment(11, 1));
    let epoch = StoredEpochState {
        epoch_in_force: Epoch(0),
        pending_epoch: Some(Epoch(1)),
    };
    store.write(&StoreWrite::Epoch(epoch)).unwrap();
    assert!(matches!(
        refusal(&mut store, &new, &none),
        RotationError::Pending(Epoch(1))
    ));
    let open = RecoveryBallotState::default().with_intent(RecoveryIntent {
        ballot: store.lease().unwrap().unwrap(),
        seal_through_epoch: Epoch(0),
        has_ordered_validators_to_seal: true,
        is_checking_for_unsealed_quorum: false,
        assumes_honest_survivors: false,
        accepts_block_loss: false,
        is_takeover: false,
    });
    let given_up = RecoveryBallotState {
        seal_epoch_of_abandoned_attempt: Some(Epoch(0)),
        ..RecoveryBallotState::default()
    };
    for ledger in [open, given_up] {
        store.write(&StoreWrite::BallotState(ledger)).unwrap();
        assert!(matches!(
            refusal(&mut store, &new, &none),
            RotationError::Recovering
        ));
    }
}
