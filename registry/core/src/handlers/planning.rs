//! Runs the planner on the current state.

use super::upgrading;
use crate::{
    Now,
    observe::{handover, history, snapshot, spares},
    planner::{self, desired::Desired, observed::Observed},
    state::State,
    types::{
        plan::Plan,
        reason::{Fence, Removal},
    },
};

/// Returns the plan for now. Remembers since when a candidate is not needed.
pub(crate) fn plan(state: &mut State, now: Now, fence: Option<Fence>) -> Plan {
    upgrading::follow_turn(state, now);
    let desired = snapshot::desired(state);
    let mut observed = snapshot::observe(state, now, fence.clone());
    review_spares(state, &desired, &observed, now);
    // The previous review found that stall, and this one may have ended it.
    if observed
        .places
        .iter()
        .any(|place| place.useless == Some(Removal::Stalled))
    {
        observed = snapshot::observe(state, now, fence);
    }
    let mut surplus = planner::surplus(&desired, &observed);
    let verdicts = state.verdicts(now);
    surplus.retain(|label| {
        !history::serves_history(state, label, &verdicts)
            && !handover::serves_pool(state, label, &verdicts)
    });
    // A node that a maintenance displaced may get its seat back, and with a change delay that takes long.
    if let Some(reservation) = state.maintenance.reservation().filter(|one| !one.expired) {
        surplus.retain(|label| !reservation.nodes.contains(label));
    }
    state.fleet.set_surplus(surplus, now);
    for candidate in &mut observed.candidates {
        candidate.surplus_since = state.fleet.surplus().get(&candidate.label).copied();
    }
    planner::plan(&desired, &observed, now)
}

/// Remembers which nodes are the spares, and follows their progress.
fn review_spares(state: &mut State, desired: &Desired, observed: &Observed, now: Now) {
    if state.rules.spare_nodes == 0 {
        return;
    }
    let kept = planner::spares::kept(desired, observed);
    state
        .spares
        .keep(kept.map(|spare| spare.label.clone()).collect());
    let reports = spares::reports(state, &observed.candidates, now);
    // Long enough for two restarts with their back-off.
    let timeout = 2 * state.rules.timings.unhealthy_after;
    state.spares.review(reports, timeout, now);
}
