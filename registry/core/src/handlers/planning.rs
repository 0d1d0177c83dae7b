//! Runs the planner on the current state.

use super::upgrading;
use crate::{
    Now,
    observe::{history, snapshot},
    planner,
    state::State,
    types::{plan::Plan, reason::Fence},
};

/// Returns the plan for now. Remembers since when a candidate is not needed.
pub(crate) fn plan(state: &mut State, now: Now, fence: Option<Fence>) -> Plan {
    upgrading::follow_turn(state, now);
    let desired = snapshot::desired(state);
    let mut observed = snapshot::observe(state, now, fence);
    let mut surplus = planner::surplus(&desired, &observed);
    let verdicts = state.verdicts(now);
    surplus.retain(|label| !history::serves_history(state, label, &verdicts));
    state.fleet.set_surplus(surplus, now);
    for candidate in &mut observed.candidates {
        candidate.surplus_since = state.fleet.surplus().get(&candidate.label).copied();
    }
    planner::plan(&desired, &observed, now)
}
