//! One history each: every number of survivors, and a crash at every durable step.

use axolotl_common::{
    Epoch, FaultModel, Hash, Height, Origin, QuorumRule,
    membership::RecordKind,
    recovery::{Ballot, RegistryStart, StartId, min_survivors},
    registry_api::{RecoverRequest, RecoveryAnswer, SealPreview},
};

use super::world::{World, public};
use crate::{
    kernel::recovery::{KnownEpochs, answers::RecoveryAnswerFault, machine::Recovery},
    types::refusal::RecoveryRefusal,
};

/// A world that has been whole for a while, and lost all but `s` validators; learners come up.
pub(super) fn lost(n: u8, s: u8) -> World {
    let mut world = World::new(n);
    for _ in 0..30 {
        world.tick();
    }
    assert_eq!(world.writes, 0, "nothing is done while all live");
    for seed in s + 1..=n {
        world.turn(seed, false);
        world.turn(seed + n, true);
    }
    world
}

#[test]
fn the_chain_is_recovered_exactly_when_the_quorum_is_lost_and_enough_validators_survive() {
    for n in 2..=10 {
        for s in 0..=n {
            let mut world = lost(n, s);
            let set = world.set();
            let safe = usize::from(s) >= min_survivors(&set);
            let lives = usize::from(s) >= set.quorum();
            let recovered = world.until(120, |world| world.in_force > Epoch(0));
            assert_eq!(recovered, safe && !lives, "n = {n}, s = {s}");
            let sealed = world.nodes.values().any(|node| node.sealed.is_some());
            assert_eq!(sealed, recovered, "n = {n}, s = {s}");
            if recovered {
                assert_eq!(world.set().len(), usize::from(n), "never smaller");
            }
        }
    }
}

#[test]
fn a_recovery_survives_a_registry_crash_at_any_point_after_its_first_write_to_the_store() {
    let mut whole = lost(4, 2);
    assert!(whole.until(120, |world| world.in_force > Epoch(0)));
    assert!(whole.writes >= 4, "{}", whole.writes);
    for at in 1..=whole.writes {
        for before in [true, false] {
            let mut world = lost(4, 2);
            world.crash = Some((at, before));
            let recovered = world.until(200, |world| world.in_force > Epoch(0));
            assert_eq!(world.crashes, 1);
            // A start that no quorum met goes on only with an intent in its store.
            let opened = at > 1 || !before;
            assert_eq!(recovered, opened, "write {at}, before it: {before}");
            assert_eq!(world.records.len(), usize::from(recovered));
        }
    }
}

#[test]
fn a_recovery_completes_if_a_survivor_fails_at_any_step_and_later_returns() {
    for at in 1..6 {
        let mut world = lost(4, 2);
        assert!(world.until(120, |world| world.writes >= at));
        world.turn(2, false);
        world.until(100, |world| world.in_force > Epoch(0));
        world.turn(2, true);
        assert!(
            world.until(200, |world| world.in_force > Epoch(0)),
            "loss after write {at}: {:?}",
            world.registry.status()
        );
        assert_eq!(world.records.len(), 1);
    }
}

#[test]
fn a_recovery_chooses_another_new_validator_if_one_in_its_unsigned_draft_is_revoked() {
    let mut world = lost(4, 2);
    assert!(world.until(120, |world| world.nodes[&7].staged.is_some()));
    assert!(world.records.is_empty(), "nothing is signed yet");
    world.turn(5, true);
    world.nodes.get_mut(&7).unwrap().revoked = true;
    let recovered = world.until(120, |world| world.in_force > Epoch(0));
    assert!(recovered, "{:?}", world.registry.status());
    let seats = [5, 7, 8].map(|seed| world.set().contains(&public(seed)));
    assert_eq!(seats, [true, false, true]);
}

#[test]
fn validators_that_joined_in_one_recovery_count_as_survivors_in_the_next() {
    let mut world = lost(4, 2);
    assert!(world.until(120, |world| world.in_force > Epoch(0)));
    let first = world.in_force;
    // Only the two that joined are left of the four.
    for seed in [1, 2] {
        world.turn(seed, false);
        world.turn(seed + 4, true);
    }
    assert!(
        world.until(120, |world| world.in_force > first),
        "{:?}",
        world.registry.status()
    );
}

#[test]
fn a_returning_quorum_cancels_a_recovery_and_a_new_epoch_lets_stopped_voters_vote_again() {
    // Before the seal nothing happened.
    let mut world = lost(4, 2);
    assert!(world.until(120, |world| {
        world.memory.ballot_state.current_attempt.is_some()
    }));
    world.turn(3, true);
    assert!(world.until(20, |world| {
        world.memory.ballot_state.current_attempt.is_none()
    }));
    assert!(world.nodes.values().all(|node| node.sealed.is_none()));
    // With one sealed, three others are a quorum: a planned record heals the one.
    let mut world = lost(4, 2);
    assert!(world.until(120, |world| {
        world
            .memory
            .ballot_state
            .current_attempt
            .is_some_and(|i| i.has_ordered_validators_to_seal)
    }));
    for seed in [5, 6, 7, 8] {
        world.turn(seed, false);
    }
    world.turn(3, true);
    world.turn(4, true);
    let one = world.nodes.get_mut(&2).unwrap();
    one.sealed = None;
    world.memory.seal_statements.clear();
    world.restart(77);
    assert!(world.until(120, |world| world.in_force > Epoch(0)));
    assert!(
        world.records.is_empty(),
        "no recovery record: {:?}",
        world.records
    );
}

/// An answer may be lost on its way: a node that is not known to have met this start is notified again.
#[test]
fn a_restarted_registry_announces_itself_again_to_nodes_whose_answer_was_lost() {
    let mut world = World::new(4);
    world.registry = Recovery::new(world.memory.clone(), crate::Timings::PRODUCTION);
    for _ in 0..30 {
        world.tick();
    }
    for (seed, up) in [(3, false), (4, false), (7, true), (8, true)] {
        world.turn(seed, up);
    }
    let recovered = world.until(120, |world| world.in_force > Epoch(0));
    assert!(recovered, "{:?}", world.registry.status());
}

#[test]
fn the_status_shows_a_reported_stall_only_while_the_block_is_missing_and_the_report_is_recent() {
    let mut world = World::new(4);
    // All are at height 9.
    for (height, shown) in [(9, false), (10, true), (9, true)] {
        world.registry.on_stall_report(Height(height), world.now);
        world.tick();
        assert_eq!(world.registry.status().is_some(), shown, "height {height}");
    }
    world.registry.on_stall_report(Height(10), world.now);
    for _ in 0..80 {
        world.tick();
    }
    assert_eq!(world.registry.status(), None);
    assert_eq!(world.writes, 0);
}

#[test]
fn validators_refuse_a_registry_on_an_outdated_store_so_it_starts_no_recovery() {
    let mut world = lost(4, 2);
    let copy = world.memory.clone();
    world.restart(8);
    world.tick();
    world.memory = copy;
    world.restart(9);
    assert!(!world.until(120, |world| {
        world.memory.ballot_state.current_attempt.is_some()
    }));
    let shown = world.registry.status().expect("it says why");
    assert_eq!(shown.summary.code, "refused");
    let word = RecoverRequest {
        take_over_from_other_registry: true,
        ..RecoverRequest::default()
    };
    let refused = world.recover(&word);
    assert!(
        matches!(
            refused,
            Err(RecoveryRefusal::TooFewAnswer {
                answering_validators: 2,
                ..
            })
        ),
        "{refused:?}"
    );
}

#[test]
fn accepting_data_loss_is_refused_unless_too_few_validators_survive() {
    let word = |epoch| RecoverRequest {
        epoch_in_force: Epoch(epoch),
        accept_data_loss: true,
        take_over_from_other_registry: false,
        data_loss_approvals: Vec::new(),
    };
    let mut world = lost(4, 2);
    world.tick();
    assert!(matches!(
        world.recover(&word(0)),
        Err(RecoveryRefusal::RecoveryIsAutomatic { .. })
    ));
    let mut world = lost(4, 3);
    world.tick();
    assert!(matches!(
        world.recover(&word(0)),
        Err(RecoveryRefusal::QuorumLives { .. })
    ));
    let mut world = lost(4, 1);
    world.tick();
    assert!(matches!(
        world.recover(&word(3)),
        Err(RecoveryRefusal::Epoch { .. })
    ));
    assert_eq!(
        world.recover(&RecoverRequest::default()),
        Err(RecoveryRefusal::NotExactlyOneDecision)
    );
    assert_eq!(world.recover(&word(0)), Ok(()));
    assert!(
        world.until(120, |world| world.in_force > Epoch(0)),
        "{:?}",
        world.registry.status()
    );
}

#[test]
fn with_3f_plus_1_validators_a_byzantine_tolerant_recovery_needs_a_quorum_of_survivors() {
    let never: Vec<usize> = (1..=10)
        .filter(|n| {
            FaultModel::Byzantine.required_survivors(QuorumRule::Byzantine, *n)
                >= QuorumRule::Byzantine.quorum(*n)
        })
        .collect();
    assert_eq!(never, [1, 4, 7, 10]);
}

#[test]
fn a_recovery_finalises_the_block_that_a_survivor_locked_in_the_latest_round() {
    let (early, late) = (Hash([1; 32]), Hash([2; 32]));
    let mut world = lost(4, 2);
    world.lock(1, 0, early);
    world.lock(2, 1, late);
    assert!(world.until(120, |world| world.in_force > Epoch(0)));
    let record = &world.records[&Epoch(1)].record;
    let handover = record.lost_epoch_handover.as_ref().unwrap();
    assert_eq!(
        (record.starts_after_height, handover.base_block_hash),
        (Height(1), late)
    );
    assert!(handover.finalizes_locked_base_block);
}

#[test]
fn a_byzantine_tolerant_recovery_needs_extra_survivors_unless_the_operator_waives_them() {
    for (s, by_itself) in [(2, false), (3, true)] {
        let mut world = lost(5, s);
        world.trust = FaultModel::Byzantine;
        let recovered = world.until(120, |world| world.in_force > Epoch(0));
        assert_eq!(recovered, by_itself, "s = {s}");
        if by_itself {
            continue;
        }
        let sealed = world.nodes.values().any(|node| node.sealed.is_some());
        assert!(!sealed, "nobody seals before an operator's decision");
        let word = RecoverRequest {
            accept_data_loss: true,
            ..RecoverRequest::default()
        };
        assert_eq!(world.recover(&word), Ok(()));
        assert!(world.until(120, |world| world.in_force > Epoch(0)));
        // The survivors are enough if they do not lie: nothing is lost by it.
        assert_eq!(world.records[&Epoch(1)].record.kind, RecordKind::Recovery);
    }
}

#[test]
fn a_registry_on_a_cloned_store_starts_no_recovery_if_no_quorum_has_accepted_it() {
    let mut world = lost(4, 2);
    let original = world.memory.clone();
    world.restart(9);
    assert!(!world.until(120, |world| {
        world.memory.ballot_state.current_attempt.is_some()
    }));
    let shown = world.registry.status().expect("it says why");
    assert_eq!(shown.summary.code, "unmet");
    assert_eq!(shown.summary.field("met"), Some(&2.into()));
    // The survivors obey the original no more either: an operator has to say which one lives.
    world.swap(&original);
    assert!(!world.until(120, |world| {
        world.memory.ballot_state.current_attempt.is_some()
    }));
    let shown = world.registry.status().expect("it says why");
    assert_eq!(shown.summary.code, "refused");
}

#[test]
fn the_lease_lets_a_restarted_registry_recover_the_chain_and_exposes_an_older_store_copy() {
    let mut world = lost(4, 2);
    let (set, copy) = (world.set(), world.memory.clone());
    // A quorum has met this start.
    let mut named = world.registry.read_lease(Some(&set), None);
    assert_eq!(named.map(|ballot| ballot.attempt_number), Some(0));
    // It is lost with the two validators, and the next one meets the two others.
    world.restart(9);
    let recovers = (0..120).any(|_| {
        named = world.registry.read_lease(Some(&set), named);
        world.tick();
        world.in_force > Epoch(0)
    });
    assert!(recovers, "{:?}", world.registry.status());
    world.swap(&copy);
    assert_eq!(world.registry.read_lease(Some(&set), named), None);
}

/// A registry was lost with its store before any validator met it, or the lease is from another chain.
#[test]
fn the_status_warns_of_a_newer_store_if_the_lease_names_an_unknown_recovery_attempt() {
    let unknown = Some(Ballot {
        opening_registry_run: RegistryStart {
            start_number: 9,
            id: StartId([9; 16]),
        },
        attempt_number: 0,
    });
    let mut world = World::new(4);
    let set = world.set();
    assert_eq!(world.registry.read_lease(Some(&set), unknown), None);
    world.tick();
    let shown = world.registry.status().expect("it says so");
    assert_eq!(shown.summary.code, "newer_store");
    let word = RecoverRequest {
        take_over_from_other_registry: true,
        ..RecoverRequest::default()
    };
    assert_eq!(world.recover(&word), Ok(()));
    let own = world.registry.read_lease(Some(&set), unknown);
    assert!(own.is_some());
    world.registry.read_lease(Some(&set), own);
    let settled = world.until(20, |world| world.registry.status().is_none());
    assert!(settled, "{:?}", world.registry.status());
}

#[test]
fn the_status_reports_that_nobody_answers_when_all_validators_are_lost() {
    let mut world = lost(4, 0);
    // Also when no validator has met this start.
    for _ in 0..2 {
        for _ in 0..30 {
            world.tick();
        }
        let shown = world.registry.status().expect("it says why");
        assert_eq!(shown.summary.code, "nobody_answers");
        world.restart(9);
    }
}

#[test]
fn a_registry_that_takes_over_reuses_the_recovery_draft_that_the_lost_one_left_on_the_nodes() {
    let word = RecoverRequest {
        take_over_from_other_registry: true,
        ..RecoverRequest::default()
    };
    // Lost before anything is staged, and after the record is signed and in no one's hands.
    for writes in [3, 5] {
        let mut world = World::new(4);
        let copy = world.memory.clone();
        world.restart(8);
        for _ in 0..30 {
            world.tick();
        }
        for seed in [3, 4] {
            world.turn(seed, false);
            world.turn(seed + 4, true);
        }
        world.crash = Some((writes, false));
        assert!(world.until(120, |world| world.crashes == 1));
        let ballot = world.memory.ballot_state.newest();
        world.forget_records();
        world.swap(&copy);
        world.restart(9);
        assert!(!world.until(40, |world| world.in_force > Epoch(0)));
        world.turn(3, true);
        for _ in 0..4 {
            world.tick();
        }
        assert_eq!(world.recover(&word), Ok(()));
        assert!(
            world.until(120, |world| world.in_force > Epoch(0)),
            "{:?}",
            world.registry.status()
        );
        let handover = world.records[&Epoch(1)]
            .record
            .lost_epoch_handover
            .clone()
            .unwrap();
        assert_eq!(
            Some(handover.ballot) == ballot,
            writes == 5,
            "the same draft"
        );
    }
}

#[test]
fn the_operator_must_repeat_a_takeover_if_another_registrys_recovery_attempt_appears_later() {
    let word = RecoverRequest {
        take_over_from_other_registry: true,
        ..RecoverRequest::default()
    };
    let mut world = World::new(4);
    let copy = world.memory.clone();
    world.restart(8);
    for _ in 0..30 {
        world.tick();
    }
    for seed in [3, 4] {
        world.turn(seed, false);
    }
    world.turn(7, true);
    world.turn(8, true);
    assert!(world.until(120, |world| world.writes >= 3));
    world.swap(&copy);
    world.restart(9);
    world.turn(3, true);
    world.tick();
    // The first registry is started again, unseen, and answered.
    let mut other = world.memory.registry_starts[0];
    (other.start_number, other.id.0) = (3, [255; 16]);
    world.promise(1, other);
    assert_eq!(world.recover(&word), Ok(()));
    world.until(10, |world| world.in_force > Epoch(0));
    let shown = world.registry.status().expect("it says why");
    assert_eq!(shown.summary.code, "unknown_ballot");
    // The directive is sent again, now that it is known.
    assert_eq!(world.recover(&word), Ok(()));
    assert!(world.until(120, |world| world.in_force > Epoch(0)));
}

#[test]
fn a_recovery_numbers_its_epoch_above_every_epoch_in_which_a_survivor_has_stopped_voting() {
    let mut world = lost(4, 2);
    // It sealed a planned epoch whose record went with another store.
    world.nodes.get_mut(&1).unwrap().sealed = Some(Epoch(5));
    assert!(world.until(120, |world| world.in_force > Epoch(0)));
    assert_eq!(world.in_force, Epoch(6));
}

#[test]
fn observers_that_never_answer_hold_up_no_recovery() {
    let mut world = World::new(4);
    // One connects at each turn, so that a reminder is due at every later one.
    for seed in 20..40 {
        let observer = world.nodes.entry(seed).or_default();
        (observer.mute, observer.revoked) = (true, true);
        world.turn(seed, true);
        world.tick();
    }
    for (seed, up) in [(3, false), (4, false), (7, true), (8, true)] {
        world.turn(seed, up);
    }
    let recovered = world.until(120, |world| world.in_force > Epoch(0));
    assert!(recovered, "{:?}", world.registry.status());
}

#[test]
fn a_forced_recovery_keeps_the_block_of_an_earlier_draft_after_its_lock_holder_is_lost() {
    let (mut world, block) = (lost(4, 2), Hash([2; 32]));
    let copy = World::new(4).memory;
    world.lock(2, 0, block);
    assert!(world.until(120, |world| world.nodes[&1].staged.is_some()));
    world.turn(2, false);
    world.restore(copy, 2);
    world.until(60, |_| false);
    assert_eq!(world.recover(&super::take_over::ACCEPT), Ok(()));
    assert!(world.until(200, |world| world.in_force > Epoch(0)));
    let record = &world.records[&world.in_force].record;
    assert_eq!(
        (
            &record.kind,
            record.lost_epoch_handover.as_ref().unwrap().base_block_hash
        ),
        (&RecordKind::Forced, block)
    );
}

#[test]
fn a_survivor_that_reports_a_head_other_than_the_genesis_block_must_supply_a_certificate() {
    const ORIGIN: u64 = 5 << 32;
    let world = World::new(4);
    let epochs = KnownEpochs {
        genesis_height: Origin::at(Height(ORIGIN)),
        ..world.epochs()
    };
    let ballot = Ballot {
        opening_registry_run: world.memory.registry_starts[0],
        attempt_number: 1,
    };
    let faults = |head: u64| {
        let mut statement = world.statement(1, ballot, Epoch(0));
        statement.head_height = Height(head);
        let answer = RecoveryAnswer {
            seal_preview: Some(Box::new(SealPreview {
                statement,
                seal_refusal_reason: None,
            })),
            ..RecoveryAnswer::default()
        };
        let mut registry = world.registry.clone();
        registry.on_answer(&epochs, public(1), answer, None, world.now)
    };
    assert_eq!(faults(ORIGIN), []);
    for head in [0, ORIGIN - 1, ORIGIN + 1] {
        assert_eq!(faults(head), [RecoveryAnswerFault::HeadNotFinal], "{head}");
    }
}
