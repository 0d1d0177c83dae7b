//! A store that was restored from a copy, or whose registry is lost: what a take-over may do, and must not.

use axolotl_common::{
    Epoch, EpochRecord, Hash, membership::RecordKind, registry_api::RecoverRequest,
};

use super::world::World;
use crate::types::refusal::RecoveryRefusal;

const TAKE_OVER: RecoverRequest = RecoverRequest {
    epoch_in_force: Epoch(0),
    accept_data_loss: false,
    take_over_from_other_registry: true,
    data_loss_approvals: Vec::new(),
};

pub(super) const ACCEPT: RecoverRequest = RecoverRequest {
    epoch_in_force: Epoch(0),
    accept_data_loss: true,
    take_over_from_other_registry: false,
    data_loss_approvals: Vec::new(),
};

/// 1 and 2 of four survive, and have staged a draft together with the learners 5 and 6; whether it was
/// signed is known to nobody here: the registry is lost, and its store is put back from a copy that was
/// made before. 3 and 4 are back.
fn restored() -> (World, EpochRecord) {
    let mut world = World::new(4);
    for _ in 0..30 {
        world.tick();
    }
    let copy = world.memory.clone();
    for (seed, up) in [(3, false), (4, false), (5, true), (6, true)] {
        world.turn(seed, up);
    }
    assert!(world.until(120, |world| world.nodes[&1].staged.is_some()));
    assert!(world.records.is_empty());
    let draft = (*world.nodes[&1].staged.clone().unwrap().draft).clone();
    for (seed, up) in [(1, false), (5, false), (6, false), (3, true), (4, true)] {
        world.turn(seed, up);
    }
    world.restore(copy, 9);
    (world, draft)
}

fn recovered(world: &World) -> bool {
    world.in_force > Epoch(0)
}

#[test]
fn a_registry_on_an_outdated_store_writes_nothing_without_a_takeover() {
    let (mut world, _) = restored();
    let before = world.writes;
    assert!(!world.until(120, |world| world.writes > before));
    let shown = world.registry.status().expect("it says why");
    assert!(shown.summary.code == "unknown_ballot", "{shown:?}");
}

#[test]
fn a_registry_that_restarts_during_a_takeover_waits_for_a_quorum_again() {
    let (mut world, draft) = restored();
    world.tick();
    assert_eq!(world.recover(&TAKE_OVER), Ok(()));
    world.crash = Some((world.writes + 1, false));
    world.tick();
    assert!(
        world.crashes == 1
            && world
                .memory
                .ballot_state
                .current_attempt
                .is_some_and(|i| i.has_ordered_validators_to_seal)
    );
    // 2, the only one that knows of the draft, is gone: the others could make another one of this number.
    world.turn(2, false);
    for seed in [7, 8] {
        world.turn(seed, true);
    }
    world.restart(10);
    assert!(!world.until(200, recovered));
    let shown = world.registry.status().expect("it says why");
    assert_eq!(shown.summary.field("needed"), Some(&3.into()));
    for seed in [1, 2, 5] {
        world.turn(seed, true);
    }
    assert!(world.until(200, recovered), "{:?}", world.registry.status());
    assert_eq!(world.records[&Epoch(1)].record, draft);
}

#[test]
fn a_takeover_is_refused_until_a_quorum_of_the_planned_epoch_answers_too() {
    let mut world = World::new(4);
    for _ in 0..30 {
        world.tick();
    }
    world.plan(&[1, 2, 3, 5]);
    let copy = world.memory.clone();
    for (seed, up) in [(3, false), (4, false), (6, true), (7, true)] {
        world.turn(seed, up);
    }
    assert!(world.until(120, |world| world.nodes[&1].staged.is_some()));
    for (seed, up) in [(1, false), (6, false), (3, true), (4, true)] {
        world.turn(seed, up);
    }
    world.restore(copy, 9);
    world.tick();
    // Three of the four in force, and two of the four planned.
    let refused = world.recover(&TAKE_OVER);
    assert!(
        matches!(
            refused,
            Err(RecoveryRefusal::TooFewAnswer {
                answering_validators: 2,
                needed: 3,
                ..
            })
        ),
        "{refused:?}"
    );
    world.turn(5, true);
    world.tick();
    assert_eq!(world.recover(&TAKE_OVER), Ok(()));
}

#[test]
fn accepting_data_loss_replaces_a_lost_registrys_recovery_draft_whose_members_are_gone() {
    let (mut world, _) = restored();
    for seed in [7, 8] {
        world.turn(seed, true);
    }
    world.tick();
    assert_eq!(world.recover(&TAKE_OVER), Ok(()));
    assert!(
        !world.until(100, recovered),
        "1, 5 and 6 would have to stage it"
    );
    assert_eq!(world.recover(&ACCEPT), Ok(()));
    assert!(world.until(200, recovered), "{:?}", world.registry.status());
    assert_eq!(world.records[&Epoch(1)].record.kind, RecordKind::Forced);
}

#[test]
fn a_takeover_ends_without_a_recovery_record_if_a_quorum_that_can_still_vote_returns() {
    let (mut world, _) = restored();
    world.tick();
    assert_eq!(world.recover(&TAKE_OVER), Ok(()));
    // 1 comes back from an older state of the world: it never sealed, and three are a quorum.
    let one = world.nodes.get_mut(&1).unwrap();
    (one.sealed, one.staged) = (None, None);
    let two = world.nodes.get_mut(&2).unwrap();
    two.staged = None;
    world.turn(1, true);
    assert!(world.until(200, recovered), "{:?}", world.registry.status());
    assert!(world.records.is_empty(), "no recovery record");
}

#[test]
fn a_nodes_unverifiable_recovery_draft_blocks_a_takeover_until_data_loss_is_accepted() {
    let (mut world, _) = restored();
    // It succeeds a planned record that was lost with the store.
    let staged = world.nodes.get_mut(&2).unwrap().staged.as_mut().unwrap();
    staged.draft.predecessor_hash = Hash([3; 32]);
    world.turn(7, true);
    world.tick();
    assert_eq!(world.recover(&TAKE_OVER), Ok(()));
    assert!(!world.until(100, |world| world.nodes[&3].staged.is_some()));
    let summary = world.registry.status().unwrap().summary.clone();
    assert_eq!(summary.data.unwrap()["lack"]["code"], "unknown_record");
    assert_eq!(world.recover(&ACCEPT), Ok(()));
    assert!(world.until(200, recovered), "{:?}", world.registry.status());
}
