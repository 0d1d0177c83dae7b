//! Observers in the plan.

use axolotl_common::NodeId;

use super::Observer;
use crate::{
    Now,
    kernel::planner::observed::ValidatorCondition,
    planning::{PlanInput, decide, tests::world::World},
    types::{
        instance::InstanceOrigin,
        plan::{PlanAction, SpawnReason},
        reason::{NodeStateReason, RemovalReason},
    },
};

/// Four validators, and observers that answer this many reads a second; the first one has not caught up.
fn observed(world: &World, reads: &[u32], wanted: usize) -> PlanInput {
    let mut observed = world.observe();
    for (number, reads) in (5..).zip(reads) {
        let mut place = observed.observed_cluster.instances[0].clone();
        (place.label, place.node_number) = (NodeId::numbered(number), number);
        (place.created_by, place.has_or_gets_seat) = (InstanceOrigin::Registry, false);
        observed.observers.observers.push(Observer {
            label: place.label.clone(),
            node_number: number,
            is_ready: number > 5,
            is_serving_scarce_blocks: false,
            reads_per_second: *reads,
        });
        observed.observed_cluster.instances.push(place);
    }
    observed.observers.desired_count = wanted;
    observed
}

fn actions(world: &World, observed: &PlanInput) -> Vec<PlanAction> {
    decide(&world.desired(), observed, world.now).actions
}

#[test]
fn missing_observers_are_added_and_the_least_busy_surplus_ones_are_removed_first() {
    let world = World::new(4, 10, true);
    let spawn = |have, wanted| PlanAction::Spawn {
        why: SpawnReason::Observers {
            current_observers: have,
            target_observers: wanted,
        },
    };
    let remove = |number| PlanAction::Remove {
        label: NodeId::numbered(number),
        why: RemovalReason::Surplus,
    };
    let table: [(&[u32], usize, Vec<PlanAction>); 5] = [
        (&[], 0, vec![]),
        (&[], 2, vec![spawn(0, 2), spawn(1, 2)]),
        (&[9, 9], 3, vec![spawn(2, 3)]),
        (&[9, 40, 7, 40], 2, vec![remove(5), remove(7)]),
        (
            &[9, 40, 7, 40],
            0,
            vec![remove(5), remove(7), remove(8), remove(6)],
        ),
    ];
    for (reads, wanted, expected) in table {
        let observed = observed(&world, reads, wanted);
        let planned = actions(&world, &observed);
        assert_eq!(planned, expected, "{reads:?}, {wanted} wanted");
    }
}

#[test]
fn observers_are_not_scaled_while_a_validator_has_failed() {
    let world = World::new(4, 10, true);
    let table: [(&[u32], usize); 2] = [(&[], 2), (&[1, 1], 0)];
    for (reads, wanted) in table {
        let mut observed = observed(&world, reads, wanted);
        assert_eq!(actions(&world, &observed).len(), 2);
        observed.observed_cluster.seats[3].condition = ValidatorCondition::Failed {
            why: NodeStateReason::HeartbeatOverdue,
            since: Now::ZERO,
            is_voting: false,
        };
        let planned = actions(&world, &observed);
        let is_of_observer = |action: &PlanAction| match action {
            PlanAction::Spawn { why } => matches!(why, SpawnReason::Observers { .. }),
            PlanAction::Remove { .. } => true,
            _ => false,
        };
        assert!(!planned.iter().any(is_of_observer), "{planned:?}");
    }
}

#[test]
fn an_observer_that_is_being_removed_or_is_a_validator_is_not_counted_as_an_observer() {
    let world = World::new(4, 10, true);
    let mut observed = observed(&world, &[1, 1], 1);
    observed.observed_cluster.instances[4].removal_reason = Some(RemovalReason::Silent);
    let label = NodeId::numbered(5);
    let why = RemovalReason::Silent;
    assert_eq!(
        actions(&world, &observed),
        [PlanAction::Remove { label, why }]
    );
    observed.observed_cluster.instances[4].removal_reason = None;
    observed.observed_cluster.instances[4].has_or_gets_seat = true;
    observed.observers.desired_count = 0;
    let label = NodeId::numbered(6);
    let why = RemovalReason::Surplus;
    assert_eq!(
        actions(&world, &observed),
        [PlanAction::Remove { label, why }]
    );
}
