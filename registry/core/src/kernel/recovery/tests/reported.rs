//! Records that nodes report to a store that lacks them.

use axolotl_common::{
    ApprovableDecision, Approval, Epoch, GenesisAuthorities, Hash, OfflineKeys, SignedRecord,
    membership::RecordKind, registry_api::RecoveryAnswer,
};

use super::{
    steps::lost,
    take_over::ACCEPT,
    world::{CHAIN, World, key, public},
};
use crate::kernel::recovery::{KnownEpochs, answers::CollectedRecoveryAnswers};

/// Runs a recovery to its end, and returns the record.
fn recover(world: &mut World) -> SignedRecord {
    let recovered = world.until(200, |world| world.in_force > Epoch(0));
    assert!(recovered, "{:?}", world.registry.status());
    world.records[&world.in_force].clone()
}

fn report(record: &SignedRecord) -> RecoveryAnswer {
    RecoveryAnswer {
        newer_epoch_record: Some(Box::new(record.clone())),
        ..RecoveryAnswer::default()
    }
}

#[test]
fn a_nodes_recovery_draft_is_kept_only_if_a_reported_epoch_record_makes_the_node_a_validator() {
    let (mut world, old) = (lost(4, 2), World::new(4));
    let record = recover(&mut world);
    let mut answers = CollectedRecoveryAnswers::default();
    let met = world.memory.registry_starts[0];
    for (mut answer, heard) in [(RecoveryAnswer::default(), false), (report(&record), true)] {
        answer.newest_registry_start = Some(met);
        answer.staged_draft.clone_from(&world.nodes[&7].staged);
        assert_eq!(
            answers.on_answer(&old.epochs(), public(7), answer, None, old.now),
            []
        );
        let said = answers.of(&public(7)).unwrap();
        assert_eq!(
            (said.accepted_registry_start, said.staged_draft.is_some()),
            (Some(met), heard)
        );
    }
    assert_eq!(answers.take_learned_record(&old.epochs()), Some(record));
}

#[test]
fn a_record_that_cannot_be_verified_holds_up_a_recovery_only_if_a_validator_reports_it() {
    let genuine = recover(&mut lost(4, 2)).record;
    let mut of_later_epoch = genuine.clone();
    of_later_epoch.predecessor_hash = Hash([3; 32]);
    for record in [genuine, of_later_epoch] {
        let unacknowledged = record.sign(&CHAIN, &key(200));
        for (reporter, recovers) in [(1, false), (7, true)] {
            let (mut world, old) = (lost(4, 2), World::new(4));
            let answer = report(&unacknowledged);
            world
                .registry
                .on_answer(&old.epochs(), public(reporter), answer, None, world.now);
            let recovered = world.until(200, |world| world.in_force > Epoch(0));
            assert_eq!(recovered, recovers, "{:?}", world.registry.status());
            assert_eq!(world.nodes[&2].sealed.is_some(), recovers);
        }
    }
}

#[test]
fn a_reported_recovery_record_that_accepts_data_loss_needs_the_approval_of_the_offline_keys() {
    let (mut world, old) = (lost(4, 1), World::new(4));
    world.tick();
    assert_eq!(world.recover(&ACCEPT), Ok(()));
    let mut forced = recover(&mut world);
    let authorities = GenesisAuthorities {
        first_authority_key: Some(public(200)),
        offline_keys: Some(OfflineKeys {
            keys: vec![public(201)],
            threshold: 1,
        }),
    };
    let epochs = KnownEpochs {
        authorities: &authorities,
        ..old.epochs()
    };
    assert!(!epochs.is_proven_by_validators(&forced));
    let loss = ApprovableDecision::DataLoss {
        lost_epoch: Epoch(0),
    };
    forced.approvals = vec![Approval::new(&CHAIN, &loss, &key(201))];
    assert!(epochs.is_proven_by_validators(&forced));
}

#[test]
fn the_registry_does_not_store_a_reported_record_that_is_padded_with_junk_approvals() {
    let (mut record, old) = (recover(&mut lost(4, 2)), World::new(4));
    let junk = Approval::new(
        &CHAIN,
        &ApprovableDecision::DataLoss {
            lost_epoch: Epoch(0),
        },
        &key(9),
    );
    record.approvals = vec![junk; 50_000];
    let forged = SignedRecord {
        authority_signature: junk.signature,
        ..record.clone()
    };
    for (reporter, record, holds_up) in
        [(9, &record, false), (1, &record, true), (1, &forged, false)]
    {
        let (mut answers, reporter) = (CollectedRecoveryAnswers::default(), public(reporter));
        answers.on_answer(&old.epochs(), reporter, report(record), None, old.now);
        assert_eq!(answers.take_learned_record(&old.epochs()), None);
        assert_eq!(
            answers.unverified_epoch(&reporter, Epoch(0)).is_some(),
            holds_up
        );
    }
}

#[test]
fn a_node_that_a_locked_block_adds_to_the_validators_counts_as_a_survivor_of_the_new_set() {
    let mut world = lost(4, 2);
    world.lock_on_record(1, &[1, 7, 3, 4]);
    // Two learners are too few; the planner starts a third for these seats.
    assert!(!world.until(100, |world| world.in_force > Epoch(0)));
    assert_eq!(
        world.registry.members_of_locked_record(&world.seen()),
        [1, 7, 3, 4].map(public)
    );
    world.turn(5, true);
    let record = recover(&mut world).record;
    assert_eq!(record.kind, RecordKind::Recovery);
    assert_eq!(
        record.predecessor_hash,
        world.carried.unwrap().record_hash()
    );
}

#[test]
fn recovery_must_be_forced_if_a_locked_block_plans_a_validator_set_with_too_few_survivors() {
    let mut world = lost(4, 2);
    world.lock_on_record(1, &[1, 99, 3, 4]);
    world.turn(5, true);
    assert!(!world.until(100, |world| world.nodes[&1].sealed.is_some()));
    assert_eq!(world.recover(&ACCEPT), Ok(()));
    assert_eq!(recover(&mut world).record.kind, RecordKind::Forced);
}

#[test]
fn a_record_that_one_survivor_falsely_reports_in_its_locked_block_is_not_stored() {
    let mut world = lost(4, 2);
    world.lock_on_record(1, &[1]);
    world.carried = None;
    assert!(!world.until(200, |world| world.epochs().highest_signed() > Epoch(0)));
    assert!(world.nodes[&1].staged.is_some());
}

#[test]
fn a_recovery_completes_if_the_only_survivor_with_a_locked_block_is_lost_midway() {
    let mut world = lost(7, 4);
    world.lock_on_record(1, &[1, 2, 3, 4, 5, 6, 99]);
    assert!(world.until(100, |world| world.nodes[&1].sealed.is_some()));
    world.turn(1, false);
    world.turn(8, true);
    let genesis = world.set().record_hash();
    assert_eq!(recover(&mut world).record.predecessor_hash, genesis);
}
