//! Observers in the plan.

use axolotl_common::NodeId;

use super::Observer;
use crate::{
    Now,
    kernel::planner::observed::ValidatorCondition,
    planning::{Snapshot, decide, tests::world::World},
    types::{
        instance::InstanceOrigin,
        plan::{Action, Need},
        reason::{Reason, Removal},
    },
};

/// Four validators, and observers that answer this many reads a second; the first one has not caught up.
fn observed(world: &World, reads: &[u32], wanted: usize) -> Snapshot {
    let mut observed = world.observe();
    for (number, reads) in (5..).zip(reads) {
        let mut place = observed.kernel.places[0].clone();
        (place.label, place.number) = (NodeId::numbered(number), number);
        (place.origin, place.member) = (InstanceOrigin::Registry, false);
        observed.observers.present.push(Observer {
            label: place.label.clone(),
            number,
            is_ready: number > 5,
            serves: false,
            reads: *reads,
        });
        observed.kernel.places.push(place);
    }
    observed.observers.wanted = wanted;
    observed
}

fn actions(world: &World, observed: &Snapshot) -> Vec<Action> {
    decide(&world.desired(), observed, world.now).actions
}

#[test]
fn missing_observers_are_added_and_idle_ones_go_first() {
    let world = World::new(4, 10, true);
    let spawn = |have, wanted| Action::Spawn {
        why: Need::Observers { have, wanted },
    };
    let remove = |number| Action::Remove {
        label: NodeId::numbered(number),
        why: Removal::Surplus,
    };
    let table: [(&[u32], usize, Vec<Action>); 5] = [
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
fn validators_come_first() {
    let world = World::new(4, 10, true);
    let table: [(&[u32], usize); 2] = [(&[], 2), (&[1, 1], 0)];
    for (reads, wanted) in table {
        let mut observed = observed(&world, reads, wanted);
        assert_eq!(actions(&world, &observed).len(), 2);
        observed.kernel.seats[3].condition = ValidatorCondition::Failed {
            why: Reason::Unheard,
            since: Now::ZERO,
            votes: false,
        };
        let planned = actions(&world, &observed);
        let is_of_observer = |action: &Action| match action {
            Action::Spawn { why } => matches!(why, Need::Observers { .. }),
            Action::Remove { .. } => true,
            _ => false,
        };
        assert!(!planned.iter().any(is_of_observer), "{planned:?}");
    }
}

#[test]
fn one_that_is_useless_is_replaced_and_one_with_a_seat_is_left_alone() {
    let world = World::new(4, 10, true);
    let mut observed = observed(&world, &[1, 1], 1);
    observed.kernel.places[4].useless = Some(Removal::Silent);
    let label = NodeId::numbered(5);
    let why = Removal::Silent;
    assert_eq!(actions(&world, &observed), [Action::Remove { label, why }]);
    observed.kernel.places[4].useless = None;
    observed.kernel.places[4].member = true;
    observed.observers.wanted = 0;
    let label = NodeId::numbered(6);
    let why = Removal::Surplus;
    assert_eq!(actions(&world, &observed), [Action::Remove { label, why }]);
}
