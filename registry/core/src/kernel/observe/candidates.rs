//! Finds the *candidates*, which are the nodes without a seat that could take one, and decides
//! whether each is ready for it.

use axolotl_common::{
    NodeId,
    registry_api::{NodeState, Role},
};

use super::hand_started;
use crate::{
    Now,
    kernel::{
        fleet::lifecycle::ManagedNode,
        nodes::{Node, liveness::LivenessVerdicts},
        planner::observed::{Candidate, CandidateStage, MIN_CAUGHT_UP_TIME},
        state::KernelState,
    },
    types::{
        instance::InstanceOrigin,
        node::NodeRecord,
        reason::{DeliberateStop, NodeStateReason},
    },
};

/// Returns the candidates, unsorted. There are none before the genesis.
pub(crate) fn candidates(
    state: &KernelState,
    verdicts: &LivenessVerdicts,
    now: Now,
) -> Vec<Candidate> {
    let Some(chain) = state.membership.chain() else {
        return Vec::new();
    };
    let mut candidates = Vec::new();

    for (label, node) in state.nodes.all() {
        let record = &node.record;
        let health = verdicts.get(label).map(|verdict| verdict.state);
        let managed = state.managed_nodes.managed_of(record);
        let is_candidate = !chain.validators_in_force.contains(&record.public_key)
            && is_eligible(state, node)
            && is_running_or_expected(node, managed, health);
        if !is_candidate {
            continue;
        }

        candidates.push(Candidate {
            label: label.clone(),
            node_number: record.node_number,
            member: Some(record.as_member()),
            zone: state.failure_domain(record),
            readiness_stage: match find_obstacle(state, node, managed, now) {
                Some(why) => CandidateStage::NotReady(why),
                None => stage(node, health),
            },
            instance_label_and_origin: managed
                .map(|managed| (managed.record.label.clone(), managed.record.created_by)),
            not_needed_since: None,
            was_validator: chain.has_named(&record.public_key),
        });
    }

    // An instance whose node has not registered yet counts too. Otherwise every plan until the
    // registration would add another node for the same seat.
    for (label, managed) in state.managed_nodes.managed() {
        if !is_unregistered_candidate(state, label, managed) {
            continue;
        }

        let why = match managed.last_end() {
            Some(end) => NodeStateReason::of_end(&end.cause, 0),
            None => NodeStateReason::Starting,
        };
        candidates.push(Candidate {
            label: label.clone(),
            node_number: managed.record.node_number,
            member: None,
            zone: managed.zone().cloned(),
            readiness_stage: CandidateStage::NotReady(why),
            instance_label_and_origin: Some((label.clone(), managed.record.created_by)),
            not_needed_since: None,
            was_validator: false,
        });
    }

    candidates
}

/// Returns whether a registered node is allowed and fit to take a seat, and is not departing.
fn is_eligible(state: &KernelState, node: &Node) -> bool {
    let record = &node.record;
    let is_allowed = !record.is_observer && state.may_validate(record);
    let is_departing = record.superseded_by.is_some()
        || record.requested_departure.is_some()
        || was_removed(state, record);

    // The registry removes a managed node that lost its seat because its votes did not arrive. A
    // node that was started by hand stays a candidate, because nobody would restart it.
    let is_to_be_removed = state.managed_nodes.managed_of(record).is_some()
        && state
            .validator_conduct
            .was_swapped_out_and_not_restarted(record);
    let is_faulty = reports_unfit(node) || node.has_lost_data() || is_to_be_removed;

    // Validators discard a record that names a volume twice. A registration can refuse only the
    // volumes of nodes that have registered.
    let has_volume_of_validator = state.validators_in_force().iter().any(|validator| {
        validator.volume_id == record.volume_id && validator.public_key != record.public_key
    });

    is_allowed && !is_departing && !is_faulty && !has_volume_of_validator
}

/// Returns the role of a node. Before the genesis, all nodes but observers count as validators.
pub(crate) fn role(state: &KernelState, record: &NodeRecord, now: Now) -> Role {
    if record.is_observer {
        return Role::Observer;
    }
    let chain = state.membership.chain();
    if chain.is_none_or(|chain| chain.validators_in_force.contains(&record.public_key)) {
        return Role::Validator;
    }

    let is_in_reserve = state.managed_nodes.surplus().contains_key(&record.label)
        || state
            .planner_requests_from_features
            .spares
            .contains(&record.label)
        || (state.is_cordoned(&record.label) && state.may_validate(record))
        || state.is_endorsed(&record.as_member());
    let is_ready =
        |node: &Node| node.volatile.caught_up_since.is_some() && could_take_seat(state, node, now);
    if is_in_reserve && state.nodes.all().get(&record.label).is_some_and(is_ready) {
        Role::Standby
    } else {
        Role::Learner
    }
}

/// Returns whether a node without a seat would be ready for one once it has caught up.
fn could_take_seat(state: &KernelState, node: &Node, now: Now) -> bool {
    is_eligible(state, node)
        && state.is_compatible_with_validators(&node.record)
        && hand_started::find_obstacle(state, node, now).is_none()
}

/// Returns whether a registered node runs, or the registry is going to start it.
fn is_running_or_expected(
    node: &Node,
    managed: Option<&ManagedNode>,
    health: Option<NodeState>,
) -> bool {
    match health {
        None => false,
        // The registry restarts a node that has crashed, or that it has stopped for an upgrade.
        Some(NodeState::Failed | NodeState::Stopped) => managed.is_some_and(|managed| {
            managed.should_run() && !managed.is_running() && !is_external_and_crash_looping(managed)
        }),
        Some(NodeState::Starting) => {
            node.volatile.last_seen_at.is_some() || managed.is_some_and(ManagedNode::should_run)
        }
        // A node that the operator has drained (taken out of service) does not count even if it
        // runs: a delayed call of an earlier registry process may have started it.
        Some(_) => managed
            .is_none_or(|managed| managed.record.deliberate_stop != Some(DeliberateStop::Drained)),
    }
}

/// Returns why a candidate must not take a seat now even if it has caught up, if there is a reason.
fn find_obstacle(
    state: &KernelState,
    node: &Node,
    managed: Option<&ManagedNode>,
    now: Now,
) -> Option<NodeStateReason> {
    let is_in_crash_loop = managed
        .and_then(|managed| managed.backoff.crash_loop_until())
        .is_some_and(|until| now < until);

    if is_in_crash_loop {
        // As a validator, the node would be replaced again at once.
        Some(NodeStateReason::CrashLoop)
    } else if !state.is_compatible_with_validators(&node.record) {
        Some(NodeStateReason::OtherProtocol)
    } else if has_missed_heartbeat(state, node, now) {
        // The node may have failed together with the validator that it would replace.
        Some(NodeStateReason::HeartbeatOverdue)
    } else {
        hand_started::find_obstacle(state, node, now)
    }
}

/// Returns whether an instance is expected to register a new node that may take a seat.
fn is_unregistered_candidate(state: &KernelState, label: &NodeId, managed: &ManagedNode) -> bool {
    let will_run = managed.should_run() && !is_external_and_crash_looping(managed);
    if !will_run || managed.record.is_observer {
        return false;
    }

    let has_registered =
        state.nodes.node_run_by(label).is_some() || state.nodes.all().contains_key(label);
    !has_registered && !state.is_unregistered_validator(label)
}

/// Returns whether a node has sent heartbeats, and its next one is overdue.
fn has_missed_heartbeat(state: &KernelState, node: &Node, now: Now) -> bool {
    node.volatile.last_heartbeat.is_some()
        && node
            .volatile
            .last_seen_at
            .is_some_and(|last_seen| !state.rules.is_recent(last_seen, now))
}

/// Returns whether a node's last heartbeat says that it must not vote.
fn reports_unfit(node: &Node) -> bool {
    node.volatile
        .last_heartbeat
        .as_ref()
        .is_some_and(|(_, beat)| beat.unfit_to_vote_reason.is_some())
}

/// Returns whether a node that another tool created is in a crash loop and has no seat. The
/// registry does not start such a node again.
pub(crate) fn is_given_up(state: &KernelState, managed: &ManagedNode) -> bool {
    is_external_and_crash_looping(managed)
        && !state.instance_has_or_gets_seat(&managed.record.label)
}

/// Returns whether a node that another tool created, such as Compose, is in a crash loop.
fn is_external_and_crash_looping(managed: &ManagedNode) -> bool {
    managed.record.created_by == InstanceOrigin::External
        && managed.backoff.crash_loop_until().is_some()
}

/// Returns whether the removal of a node's instance was ordered or is done.
///
/// The node may still run, or come back with its machine. It gets no seat even so, because nothing
/// would restart it and its data is to be deleted.
fn was_removed(state: &KernelState, record: &NodeRecord) -> bool {
    let Some(instance) = &record.instance_label else {
        return false;
    };
    match state.managed_nodes.managed().get(instance) {
        Some(managed) => managed.record.removal_reason.is_some(),
        None => state
            .planner_requests_from_features
            .removed_instances_with_data
            .contains(instance),
    }
}

/// Returns how many nodes count against `MAX_NODES`: those that are or may become validators, and
/// that run or are being started.
pub(crate) fn living_node_count(state: &KernelState, verdicts: &LivenessVerdicts) -> usize {
    // A managed validator that reports itself unfit to vote does not count. Such validators keep
    // their seats until all their successors run, so counting them could leave no room for those
    // successors.
    let runs_unfit_validator = |managed: &ManagedNode| {
        let node = state.nodes.node_run_by(&managed.record.label);
        node.is_some_and(|node| {
            reports_unfit(node) && state.membership.has_or_gets_seat(&node.record.public_key)
        })
    };
    let managed_count = state
        .managed_nodes
        .managed()
        .values()
        .filter(|managed| !managed.record.is_observer && !runs_unfit_validator(managed))
        .filter(|managed| managed.is_running() || managed.should_run())
        .count();

    let is_unmanaged_and_eligible = |record: &NodeRecord| {
        state.managed_nodes.managed_of(record).is_none()
            && !was_removed(state, record)
            && record.superseded_by.is_none()
            && !record.is_observer
            && state.may_validate(record)
    };
    let is_alive = |label: &NodeId| {
        verdicts
            .get(label)
            .is_some_and(|verdict| !matches!(verdict.state, NodeState::Failed | NodeState::Stopped))
    };
    let unmanaged_count = state
        .nodes
        .all()
        .iter()
        .filter(|(label, node)| is_unmanaged_and_eligible(&node.record) && is_alive(label))
        .count();

    managed_count + unmanaged_count
}

/// Returns whether a node has caught up far enough to take a seat, or how far it has come.
pub(crate) fn stage(node: &Node, health: Option<NodeState>) -> CandidateStage {
    let Some((received_at, beat)) = node.volatile.last_heartbeat.as_ref() else {
        return CandidateStage::NotReady(NodeStateReason::NoHeartbeatYet);
    };

    if health == Some(NodeState::Healthy)
        && let Some(caught_up_since) = node.volatile.caught_up_since
    {
        // Measure up to the last heartbeat, not up to now: nothing shows that the node has kept up
        // since then.
        return if received_at.saturating_sub(caught_up_since) >= MIN_CAUGHT_UP_TIME {
            CandidateStage::Ready
        } else {
            CandidateStage::NotReady(NodeStateReason::JustCaughtUp)
        };
    }

    let why = if health == Some(NodeState::Failed) {
        NodeStateReason::Restarting
    } else if beat.is_syncing {
        NodeStateReason::Syncing
    } else {
        NodeStateReason::Behind
    };
    CandidateStage::NotReady(why)
}
