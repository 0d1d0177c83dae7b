use axolotl_common::{
    Epoch,
    recovery::{RegistryStart, StartId},
};

use super::*;
use crate::types::recovery_state::RecoveryIntent;

fn position(last_write: Revision) -> StorePosition {
    StorePosition {
        etcd_cluster_id: 7,
        store_created_unix_ms: 100,
        last_write_revision: last_write,
        has_genesis: true,
    }
}

/// Returns a witness after reads, each with its second and the revision that it found.
fn after(reads: &[(u64, Revision)]) -> StoreRollbackWitness {
    let mut witness = StoreRollbackWitness::default();
    for (second, revision) in reads {
        let at = second * 1_000;
        witness.observe(position(*revision), at..at).unwrap();
    }
    witness
}

#[test]
fn an_etcd_write_requires_the_leader_key_the_lease_and_the_last_write_to_be_unchanged() {
    let term = ReplicaLeadershipPeriod {
        leader_key_revision: 3,
        lease_id: 77,
        last_write_revision: 9,
    };
    let expected = [
        EtcdWriteGuard::LeaderKeyCreatedAt(3),
        EtcdWriteGuard::LeaderLease(77),
        EtcdWriteGuard::LastWriteAt(9),
    ];
    assert_eq!(term.guards(), expected);
}

#[test]
fn a_replica_trusts_the_etcd_lease_only_if_it_has_seen_the_store_being_written_without_gaps() {
    let table: [(_, &[_], _); 9] = [
        ("first read", &[(0, 5)], false),
        ("never written", &[(0, 5), (1, 5), (2, 5)], false),
        ("written between two polls", &[(0, 5), (1, 6), (2, 6)], true),
        ("election in etcd", &[(0, 5), (1, 6), (11, 20)], true),
        ("outage", &[(0, 5), (1, 6), (900, 6)], true),
        ("write in flight", &[(0, 5), (1, 6), (900, 7)], true),
        ("missed writes", &[(0, 5), (1, 6), (12, 8), (13, 8)], false),
        ("written while away", &[(0, 5), (900, 6)], false),
        ("watching again", &[(0, 5), (900, 8), (901, 9)], true),
    ];
    for (name, reads, trusts) in table {
        let witness = after(reads);
        assert_eq!(witness.trusts_lease(), trusts, "{name}");
        assert_eq!(witness.campaign_delay().is_zero(), trusts, "{name}");
    }
}

#[test]
fn the_lease_is_not_trusted_after_a_slow_request_or_a_clock_that_jumps_back() {
    for (first, second) in [
        (0..60_000, 60_000..60_001),
        (0..1, 2..60_000),
        (60_000..60_001, 0..1),
    ] {
        let mut witness = StoreRollbackWitness::default();
        witness.observe(position(5), first.clone()).unwrap();
        witness.observe(position(9), second).unwrap();
        assert!(!witness.trusts_lease(), "{first:?}");
    }
}

#[test]
fn a_replica_refuses_a_rolled_back_store_and_keeps_its_record_of_the_newer_one() {
    let other = |change: fn(&mut StorePosition)| {
        let mut found = position(9);
        change(&mut found);
        found
    };
    let table = [
        (
            position(5),
            StoreRollback::RevisionFell {
                previous_revision: 6,
                current_revision: 5,
            },
        ),
        (
            other(|found| found.etcd_cluster_id = 8),
            StoreRollback::OtherCluster {
                previous_cluster_id: 7,
                current_cluster_id: 8,
            },
        ),
        (
            other(|found| found.store_created_unix_ms = 99),
            StoreRollback::Superseded,
        ),
        (
            other(|found| (found.has_genesis, found.store_created_unix_ms) = (false, 101)),
            StoreRollback::ChainMissing,
        ),
    ];
    let before = after(&[(0, 5), (1, 6)]);
    for (found, why) in table {
        let mut witness = before;
        assert_eq!(witness.observe(found, 2_000..2_000), Err(why));
        assert_eq!(witness, before);
    }
}

#[test]
fn a_replica_accepts_a_store_moved_to_another_etcd_cluster_but_distrusts_its_lease() {
    let mut witness = after(&[(0, 5), (1, 6)]);
    let moved = StorePosition {
        etcd_cluster_id: 8,
        store_created_unix_ms: 101,
        ..position(2)
    };
    assert_eq!(witness.observe(moved, 2_000..2_000), Ok(()));
    assert!(!witness.trusts_lease());
}

#[test]
fn a_replica_campaigns_without_delay_if_the_store_has_no_chain() {
    let mut witness = StoreRollbackWitness::default();
    let empty = StorePosition {
        has_genesis: false,
        ..position(1)
    };
    witness.observe(empty, 0..0).unwrap();
    assert_eq!(witness.campaign_delay(), Duration::ZERO);
}

#[test]
fn an_open_recovery_is_suspended_if_the_replica_does_not_trust_the_lease() {
    let start = RegistryStart {
        start_number: 1,
        id: StartId([1; 16]),
    };
    let idle = RecoveryBallotState::default();
    let open = idle.with_intent(RecoveryIntent {
        ballot: idle.next_ballot(start),
        seal_through_epoch: Epoch(0),
        has_ordered_validators_to_seal: true,
        is_checking_for_unsealed_quorum: false,
        assumes_honest_survivors: false,
        accepts_block_loss: false,
        is_takeover: false,
    });
    let (new, watching) = (after(&[(0, 5)]), after(&[(0, 5), (1, 6)]));
    assert_eq!(watching.suspend_recovery(&open), None);
    assert_eq!(new.suspend_recovery(&idle), None);
    let suspended = RecoveryBallotState {
        store_provenance: StoreProvenance::Restored,
        ..open.clone()
    };
    assert_eq!(
        new.suspend_recovery(&open),
        Some(StoreWrite::BallotState(suspended))
    );
}

#[test]
fn a_replicas_record_of_what_it_last_saw_in_etcd_keeps_its_json_format() {
    let text = r#"{"highest":{"cluster":7,"created_ms":100,"last_write":6,"has_chain":true},"asked_ms":1000,"saw_write":true}"#;
    let witness = after(&[(0, 5), (1, 6)]);
    assert_eq!(serde_json::to_string(&witness).unwrap(), text);
    assert_eq!(
        serde_json::from_str::<StoreRollbackWitness>(text).unwrap(),
        witness
    );
}
