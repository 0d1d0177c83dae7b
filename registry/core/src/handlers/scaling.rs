//! Changes the number of observers, by load or on request.

use crate::{
    Now,
    observe::load,
    state::State,
    types::{
        call::CallError, effect::Output, observers::ObserverEvent, refusal::Refusal, stored::Write,
    },
};

/// Adapts the number of observers to the load. Returns the decision, if there is one.
pub(crate) fn review_observers(state: &mut State, now: Now) -> Option<ObserverEvent> {
    let rules = state.rules.observers;
    let can_start = state.membership.chain().is_some() && state.fleet.runs_nodes();
    let target = rules.target.filter(|_| can_start)?;
    let Some(load) = load::load(state, target, now) else {
        // What the load was meanwhile is not known.
        state.scaling.interrupt();
        return None;
    };
    let before = state.scaling.wanted(&rules);
    state.scaling.review(&rules, load, now);
    let wanted = state.scaling.wanted(&rules);
    (wanted != before).then_some(ObserverEvent::ObserversScaled {
        before,
        wanted,
        load,
        target,
    })
}

/// Sets the number of observers that run at least.
pub(crate) fn request_observers(
    state: &mut State,
    requested: usize,
    out: &mut Output,
) -> Result<ObserverEvent, CallError> {
    if state.membership.chain().is_none() {
        return Err(Refusal::StillForming.into());
    }
    let rules = state.rules.observers;
    if !(rules.min..=rules.max).contains(&requested) {
        let (min, max) = (rules.min, rules.max);
        let target = requested;
        return Err(Refusal::ObserverLimits { target, min, max }.into());
    }
    out.persist(Write::Observers(requested));
    state.scaling.requested = requested;
    let fleet = load::observers(state, &state.verdicts(out.at.now));
    Ok(ObserverEvent::ObserversRequested {
        have: fleet.present.len(),
        requested,
        wanted: fleet.wanted,
    })
}
