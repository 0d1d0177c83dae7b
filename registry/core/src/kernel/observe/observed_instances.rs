//! Describes the instances of managed nodes for the planner, and finds those that are of no further
//! use and should be removed.

use std::time::Duration;

use axolotl_common::{
    NodeId,
    registry_api::{NodeState, UNFIT_CONFLICT},
};

use crate::{
    Now,
    kernel::{
        fleet::lifecycle::{ManagedNode, NodeStartResponsibility},
        nodes::{Node, liveness::LivenessVerdicts, restarts::CRASH_LOOP_THRESHOLD},
        planner::observed::ObservedInstance,
        state::KernelState,
    },
    types::{instance::InstanceOrigin, reason::RemovalReason},
};

/// An instance without a seat that cannot run is removed after this time. Its settings may be
/// outdated, so that a new instance would run.
const BLOCKED_TIMEOUT: Duration = Duration::from_mins(5);

/// Returns the instance of a managed node as the planner sees it.
pub(crate) fn observe_instance(
    state: &KernelState,
    managed: &ManagedNode,
    verdicts: &LivenessVerdicts,
    now: Now,
) -> ObservedInstance {
    let label = &managed.record.label;
    let origin = managed.record.created_by;
    let node = state.nodes.node_run_by(label);
    let is_member = state.instance_has_or_gets_seat(label);

    let may_be_removed = !is_member && origin == InstanceOrigin::Registry;
    let removal = if may_be_removed {
        find_removal_reason(state, managed, node, verdicts, now)
    } else {
        None
    };

    ObservedInstance {
        label: label.clone(),
        node_number: managed.record.node_number,
        hung_since: node
            .filter(|node| node.is_hung())
            .and_then(|node| node.volatile.hung_since),
        created_by: origin,
        is_running: managed.is_running(),
        is_leader: node
            .is_some_and(|node| state.validator_conduct.leader() == Some(&node.record.label)),
        has_or_gets_seat: is_member,
        is_missing_from_runtime: managed.start_responsibility()
            == NodeStartResponsibility::CreatingTool,
        has_node_data: managed.has_data,
        removal_reason: removal,
        is_crash_looping: managed.backoff.crash_loop_until().is_some(),
        start_backoff_until: managed.backoff.next_start_at(),
    }
}

/// Returns why an instance without a seat is of no further use, if that is so. `node` is the node
/// that the instance runs, if it has registered.
fn find_removal_reason(
    state: &KernelState,
    managed: &ManagedNode,
    node: Option<&Node>,
    verdicts: &LivenessVerdicts,
    now: Now,
) -> Option<RemovalReason> {
    if let Some(node) = node {
        // A hung node that was never a validator is restarted rather than removed. Otherwise a
        // stall of shared storage would remove all spares.
        if node.is_hung() && !state.membership.has_named(&node.record.public_key) {
            return None;
        }
        if let Some(removal) = find_disqualification(state, node) {
            return Some(removal);
        }
    }

    if is_broken_former_validator(state, managed) {
        return Some(RemovalReason::Unfit);
    }

    let is_removable_as_silent = is_running_silently(state, managed, node, verdicts, now)
        && !has_validator_without_instance(state);
    is_removable_as_silent.then_some(RemovalReason::Silent)
}

/// Returns why a registered node cannot serve as a validator or spare, if there is a reason.
fn find_disqualification(state: &KernelState, node: &Node) -> Option<RemovalReason> {
    let record = &node.record;
    let reports_unfit = node
        .volatile
        .last_heartbeat
        .as_ref()
        .is_some_and(|(_, beat)| {
            beat.unfit_to_vote_reason.is_some() || beat.is_data_directory_lost
        });

    if reports_unfit {
        if has_conflict(state, &record.label) {
            Some(RemovalReason::Conflict)
        } else {
            Some(RemovalReason::Unfit)
        }
    } else if state
        .validator_conduct
        .equivocations()
        .contains_key(&record.public_key)
    {
        Some(RemovalReason::Equivocated)
    } else if state
        .validator_conduct
        .was_swapped_out_and_not_restarted(record)
    {
        Some(RemovalReason::VotesLost)
    } else if state
        .planner_requests_from_features
        .stalled_spares
        .contains(&record.label)
    {
        Some(RemovalReason::Stalled)
    } else {
        None
    }
}

/// Returns whether an instance has the label of a former validator, is down, and cannot be started.
///
/// A restore can bring back the record of a validator that was replaced long ago, without its key
/// or its data.
fn is_broken_former_validator(state: &KernelState, managed: &ManagedNode) -> bool {
    let is_broken =
        !managed.has_data || managed.backoff.consecutive_crashes() as usize >= CRASH_LOOP_THRESHOLD;
    let is_down = managed.should_run() && !managed.is_running();

    is_broken
        && is_down
        && state
            .membership
            .chain()
            .is_some_and(|chain| chain.has_validator_with_label(&managed.record.label))
}

/// Returns whether an instance runs although its node counts as failed, with nothing to excuse it.
fn is_running_silently(
    state: &KernelState,
    managed: &ManagedNode,
    node: Option<&Node>,
    verdicts: &LivenessVerdicts,
    now: Now,
) -> bool {
    if state.membership.chain().is_none() || !managed.is_running() {
        return false;
    }
    let label = &managed.record.label;

    // A node that was restarted for an upgrade may be silent while it converts its data, however
    // long that takes. But if the stop for the upgrade is still outstanding, the node has not
    // restarted, and its silence is excused only until `excused_until`.
    if let Some(excused_until) = state
        .planner_requests_from_features
        .restart_grace_until(label)
        && (now < excused_until || !managed.record.awaits_stop())
    {
        return false;
    }

    // A blocked instance is one that the runtime has so far failed to start. Give the runtime time.
    if let Some(blocked_since) = managed.blocked_since()
        && now < blocked_since + BLOCKED_TIMEOUT
    {
        return false;
    }

    // Until a node has registered, its verdict is listed under the label of its instance.
    node.and_then(|node| verdicts.get(&node.record.label))
        .or_else(|| verdicts.get(label))
        .is_some_and(|verdict| verdict.state == NodeState::Failed)
}

/// Returns whether a validator sends heartbeats although no known instance runs it.
///
/// An instance whose data was wiped runs a node with another label, and an older copy of the store
/// does not know that. So an instance that seems silent may in fact run this validator.
fn has_validator_without_instance(state: &KernelState) -> bool {
    state.nodes.all().values().any(|node| {
        state.membership.has_or_gets_seat(&node.record.public_key)
            && node.volatile.last_heartbeat.is_some()
            && state.managed_nodes.managed_of(&node.record).is_none()
    })
}

/// Returns the nodes that an operator has drained or removed, that have no seat, and still run.
pub(crate) fn dismissed_nodes(state: &KernelState, verdicts: &LivenessVerdicts) -> Vec<NodeId> {
    if state.membership.chain().is_none() {
        return Vec::new();
    }

    let mut labels = Vec::new();
    for (label, node) in state.nodes.all() {
        let has_left = node.record.requested_departure.is_some()
            && !state.membership.has_or_gets_seat(&node.record.public_key);

        // For a node that was started by hand, only its liveness shows whether it still runs.
        let is_running = match state.managed_nodes.managed_of(&node.record) {
            Some(managed) => managed.is_running() && managed.record.deliberate_stop.is_none(),
            None => verdicts.get(label).is_some_and(|verdict| {
                !matches!(verdict.state, NodeState::Failed | NodeState::Stopped)
            }),
        };

        if has_left && is_running {
            labels.push(label.clone());
        }
    }
    labels
}

/// Returns whether a node reports that its chain contradicts an epoch record.
pub(crate) fn has_conflict(state: &KernelState, label: &NodeId) -> bool {
    state
        .nodes
        .all()
        .get(label)
        .and_then(|node| node.volatile.last_heartbeat.as_ref())
        .and_then(|(_, beat)| beat.unfit_to_vote_reason.as_ref())
        .is_some_and(|unfit| unfit.code == UNFIT_CONFLICT)
}
