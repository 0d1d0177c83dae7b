//! Decides from the runtime's reports of exits whether a recovery should wait for validators.
//!
//! This applies only to a chain with `exitVetoMs`, whose validators shorten their veto when they
//! see their peers exit. Nothing here changes that veto.
//!
//! Only a validator that an operator stopped or removed proves a loss, because nothing will start
//! it again. One that crashed, was evicted or is being upgraded is restarted first, and silence
//! proves nothing.

use axolotl_common::Member;

use crate::{
    Now,
    kernel::{
        planner::observed::{Seat, ValidatorCondition},
        state::KernelState,
    },
    mutant,
};

/// Returns whether so many validators were stopped on purpose that the others cannot form a quorum.
/// A recovery then need not wait for them to return.
pub(super) fn is_quorum_loss_proven(state: &KernelState, now: Now) -> bool {
    let Some(chain) = state.membership.chain() else {
        return false;
    };
    if !chain.genesis_document.has_exit_veto() {
        return false;
    }

    // During the grace period the operator may be restarting nodes one by one, so the stopped
    // validators may still return.
    let is_in_grace_period = state
        .managed_nodes
        .grace_period_until()
        .is_some_and(|until| now < until);
    if is_in_grace_period {
        return false;
    }

    // With zones, the runtime uses several container engines. Validators that a shutdown stopped
    // cleanly may be down only because their engine is unreachable, so their exits do not prove
    // that they will stay down.
    if !state.rules.available_zones.is_empty() {
        return false;
    }

    let stopped_validators = chain
        .validators_in_force
        .members()
        .iter()
        .filter(|member| has_exited_deliberately(state, member))
        .count();
    stopped_validators >= chain.validators_in_force.blocking_minority()
}

/// Returns whether a validator was stopped on purpose, and has not reported since its exit.
fn has_exited_deliberately(state: &KernelState, member: &Member) -> bool {
    let Some(node) = state.nodes.by_key(&member.public_key) else {
        return false;
    };
    let Some(managed) = state.managed_nodes.managed_of(&node.record) else {
        return false;
    };

    let is_deliberate = managed.record.deliberate_stop.is_some() || mutant!(CrashSkipsProbe);
    is_deliberate && !managed.is_running() && node.volatile.last_seen_at.is_none()
}

/// Returns whether the validators that are being restarted would complete a quorum.
///
/// Their peers have seen them exit, so the shortened veto no longer gives them time to return. The
/// registry therefore waits up to `unhealthy_after` for each of them.
pub(super) fn awaits_restarts(state: &KernelState, seats: &[Seat], now: Now) -> bool {
    let Some(chain) = state.membership.chain() else {
        return false;
    };
    if !chain.genesis_document.has_exit_veto() {
        return false;
    }

    let is_restarting = |seat: &&Seat| {
        let is_managed = seat.is_instance_running.is_some();
        let has_time_left = match seat.condition {
            ValidatorCondition::Waiting {
                reevaluate_at: until,
                ..
            } => until.is_some_and(|until| now < until),
            _ => false,
        };
        is_managed && has_time_left
    };
    let restarting_count = seats.iter().filter(is_restarting).count();
    let live_count = seats
        .iter()
        .filter(|seat| seat.condition == ValidatorCondition::Live)
        .count();

    restarting_count > 0 && restarting_count + live_count >= chain.validators_in_force.quorum()
}
