//! Instances of the runtime, and which of them are of no use.

use std::time::Duration;

use axolotl_common::{
    NodeId,
    registry_api::{NodeState, UNFIT_CONFLICT},
};

use crate::{
    Now,
    kernel::{
        fleet::{
            backoff::LOOP_CRASHES,
            lifecycle::{Managed, Starter},
        },
        nodes::{Node, liveness::Verdicts},
        planner::observed::ObservedInstance,
        state::KernelState,
    },
    types::{instance::InstanceOrigin, reason::Removal},
};

/// A new instance that cannot run is recreated after this time, since it may have outdated settings.
const BLOCKED_TIMEOUT: Duration = Duration::from_secs(300);

pub(crate) fn place(
    state: &KernelState,
    managed: &Managed,
    verdicts: &Verdicts,
    now: Now,
) -> ObservedInstance {
    let label = &managed.record.label;
    let node = state.nodes.node_run_by(label);
    let member = state.is_member(label);
    let origin = managed.record.origin;
    ObservedInstance {
        label: label.clone(),
        number: managed.record.number,
        hung_since: node
            .filter(|node| node.is_hung())
            .and_then(|node| node.live.hung_since),
        origin,
        running: managed.is_running(),
        leads: node.is_some_and(|node| state.conduct.leader() == Some(&node.record.label)),
        member,
        absent: managed.starter() == Starter::Creator,
        has_data: managed.has_data,
        useless: match !member && origin == InstanceOrigin::Registry {
            true => uselessness(state, managed, node, verdicts, now),
            false => None,
        },
        loops: managed.backoff.loops_until().is_some(),
        not_before: managed.backoff.next(),
    }
}

/// Returns why an instance that does not vote is useless, if it is: it must not vote, it runs and sends no
/// reports, or it is a spare that has stalled.
fn uselessness(
    state: &KernelState,
    managed: &Managed,
    node: Option<&Node>,
    verdicts: &Verdicts,
    now: Now,
) -> Option<Removal> {
    // A stall of shared storage must not cost the spares. They are restarted first.
    if node
        .is_some_and(|node| node.is_hung() && !state.membership.has_named(&node.record.public_key))
    {
        return None;
    }
    let beat = node.and_then(|node| node.live.beat.as_ref());
    if beat.is_some_and(|(_, beat)| beat.unfit.is_some() || beat.data_lost) {
        let conflict = node.is_some_and(|node| has_conflict(state, &node.record.label));
        return Some(match conflict {
            true => Removal::Conflict,
            false => Removal::Unfit,
        });
    }
    if let Some(node) = node {
        if state
            .conduct
            .equivocations()
            .contains_key(&node.record.public_key)
        {
            return Some(Removal::Equivocated);
        }
        if state.conduct.is_muted(&node.record) {
            return Some(Removal::VotesLost);
        }
        if state.feature_requests.stalled.contains(&node.record.label) {
            return Some(Removal::Stalled);
        }
    }
    let label = &managed.record.label;
    // After a restore, a validator that was replaced long ago may be on record again, without its key or its data.
    let is_broken = !managed.has_data || managed.backoff.crashes() as usize >= LOOP_CRASHES;
    if is_broken
        && managed.is_wanted()
        && !managed.is_running()
        && state
            .membership
            .chain()
            .is_some_and(|chain| chain.has_labelled(label))
    {
        return Some(Removal::Unfit);
    }
    let verdict = node.and_then(|node| verdicts.get(&node.record.label));
    let verdict = verdict.or_else(|| verdicts.get(label));
    // In its turn of an upgrade, a node may convert its data before it reports.
    let is_gone = state.membership.chain().is_some()
        && state
            .feature_requests
            .excused_until(label)
            .is_none_or(|until| until <= now && managed.record.awaits_stop())
        && managed.is_running()
        && managed
            .blocked_since()
            .is_none_or(|since| now >= since + BLOCKED_TIMEOUT)
        && verdict.is_some_and(|verdict| verdict.state == NodeState::Failed);
    (is_gone && !has_unplaced_validator(state)).then_some(Removal::Silent)
}

/// Whether a validator reports that no known instance runs. An instance whose data was wiped runs a node
/// of another label; an older copy of the store does not know that, and an instance that seems silent may
/// be this validator.
fn has_unplaced_validator(state: &KernelState) -> bool {
    state.nodes.all().values().any(|node| {
        let votes = state.membership.has_or_gets_seat(&node.record.public_key);
        votes && node.live.beat.is_some() && state.fleet.managed_of(&node.record).is_none()
    })
}

/// Returns the nodes that left the set by the operator's decision and still run.
pub(crate) fn dismissed(state: &KernelState, verdicts: &Verdicts) -> Vec<NodeId> {
    let mut dismissed = Vec::new();
    for (label, node) in state.nodes.all() {
        let runs = match state.fleet.managed_of(&node.record) {
            Some(managed) => managed.is_running() && managed.record.stopped.is_none(),
            None => verdicts.get(label).is_some_and(|verdict| {
                !matches!(verdict.state, NodeState::Failed | NodeState::Stopped)
            }),
        };
        let out = state.membership.chain().is_some()
            && !state.membership.has_or_gets_seat(&node.record.public_key);
        if node.record.leaving.is_some() && out && runs {
            dismissed.push(label.clone());
        }
    }
    dismissed
}

/// Whether a node says that its chain contradicts a record of the authority.
pub(crate) fn has_conflict(state: &KernelState, label: &NodeId) -> bool {
    let beat = state
        .nodes
        .all()
        .get(label)
        .and_then(|node| node.live.beat.as_ref());
    let unfit = beat.and_then(|(_, beat)| beat.unfit.as_ref());
    unfit.is_some_and(|why| why.code == UNFIT_CONFLICT)
}
