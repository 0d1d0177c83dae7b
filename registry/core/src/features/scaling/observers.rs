//! Adds and removes observers to reach the number that [`crate::features::scaling::autoscaler`]
//! wants. Idle observers are removed first.
//!
//! Validators come first. While one has failed or is restarted for an upgrade, or a recovery may
//! need any volume, no observer is added, which would need room on the machines, and none is
//! removed.

use std::cmp::Reverse;

use axolotl_common::NodeId;

use crate::{
    kernel::planner::{PlanContext, has_failed, permits::AutomaticOperation},
    types::{
        plan::{Plan, PlanAction, SpawnReason},
        reason::RemovalReason,
    },
};

/// An observer that the registry started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Observer {
    /// Label of its instance.
    pub(crate) label: NodeId,
    pub(crate) node_number: u64,
    /// Whether it follows the chain and answers.
    pub(crate) is_ready: bool,
    /// Whether others are fetching older blocks that few nodes besides this observer hold.
    pub(crate) is_serving_scarce_blocks: bool,
    /// The rate of reads that the observer answers.
    pub(crate) reads_per_second: u32,
}

/// The observers that the registry started, and how many there are to be.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ObserverFleet {
    /// Desired number.
    pub(crate) desired_count: usize,
    /// The observers that are running or being restarted.
    pub(crate) observers: Vec<Observer>,
}

/// Adds the observers that are missing, or removes those that nobody needs.
pub(crate) fn scale(view: PlanContext<'_>, fleet: &ObserverFleet, plan: &mut Plan) {
    let observed = view.observed;
    if view.has_planned_restart() || observed.seats.iter().any(has_failed) {
        return;
    }

    // Do not count an instance that is removed for another reason, or a node with a seat, even if
    // it was started as an observer.
    let is_of_use = |observer: &&Observer| {
        observed.instances.iter().any(|instance| {
            instance.label == observer.label
                && instance.removal_reason.is_none()
                && !instance.has_or_gets_seat
        })
    };

    let mut present: Vec<&Observer> = fleet.observers.iter().filter(is_of_use).collect();
    let have = present.len();
    let wanted = fleet.desired_count;
    if have < wanted {
        if !view.check_permit(AutomaticOperation::AddObserver, plan) {
            return;
        }
        for have in have..wanted {
            let why = SpawnReason::Observers {
                current_observers: have,
                target_observers: wanted,
            };
            plan.actions.push(PlanAction::Spawn { why });
        }
        return;
    }

    if !view
        .operation_permits
        .allows(AutomaticOperation::RemoveSurplus)
    {
        return;
    }

    // Remove observers that are not ready first, then the least busy ones, and among equals the
    // newest.
    present.retain(|observer| !observer.is_serving_scarce_blocks);
    present.sort_by_key(|observer| {
        (
            observer.is_ready,
            observer.reads_per_second,
            Reverse(observer.node_number),
        )
    });
    for observer in present.into_iter().take(have - wanted) {
        plan.actions.push(PlanAction::Remove {
            label: observer.label.clone(),
            why: RemovalReason::Surplus,
        });
    }
}

#[cfg(test)]
mod tests;
