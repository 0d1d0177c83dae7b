//! Whether the runtime proves that a quorum is lost, so that a recovery need not wait for validators to return.
//!
//! Only a validator that somebody stopped or removed counts: nothing will start it again. One that crashed, was evicted or is being
//! upgraded is restarted first, and silence proves nothing. The validators' own veto is not affected.

use axolotl_common::Member;

use crate::{
    Now,
    kernel::{
        planner::observed::{Seat, ValidatorCondition},
        state::KernelState,
    },
    mutant,
};

/// Returns whether so many validators were stopped on purpose that the others are no quorum, on a chain with `exitVetoMs`.
pub(super) fn are_proven(state: &KernelState, now: Now) -> bool {
    let Some(chain) = state.membership.chain() else {
        return false;
    };
    let has_exited = |member: &&Member| {
        state.nodes.by_key(&member.public_key).is_some_and(|node| {
            let managed = state.fleet.managed_of(&node.record);
            let is_stopped = managed.is_some_and(|managed| {
                let is_deliberate = managed.record.stopped.is_some() || mutant!(CrashSkipsProbe);
                is_deliberate && !managed.is_running()
            });
            is_stopped && node.live.heard.is_none()
        })
    };
    let set = &chain.validators;
    // An operator who stops or starts nodes one by one gets the usual grace period.
    let is_operator_done = state
        .fleet
        .hands_off_until()
        .is_none_or(|until| until <= now);
    // One of several engines may be unreachable, after a shutdown that stopped its validators cleanly.
    let has_one_engine = state.rules.zones.is_empty();
    chain.document.axolotl().timing.exit_veto_ms.is_some()
        && is_operator_done
        && has_one_engine
        && set.members().iter().filter(has_exited).count() >= set.blocking_minority()
}

/// Returns whether validators that are being restarted would complete a quorum. Their peers have seen them exit, so on a chain with
/// `exitVetoMs` the veto no longer gives them the time; each has `unhealthy_after`.
pub(super) fn awaits_restarts(state: &KernelState, seats: &[Seat], now: Now) -> bool {
    let Some(chain) = state.membership.chain() else {
        return false;
    };
    let is_restarting = |seat: &&Seat| {
        let is_awaited = matches!(seat.condition, ValidatorCondition::Waiting { until: Some(until), .. } if now < until);
        is_awaited && seat.running.is_some()
    };
    let restarting = seats.iter().filter(is_restarting).count();
    let live = seats
        .iter()
        .filter(|seat| seat.condition == ValidatorCondition::Live);
    chain.document.axolotl().timing.exit_veto_ms.is_some()
        && restarting > 0
        && restarting + live.count() >= chain.validators.quorum()
}
