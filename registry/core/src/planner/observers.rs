//! Observers: as many as are wanted ([`crate::fleet::scaling`]), the idle ones first to go.
//!
//! Validators come first. While one has failed or is restarted for an upgrade, or a recovery may need any volume, no observer is
//! added, which would need room on the machines, and none is removed.

use std::cmp::Reverse;

use super::{View, failed, observed::Observer, permits::Operation, upgrades};
use crate::types::{
    plan::{Action, Need, Plan},
    reason::Removal,
};

/// Adds the observers that are missing, or removes those that nobody needs.
pub(super) fn scale(view: View<'_>, plan: &mut Plan) {
    let observed = view.observed;
    if upgrades::has_turn(view) || observed.seats.iter().any(failed) {
        return;
    }
    // What is useless is removed for that reason, and a node with a seat is none of these, whatever it was started as.
    let is_of_use = |observer: &&Observer| {
        let mut places = observed.places.iter();
        places
            .any(|place| place.label == observer.label && place.useless.is_none() && !place.member)
    };
    let fleet = &observed.observers;
    let mut present: Vec<&Observer> = fleet.present.iter().filter(is_of_use).collect();
    let (have, wanted) = (present.len(), fleet.wanted);
    if have < wanted {
        if !view.may(Operation::AddObserver, plan) {
            return;
        }
        for have in have..wanted {
            let why = Need::Observers { have, wanted };
            plan.actions.push(Action::Spawn { why });
        }
        return;
    }
    if !view.permits.allows(Operation::RemoveSurplus) {
        return;
    }
    // Those that do not answer yet first, then those that answer least, of these the newest.
    present.retain(|observer| !observer.serves);
    present.sort_by_key(|observer| (observer.is_ready, observer.reads, Reverse(observer.number)));
    for observer in present.into_iter().take(have - wanted) {
        plan.actions.push(Action::Remove {
            label: observer.label.clone(),
            why: Removal::Surplus,
        });
    }
}
