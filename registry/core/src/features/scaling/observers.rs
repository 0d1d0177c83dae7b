//! Observers: as many as are wanted ([`crate::features::scaling::autoscaler`]), the idle ones first to go.
//!
//! Validators come first. While one has failed or is restarted for an upgrade, or a recovery may need any volume, no observer is
//! added, which would need room on the machines, and none is removed.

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
    /// Number of the node.
    pub(crate) number: u64,
    /// Whether it follows the chain and answers.
    pub(crate) is_ready: bool,
    /// Whether others are fetching older blocks that few but this one hold.
    pub(crate) serves: bool,
    /// Reads a second that it answers.
    pub(crate) reads: u32,
}

/// The observers that the registry started, and how many there are to be.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ObserverFleet {
    /// Desired number.
    pub(crate) wanted: usize,
    /// Those that run, or are started again.
    pub(crate) present: Vec<Observer>,
}

/// Adds the observers that are missing, or removes those that nobody needs.
pub(crate) fn scale(view: PlanContext<'_>, fleet: &ObserverFleet, plan: &mut Plan) {
    let observed = view.observed;
    if view.has_planned_restart() || observed.seats.iter().any(has_failed) {
        return;
    }
    // What is useless is removed for that reason, and a node with a seat is none of these, whatever it was started as.
    let is_of_use = |observer: &&Observer| {
        let mut places = observed.instances.iter();
        places.any(|place| {
            place.label == observer.label
                && place.removal_reason.is_none()
                && !place.has_or_gets_seat
        })
    };

    let mut present: Vec<&Observer> = fleet.present.iter().filter(is_of_use).collect();
    let (have, wanted) = (present.len(), fleet.wanted);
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
    if !view.permits.allows(AutomaticOperation::RemoveSurplus) {
        return;
    }
    // Those that do not answer yet first, then those that answer least, of these the newest.
    present.retain(|observer| !observer.serves);
    present.sort_by_key(|observer| (observer.is_ready, observer.reads, Reverse(observer.number)));
    for observer in present.into_iter().take(have - wanted) {
        plan.actions.push(PlanAction::Remove {
            label: observer.label.clone(),
            why: RemovalReason::Surplus,
        });
    }
}

#[cfg(test)]
mod tests;
