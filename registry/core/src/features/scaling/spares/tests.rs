//! Spares in the plan.

use std::collections::BTreeSet;

use axolotl_common::{
    NodeId,
    registry_api::{Notice, RecoveryPhase, UpgradePhase},
};

use crate::{
    Now,
    features::upgrades::{turns::Rollout, types::UpgradeStep},
    kernel::{
        fleet::STOP_GRACE,
        planner::{observed::CandidateStage, permits::Inhibitor},
    },
    planning::{
        PlanInput, decide,
        tests::{
            world::{Life, World},
            zones::{fullest, zones},
            *,
        },
    },
    types::{
        plan::{PlanAction, RecoveryProgress, SeatChange, SpawnReason},
        reason::{DeliberateStop, NodeStateReason, RemovalReason},
    },
};

/// Lets a world bring about this many spares.
fn with_spares(mut world: World, spares: usize) -> World {
    world.rules.spare_node_count = spares;
    wait(&mut world, 100);
    assert_eq!((world.spawned, ready(&world).len()), (spares, spares));
    world
}

fn wait(world: &mut World, steps: u8) {
    happen(world, &Event::Wait(steps)).unwrap();
}

/// Returns the numbers of the nodes that could take a seat.
fn ready(world: &World) -> BTreeSet<u64> {
    let candidates = world.observe().observed_cluster.candidates.into_iter();
    let ready = candidates.filter(|candidate| candidate.readiness_stage == CandidateStage::Ready);
    ready.map(|candidate| candidate.node_number).collect()
}

fn actions(world: &World, observed: &PlanInput) -> Vec<PlanAction> {
    decide(&world.desired(), observed, world.now).actions
}

fn spawn(have: usize, wanted: usize) -> PlanAction {
    let why = SpawnReason::Spares {
        current_spares: have,
        target_spares: wanted,
    };
    PlanAction::Spawn { why }
}

fn upgrade_of(numbers: &[u64]) -> Option<Rollout> {
    Some(Rollout {
        nodes_to_revive: Vec::new(),
        awaits_block_after_revival: false,
        failed_revived_node: None,
        phase: UpgradePhase::Upgrading,
        may_stop_chain: false,
        current_turn: None,
        outdated_nodes: numbers.iter().copied().map(NodeId::numbered).collect(),
    })
}

#[test]
fn a_spare_node_replaces_a_stopped_validator_before_a_new_spare_is_started() {
    // MAX_NODES leaves no room of its own.
    let mut world = with_spares(World::new(4, 4, false), 1);
    happen(&mut world, &Event::Stop(1)).unwrap();
    world.now += STOP_GRACE;
    let planned = world.plan().actions;
    let is_swap = |why: &SeatChange| matches!(why, SeatChange::Replaced { .. });
    assert!(
        matches!(&planned[..], [PlanAction::Propose { why, .. }] if is_swap(why)),
        "{planned:?}"
    );
    wait(&mut world, 100);
    assert_eq!(world.set, [1, 5, 3, 4]);
    assert_eq!((world.spawned, ready(&world)), (2, [6].into()));
}

#[test]
fn a_quorum_recovery_with_enough_spare_nodes_starts_no_new_node() {
    let mut world = with_spares(World::new(4, 10, false), 2);
    for place in [1, 2] {
        happen(&mut world, &Event::Stop(place)).unwrap();
    }
    world.now += STOP_GRACE;
    let mut observed = world.observe();
    observed.observed_cluster.recovery = Some(RecoveryProgress {
        phase: RecoveryPhase::Surveying,
        summary: Notice::default(),
        members_of_record_in_locked_block: Vec::new(),
    });
    assert_eq!(actions(&world, &observed), []);
    assert_eq!(ready(&world), [5, 6].into());
}

#[test]
fn scaling_up_promotes_a_spare_node_and_the_configured_number_of_spares_is_maintained() {
    let mut world = with_spares(World::new(4, 5, false), 1);
    happen(&mut world, &Event::Scale(5)).unwrap();
    assert_eq!(world.pending, Some(vec![1, 2, 3, 4, 5]));
    wait(&mut world, 100);
    assert_eq!(ready(&world), [6].into());
    happen(&mut world, &Event::Scale(3)).unwrap();
    wait(&mut world, 100);
    assert_eq!((world.set.len(), world.nodes.len()), (3, 4));
    world.rules.spare_node_count = 0;
    wait(&mut world, 100);
    assert_eq!((world.spawned, world.nodes.len()), (2, 3));
}

#[test]
fn spare_nodes_are_added_only_as_far_as_disk_space_node_limits_and_pauses_allow() {
    type Obstacle = fn(&mut PlanInput);
    let mut world = World::new(4, 4, false);
    world.rules.spare_node_count = 2;
    let table: [(&str, Obstacle, usize); 9] = [
        ("nothing", |_| {}, 2),
        (
            "a small disk",
            |o| o.spare_limits.spares_that_fit_on_disk = Some(1),
            1,
        ),
        (
            "a full disk",
            |o| o.spare_limits.spares_that_fit_on_disk = Some(0),
            0,
        ),
        (
            "another node",
            |o| o.observed_cluster.living_non_observer_count += 1,
            1,
        ),
        (
            "a refusal",
            |o| {
                o.observed_cluster.inhibitors.push(Inhibitor::CannotHeal {
                    fault: Default::default(),
                });
            },
            0,
        ),
        (
            "no runtime",
            |o| o.observed_cluster.runtime_starts_nodes = false,
            0,
        ),
        (
            "a back-off",
            |o| {
                o.observed_cluster
                    .inhibitors
                    .push(Inhibitor::SpawnPause { until: Now::MAX });
            },
            0,
        ),
        (
            "a pause",
            |o| {
                o.observed_cluster
                    .inhibitors
                    .push(Inhibitor::SpareMayReturn { until: Now::MAX });
            },
            0,
        ),
        (
            "no contact",
            |o| {
                o.observed_cluster.inhibitors.push(Inhibitor::Contact {
                    validators_heard_from: 0,
                    required_validators: 2,
                });
            },
            0,
        ),
    ];
    for (what, obstacle, added) in table {
        let mut observed = world.observe();
        obstacle(&mut observed);
        let expected: Vec<PlanAction> = (0..added).map(|have| spawn(have, 2)).collect();
        assert_eq!(actions(&world, &observed), expected, "{what}");
    }
}

#[test]
fn a_stopped_spare_may_return_before_it_is_replaced() {
    let mut world = with_spares(World::new(4, 10, false), 1);
    world.nodes.get_mut(&5).unwrap().life = Life::Stopped { at: world.now };
    let mut observed = world.observe();
    let (label, why) = (
        NodeId::numbered(5),
        RemovalReason::Stopped(DeliberateStop::ByHand),
    );
    let replaced = [spawn(0, 1), PlanAction::Remove { label, why }];
    assert_eq!(actions(&world, &observed), replaced);
    let until = Some(world.now + STOP_GRACE);
    observed
        .observed_cluster
        .inhibitors
        .extend(until.map(|until| Inhibitor::SpareMayReturn { until }));
    let planned = decide(&world.desired(), &observed, world.now);
    assert_eq!((planned.actions, planned.replan_at), (vec![], until));
}

#[test]
fn a_ready_spare_is_upgraded_first_and_a_syncing_one_last() {
    let world = with_spares(World::new(4, 10, false), 1);
    let table: [(CandidateStage, &[u64], Option<u64>); 4] = [
        (CandidateStage::Ready, &[4, 5], Some(5)),
        (
            CandidateStage::NotReady(NodeStateReason::Syncing),
            &[4, 5],
            Some(4),
        ),
        (
            CandidateStage::NotReady(NodeStateReason::Syncing),
            &[5],
            None,
        ),
        (
            CandidateStage::NotReady(NodeStateReason::CrashLoop),
            &[5],
            Some(5),
        ),
    ];
    for (stage, others, next) in table {
        let mut observed = world.observe();
        observed.observed_cluster.candidates[0].readiness_stage = stage.clone();
        observed.upgrade_rollout = upgrade_of(others);
        observed.spare_limits.is_upgrading = true;
        let restart = |number| PlanAction::Upgrade(UpgradeStep::Restart(NodeId::numbered(number)));
        let expected = Vec::from_iter(next.map(restart));
        assert_eq!(actions(&world, &observed), expected, "{stage:?}");
    }
}

#[test]
fn spare_nodes_are_spread_over_zones_and_stay_spread_when_a_surplus_one_is_removed() {
    let mut world = with_spares(World::in_zones(4, 10, &zones(4)), 3);
    let held = |world: &World| {
        let spares = ready(world).into_iter();
        let zones = spares.map(|number| world.nodes[&number].zone.clone());
        zones.collect::<BTreeSet<_>>().len()
    };
    assert_eq!(held(&world), 3);
    world.nodes.get_mut(&6).unwrap().zone = world.nodes[&5].zone.clone();
    world.rules.spare_node_count = 2;
    wait(&mut world, 100);
    assert_eq!((ready(&world), held(&world)), ([5, 7].into(), 2));
}

#[test]
fn after_a_replacement_the_next_spare_node_becomes_a_validator_in_the_zone_that_lost_one() {
    for victim in 0..4 {
        let mut world = with_spares(World::in_zones(4, 10, &zones(4)), 1);
        happen(&mut world, &Event::Stop(victim)).unwrap();
        wait(&mut world, 200);
        assert!(world.is_whole(), "{victim}: {:?}", world.set);
        let counts = (fullest(&world), world.spawned, ready(&world).len());
        assert_eq!(counts, (1, 2, 1), "{victim}: {:?}", world.nodes);
    }
}

#[test]
fn a_voting_validator_is_moved_to_another_zone_only_while_the_cluster_is_stable() {
    type Obstacle = fn(&mut PlanInput);
    let zones = zones(4);
    let mut world = with_spares(World::in_zones(4, 10, &zones), 1);
    world.nodes.get_mut(&4).unwrap().zone = Some(zones[2].clone());
    world.nodes.get_mut(&5).unwrap().zone = Some(zones[3].clone());
    let table: [(&str, Obstacle, Option<u64>); 9] = [
        ("nothing", |_| {}, Some(4)),
        (
            "it leads",
            |o| o.observed_cluster.seats[3].is_leader = true,
            Some(3),
        ),
        (
            "it is an archive",
            |o| o.observed_cluster.archive_nodes = [NodeId::numbered(4)].into(),
            Some(3),
        ),
        (
            "others run it",
            |o| o.observed_cluster.seats[3].instance_label = None,
            Some(3),
        ),
        (
            "old reports",
            |o| o.observed_cluster.seats[0].was_recently_heard_from = false,
            None,
        ),
        ("an upgrade", |o| o.spare_limits.is_upgrading = true, None),
        (
            "no spares are kept",
            |o| o.observed_cluster.rules.spare_node_count = 0,
            None,
        ),
        (
            "the spare lags",
            |o| {
                o.observed_cluster.candidates[0].readiness_stage =
                    CandidateStage::NotReady(NodeStateReason::Behind);
            },
            None,
        ),
        (
            "its zone has a validator",
            |o| o.observed_cluster.candidates[0].zone = o.observed_cluster.seats[0].zone.clone(),
            None,
        ),
    ];
    for (what, obstacle, expected) in table {
        let mut observed = world.observe();
        obstacle(&mut observed);
        let mut planned = actions(&world, &observed).into_iter();
        let moved = planned.find_map(|action| match action {
            PlanAction::Propose {
                why: SeatChange::Moved { node, .. },
                ..
            } => node.number(),
            _ => None,
        });
        assert_eq!(moved, expected, "{what}");
    }
}
