//! Decides the condition of each validator, and with it whether the validator keeps its seat.
//!
//! The first row that matches applies:
//!
//! | what is known | condition |
//! |---|---|
//! | the seat is vacant | failed |
//! | the seat's owner has revoked the node | failed, even while it votes |
//! | another key has superseded the node, or the node reports that it is unfit | failed |
//! | it signed two conflicting messages, or its data directory vanished | failed, even while it votes |
//! | the operator has asked for its removal | leaving |
//! | it does not vote during its planned restart | waited for |
//! | it crashed three times within a minute | failed, even while it votes |
//! | it reports in time, but its votes do not reach the others | waited for, then failed ([`crate::kernel::planner::lost_votes`]) |
//! | it reports in time, and votes | live |
//! | it reports in time, and does not vote yet | waited for |
//! | its peers reach it, although the registry does not | live |
//! | it was stopped on purpose | failed |
//! | the runtime refused three starts in a row | failed |
//! | it crashed, and is being started again | waited for, failed after `unhealthy_after_silence` |
//! | it has not reported yet | waited for |
//! | it is silent, or hung | failed |

use axolotl_common::{Member, registry_api::NodeState};

use super::{hand_started, owners};
use crate::{
    Now,
    kernel::{
        fleet::lifecycle::ManagedNode,
        nodes::{
            Node,
            liveness::{LivenessEvidence, LivenessVerdict, LivenessVerdicts, ProcessStatus, judge},
        },
        planner::observed::{Seat, ValidatorCondition},
        state::KernelState,
    },
    types::reason::NodeStateReason,
};

/// Returns the seat of a member as the planner sees it. `reached_by_peer_at` is when a peer last
/// reported that it reaches the member.
pub(crate) fn observe_seat(
    state: &KernelState,
    member: &Member,
    verdicts: &LivenessVerdicts,
    reached_by_peer_at: Option<Now>,
    now: Now,
) -> Seat {
    let node = state.nodes.by_key(&member.public_key);
    let managed = node.and_then(|node| state.managed_nodes.managed_of(&node.record));
    let verdict = node.and_then(|node| verdicts.get(&node.record.label));

    // The seat has failed, whatever its node's condition, if it is vacant, its owner has revoked
    // the node, or the node has never registered and is not going to.
    let node_condition = condition_of_node(state, node, managed, verdict, now);
    let is_vacant = state
        .membership
        .chain()
        .is_some_and(|chain| chain.validators_in_force.is_vacant(&member.public_key));
    let condition = if is_vacant {
        undated_failure(NodeStateReason::Vacant, false)
    } else if owners::is_revoked(state, member) {
        undated_failure(NodeStateReason::RevokedByOwner, node_condition.is_voting())
    } else if node.is_none() && has_failed_to_register(state, member, reached_by_peer_at, now) {
        undated_failure(NodeStateReason::Unregistered, false)
    } else {
        node_condition
    };

    let last_seen = node.and_then(|node| node.volatile.last_seen_at);
    let is_report_recent = last_seen
        .max(reached_by_peer_at)
        .is_some_and(|at| state.rules.is_recent(at, now));

    let lost_votes = state
        .validator_conduct
        .silences()
        .get(&member.public_key)
        .cloned();
    let is_syncing = verdict.is_some_and(|verdict| verdict.state == NodeState::Syncing);
    let reports_voting = node
        .and_then(|node| node.volatile.last_heartbeat.as_ref())
        .is_some_and(|(_, beat)| beat.is_voting);

    Seat {
        node_number: match node {
            Some(node) => node.record.node_number,
            None => member.node_id.number().unwrap_or_default(),
        },
        zone: node.and_then(|node| state.failure_domain(&node.record)),
        condition,
        is_leader: node
            .is_some_and(|node| state.validator_conduct.leader() == Some(&node.record.label)),
        last_seen_at: last_seen,
        was_recently_heard_from: is_report_recent,
        is_catching_up: lost_votes.is_none() && is_syncing && reports_voting,
        vote_silence: lost_votes,
        is_instance_running: managed.map(ManagedNode::is_running),
        instance_label: managed.map(|managed| managed.record.label.clone()),
        member: member.clone(),
    }
}

/// Returns whether a member that has never registered with this store counts as failed. An adopted
/// or restored store can have such a member, which may have died before the takeover.
fn has_failed_to_register(
    state: &KernelState,
    member: &Member,
    reached_by_peer_at: Option<Now>,
    now: Now,
) -> bool {
    // A managed node with the member's label will be started, and will then register. That does not
    // hold if its instance runs another key, as can happen in a store from an older backup.
    let is_expected_to_register = state.managed_nodes.managed().contains_key(&member.node_id)
        && state.nodes.node_run_by(&member.node_id).is_none();
    if is_expected_to_register {
        return false;
    }

    let evidence = LivenessEvidence {
        superseded_by: None,
        process_status: ProcessStatus::Unmanaged,
        last_seen_at: None,
        has_sent_heartbeat: false,
        is_syncing: false,
        is_hung: false,
        last_reached_by_peer_at: reached_by_peer_at,
    };
    let timings = &state.rules.timings;
    judge(
        &evidence,
        now,
        timings.unhealthy_after_silence,
        timings.peer_reachability_report_ttl,
    )
    .state
        == NodeState::Failed
}

/// Returns the condition that follows from what is known about a validator's node and instance.
fn condition_of_node(
    state: &KernelState,
    node: Option<&Node>,
    managed: Option<&ManagedNode>,
    verdict: Option<&LivenessVerdict>,
    now: Now,
) -> ValidatorCondition {
    let (Some(node), Some(verdict)) = (node, verdict) else {
        return waiting(NodeStateReason::Unregistered, None);
    };
    let key = &node.record.public_key;
    let heartbeat = node.volatile.last_heartbeat.as_ref().map(|(_, beat)| beat);

    // The verdict has no reason if the node's heartbeats are on time. If such a node is not voting,
    // it has presumably just not started to.
    let why = verdict
        .reason
        .clone()
        .unwrap_or(NodeStateReason::NotVotingYet);

    // An unreachable node is cut off from the registry only. Its peers reach it, so it votes.
    let seems_to_vote = match verdict.state {
        NodeState::Healthy => heartbeat.is_some_and(|beat| beat.is_voting),
        NodeState::Unreachable => true,
        _ => false,
    };
    let are_votes_lost = state.validator_conduct.silences().contains_key(key);
    let is_voting = seems_to_vote && !are_votes_lost;

    // Each of the next five findings costs the validator its seat, however healthy it is otherwise.
    if node.record.superseded_by.is_some() {
        return undated_failure(why, false);
    }
    let reports_in_time = matches!(verdict.state, NodeState::Healthy | NodeState::Syncing);
    if reports_in_time
        && let Some(unfit) = heartbeat.and_then(|beat| beat.unfit_to_vote_reason.as_ref())
    {
        return undated_failure(NodeStateReason::Unfit { why: unfit.clone() }, false);
    }
    if state.validator_conduct.equivocations().contains_key(key) {
        return undated_failure(NodeStateReason::Equivocated, is_voting);
    }
    if node.has_lost_data() {
        return undated_failure(NodeStateReason::DataLost, is_voting);
    }
    if node.record.requested_departure.is_some() {
        return ValidatorCondition::Leaving { is_voting };
    }

    // A planned restart excuses the validator for a limited time, even if it crashes meanwhile.
    if let Some(managed) = managed
        && let Some(excused_until) = state
            .planner_requests_from_features
            .restart_grace_until(&managed.record.label)
        && now < excused_until
        && !is_voting
    {
        return waiting(NodeStateReason::Upgrading, Some(excused_until));
    }

    let exited_at = managed.map_or(Now::ZERO, ManagedNode::ended_at);
    let is_in_crash_loop = managed
        .and_then(|managed| managed.backoff.crash_loop_until())
        .is_some_and(|until| now < until);
    if is_in_crash_loop || hand_started::is_crash_looping(state, node, now) {
        return failure(NodeStateReason::CrashLoop, exited_at, is_voting);
    }

    if is_voting {
        return ValidatorCondition::Live;
    }

    match verdict.state {
        NodeState::Healthy if are_votes_lost => waiting(NodeStateReason::VotesMissing, None),
        NodeState::Healthy => waiting(NodeStateReason::NotVotingYet, None),
        NodeState::Syncing => waiting(NodeStateReason::Syncing, None),
        NodeState::Stopped => failure(why, exited_at, false),
        NodeState::Failed if node.is_hung() => undated_failure(why, false),
        NodeState::Failed => match managed {
            Some(managed) if !managed.is_running() || managed.blocked_since().is_some() => {
                condition_while_down(state, managed, why, now)
            }
            // Only missing heartbeats show this failure, so the registry itself may be cut off. No
            // time of failure is needed to rule that out: `is_registry_isolated` checks whether
            // other validators still report.
            _ => undated_failure(NodeStateReason::HeartbeatOverdue, false),
        },
        _ => waiting(why, verdict.reevaluate_at),
    }
}

/// Returns the condition of a validator whose instance has exited or cannot run. The validator has
/// `unhealthy_after_silence` to come back, unless the runtime keeps refusing to start it.
fn condition_while_down(
    state: &KernelState,
    managed: &ManagedNode,
    why: NodeStateReason,
    now: Now,
) -> ValidatorCondition {
    let down_since = managed.blocked_since().unwrap_or(managed.ended_at());
    let give_up_at = down_since + state.rules.timings.unhealthy_after_silence;

    if now < give_up_at && !managed.backoff.is_refused_repeatedly() {
        waiting(why, Some(give_up_at))
    } else {
        failure(why, down_since, false)
    }
}

fn waiting(why: NodeStateReason, until: Option<Now>) -> ValidatorCondition {
    ValidatorCondition::Waiting {
        why,
        reevaluate_at: until,
    }
}

fn failure(why: NodeStateReason, since: Now, is_voting: bool) -> ValidatorCondition {
    ValidatorCondition::Failed {
        why,
        since,
        is_voting,
    }
}

/// Returns a failure that counts as known since the start of this process. The planner acts on it
/// without waiting for a newer heartbeat from another validator.
fn undated_failure(why: NodeStateReason, is_voting: bool) -> ValidatorCondition {
    failure(why, Now::ZERO, is_voting)
}
