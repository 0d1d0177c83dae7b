use std::time::Duration;

use axolotl_common::{
    Appointment, ApprovableDecision, EpochRecord, ForkActivation, ForkChange, Hash, KeyPair,
    OfflineKeys, PublicKey,
};

use super::*;
use crate::test_support::{chain, key, member, set};

fn authority() -> KeyPair {
    key(99)
}

/// Checks a record where `validators` vote on the block at `height`.
fn with<T>(
    validators: &ValidatorSet,
    height: u64,
    then: impl FnOnce(&RecordCheckContext<'_>) -> T,
) -> T {
    then(&RecordCheckContext {
        head_timestamp: 0,
        chain: &chain(),
        authorities: &GenesisAuthorities {
            first_authority_key: Some(authority().public()),
            offline_keys: Some(OfflineKeys {
                keys: vec![key(91).public()],
                threshold: 1,
            }),
        },
        validators,
        next_height: Height(height),
        forks: ForkSchedule::default(),
        genesis_fork: Fork::PRAGUE,
        params: &ParamsSchedule::default(),
        genesis_only_params: &GenesisOnlyParams::default(),
    })
}

fn record(validators: &ValidatorSet, number: u64, expiry: Option<u64>) -> EpochRecord {
    EpochRecord {
        number: Epoch(number),
        kind: RecordKind::Planned,
        predecessor_hash: validators.record_hash(),
        members: vec![member(5)],
        starts_after_height: Height(9),
        expiry_height: expiry.map(Height),
        lost_epoch_handover: None,
        ownership: None,
    }
}

/// Offers a record that this node would not vote for, nor for any other.
fn offer(
    pending: &mut PendingRecords,
    at: &RecordCheckContext<'_>,
    signed: &SignedRecord,
) -> Result<PendingRecordInsertion, PlannedRecordRefusal> {
    pending.insert(at, signed, Duration::ZERO, |_| false)
}

fn numbers(pending: &PendingRecords) -> Vec<u64> {
    let waiting = pending.all().iter();
    waiting
        .map(|waiting| waiting.signed_record.record.number.0)
        .collect()
}

fn signed(record: EpochRecord) -> SignedRecord {
    record.sign(&chain(), &authority())
}

#[test]
fn an_epoch_record_is_queued_only_if_it_is_valid_for_inclusion_in_the_next_block() {
    let in_force = set(0, &[1, 2, 3, 4]);
    let good = record(&in_force, 3, Some(20));
    let elsewhere = EpochRecord {
        predecessor_hash: Hash([1; 32]),
        ..good.clone()
    };
    let forced = EpochRecord {
        kind: RecordKind::Forced,
        ..good.clone()
    };
    // (record, the peer's fault?, code)
    let table = [
        (
            good.clone().sign(&chain(), &key(8)),
            true,
            "record_signature",
        ),
        (signed(elsewhere), false, "predecessor"),
        (signed(forced), false, "kind"),
        (signed(record(&in_force, 3, Some(10))), false, "expired"),
        (signed(record(&in_force, 0, None)), false, "number"),
    ];
    for (record, is_peer_fault, code) in table {
        let mut pending = PendingRecords::default();
        let refused = with(&in_force, 10, |at| offer(&mut pending, at, &record)).unwrap_err();
        assert_eq!(
            (refused.is_peer_fault(), refused.code()),
            (is_peer_fault, code),
            "{refused}"
        );
        assert_eq!(pending.newest(), None, "{code}");
    }
    let mut pending = PendingRecords::default();
    let good = signed(good);
    with(&in_force, 10, |at| {
        assert_eq!(
            offer(&mut pending, at, &good),
            Ok(PendingRecordInsertion::Inserted)
        );
        assert_eq!(
            offer(&mut pending, at, &good),
            Ok(PendingRecordInsertion::AlreadyPending)
        );
    });
    assert_eq!(pending.newest(), Some(&good));
}

#[test]
fn a_flood_of_epoch_records_does_not_evict_a_queued_record_that_the_node_would_vote_for() {
    let in_force = set(0, &[1, 2, 3, 4]);
    let numbered = |number| signed(record(&in_force, number, None));
    let mut pending = PendingRecords::default();
    let is_useful = |waiting: &PendingRecord| waiting.signed_record.record.number == Epoch(2);
    with(&in_force, 10, |at| {
        let mut offer = |number| pending.insert(at, &numbered(number), Duration::ZERO, is_useful);
        for number in [5, 3, 2, 4, 6, 7] {
            assert_eq!(
                offer(number),
                Ok(PendingRecordInsertion::Inserted),
                "{number}"
            );
        }
        assert_eq!(
            offer(3),
            Err(PlannedRecordRefusal::TooManyPending(Epoch(3)))
        );
    });
    assert_eq!(numbers(&pending), [2, 5, 6, 7]);
    // A useful one finds room, whatever its number is.
    let is_useful = |waiting: &PendingRecord| waiting.signed_record.record.number <= Epoch(3);
    let offered = with(&in_force, 10, |at| {
        pending.insert(at, &numbered(3), Duration::ZERO, is_useful)
    });
    assert_eq!(offered, Ok(PendingRecordInsertion::Inserted));
    assert_eq!(numbers(&pending), [2, 3, 6, 7]);
    // Two records of one number do not exclude each other.
    let other = EpochRecord {
        members: vec![member(6)],
        ..record(&in_force, 7, None)
    };
    let offered = with(&in_force, 10, |at| offer(&mut pending, at, &signed(other)));
    assert_eq!(offered, Ok(PendingRecordInsertion::Inserted));
    assert_eq!(numbers(&pending), [3, 6, 7, 7]);
}

#[test]
fn only_valid_approvals_of_old_or_new_validators_and_offline_keys_are_collected() {
    let in_force = set(0, &[1, 2, 3, 4]);
    let plain = signed(record(&in_force, 3, None));
    let hash = plain.record.hash(&chain());
    let by = |seed| Approval::new(&chain(), &ApprovableDecision::Record { hash }, &key(seed));
    let with_approvals = |approvals: &[Approval]| SignedRecord {
        approvals: approvals.to_vec(),
        ..plain.clone()
    };
    let forged = Approval {
        signer_key: key(2).public(),
        ..by(9)
    };
    let mut pending = PendingRecords::default();
    // (approvals offered, result, signers known afterwards)
    let table: [(&[Approval], PendingRecordInsertion, &[u8]); 7] = [
        (
            &[by(5), by(9), forged],
            PendingRecordInsertion::Inserted,
            &[5],
        ),
        (&[by(5)], PendingRecordInsertion::AlreadyPending, &[5]),
        (
            &[by(4), by(91)],
            PendingRecordInsertion::ApprovalsAdded,
            &[5, 4, 91],
        ),
        (&[], PendingRecordInsertion::AlreadyPending, &[5, 4, 91]),
        (
            &[by(9)],
            PendingRecordInsertion::AlreadyPending,
            &[5, 4, 91],
        ),
        // A key costs one check in each message, and a forgery does not bar its owner.
        (
            &[forged, by(2)],
            PendingRecordInsertion::AlreadyPending,
            &[5, 4, 91],
        ),
        (
            &[by(2), forged],
            PendingRecordInsertion::ApprovalsAdded,
            &[5, 4, 91, 2],
        ),
    ];
    for (approvals, expected, signers) in table {
        let offered = with(&in_force, 10, |at| {
            offer(&mut pending, at, &with_approvals(approvals))
        });
        assert_eq!(offered, Ok(expected));
        let known = pending.newest().unwrap().approvals.iter();
        let known: Vec<PublicKey> = known.map(|approval| approval.signer_key).collect();
        let signers: Vec<PublicKey> = signers.iter().map(|seed| key(*seed).public()).collect();
        assert_eq!(known, signers);
    }
}

#[test]
fn a_fork_cancellation_is_pending_only_while_the_fork_is_scheduled_and_not_yet_active() {
    let in_force = set(0, &[1, 2, 3, 4]);
    let cancel = signed(EpochRecord {
        kind: RecordKind::Fork(ForkChange::Cancel),
        members: in_force.members().to_vec(),
        ..record(&in_force, 1, None)
    });
    let next = ForkActivation {
        fork: Fork::OSAKA,
        height: Height(12),
    };
    let mut pending = PendingRecords::default();
    with(&in_force, 11, |at| {
        let refused = offer(&mut pending, at, &cancel).unwrap_err();
        assert_eq!(refused.code(), "fork_change", "{refused}");
        let forks = ForkSchedule {
            fork_before_next_activation: Fork::PRAGUE,
            next_activation: Some(next),
        };
        let mut at = RecordCheckContext { forks, ..*at };
        assert_eq!(
            offer(&mut pending, &at, &cancel),
            Ok(PendingRecordInsertion::Inserted)
        );
        assert!(pending.drop_obsolete(&at).is_empty());
        at.next_height = next.height;
        let dropped = pending.drop_obsolete(&at);
        assert_eq!(dropped.len(), 1, "the fork has come: {dropped:?}");
    });
}

#[test]
fn a_queued_epoch_record_is_dropped_once_it_takes_effect_is_superseded_or_expires() {
    let in_force = set(0, &[1, 2, 3, 4]);
    let mine = record(&in_force, 3, Some(12));
    let other = record(&in_force, 2, None);
    let of = |record| ValidatorSet::new(&chain(), record, in_force.rule());
    let table = [
        (&in_force, 11, None),
        (
            &in_force,
            12,
            Some(RecordDropReason::Invalid(PlannedRecordFault::Expired(
                Height(12),
            ))),
        ),
        (&of(&mine), 11, Some(RecordDropReason::InForce)),
        (
            &of(&other),
            11,
            Some(RecordDropReason::Invalid(
                PlannedRecordFault::WrongPredecessor {
                    named_predecessor_hash: in_force.record_hash(),
                    current_record_hash: of(&other).record_hash(),
                },
            )),
        ),
    ];
    let signed = signed(mine.clone());
    for (validators, height, expected) in table {
        let mut pending = PendingRecords::default();
        let offered = with(&in_force, 10, |at| offer(&mut pending, at, &signed));
        assert_eq!(offered, Ok(PendingRecordInsertion::Inserted));
        let dropped = with(validators, height, |at| pending.drop_obsolete(at));
        assert_eq!(pending.newest().is_some(), expected.is_none());
        let expected = expected.map(|why| (Epoch(3), why));
        assert_eq!(dropped, Vec::from_iter(expected));
    }
    // A registry that does not know this yet sends the record once more.
    let mut pending = PendingRecords::default();
    let offered = with(&of(&mine), 11, |at| offer(&mut pending, at, &signed));
    assert_eq!(offered, Ok(PendingRecordInsertion::InForce));
    assert_eq!(pending.newest(), None);
}

#[test]
fn queued_epoch_records_of_a_replaced_registry_key_are_evicted_first_despite_higher_numbers() {
    let in_force = set(0, &[1, 2, 3, 4]);
    let mut appointment = Appointment {
        authority_generation: 1,
        authority_key: key(98).public(),
        approvals: Vec::new(),
    };
    appointment.approvals = vec![Approval::new(&chain(), &appointment.decision(), &key(91))];
    let of_successor = SignedRecord {
        authority_appointment: Some(Box::new(appointment)),
        ..record(&in_force, 1, None).sign(&chain(), &key(98))
    };
    let stolen = |number| signed(record(&in_force, number, None));
    let mut pending = PendingRecords::default();
    with(&in_force, 10, |at| {
        for record in (1_001..=1_004)
            .map(stolen)
            .chain([of_successor, stolen(1_005)])
        {
            assert_eq!(
                offer(&mut pending, at, &record),
                Ok(PendingRecordInsertion::Inserted)
            );
        }
    });
    assert_eq!(numbers(&pending), [1, 1_003, 1_004, 1_005]);
}

#[test]
fn only_the_latest_valid_parameter_proposal_stays_pending() {
    use axolotl_common::params::{ParamsChange, ParamsRequest, ParamsUpdate};
    let in_force = set(0, &[1, 2, 3, 4]);
    let params = |number, change| {
        signed(EpochRecord {
            kind: RecordKind::Params(change),
            members: in_force.members().to_vec(),
            ..record(&in_force, number, None)
        })
    };
    let gas = |number, limit| {
        let values = ParamsUpdate {
            gas_limit: Some(limit),
            ..ParamsUpdate::default()
        };
        params(
            number,
            ParamsChange::Set(Box::new(ParamsRequest {
                new_values: values,
                activation_height: None,
            })),
        )
    };
    with(&in_force, 10, |at| {
        let mut pending = PendingRecords::default();
        let mut code = |signed| offer(&mut pending, at, &signed).map_err(|why| why.code());
        assert_eq!(
            code(signed(record(&in_force, 1, None))),
            Ok(PendingRecordInsertion::Inserted)
        );
        assert_eq!(
            code(gas(2, 30_000_000)),
            Ok(PendingRecordInsertion::Inserted)
        );
        assert_eq!(
            code(params(3, ParamsChange::Withdraw)),
            Ok(PendingRecordInsertion::Inserted)
        );
        assert_eq!(code(gas(2, 30_000_000)), Err("params_superseded"));
        assert_eq!(code(gas(4, 600_000_000)), Err("params_change"));
        assert_eq!(numbers(&pending), [1, 3]);
    });
}
