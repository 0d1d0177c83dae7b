//! Nodes that could take a seat, and how far they are.

use axolotl_common::{Member, NodeId, registry_api::NodeState};

use crate::{
    Now,
    kernel::{
        fleet::lifecycle::Managed,
        nodes::{Node, liveness::Verdicts},
        planner::observed::{CAUGHT_UP_FOR, Candidate, CandidateStage},
        state::KernelState,
    },
    types::{
        instance::InstanceOrigin,
        node::NodeRecord,
        reason::{Reason, Stop},
    },
};

/// Returns the nodes that do not vote and could.
pub(crate) fn candidates(state: &KernelState, verdicts: &Verdicts, now: Now) -> Vec<Candidate> {
    let Some(chain) = state.membership.chain() else {
        return Vec::new();
    };
    let mut candidates = Vec::new();
    for (label, node) in state.nodes.all() {
        let record = &node.record;
        let out = record.observer
            || node.has_lost_data()
            || was_removed(state, record)
            || record.superseded_by.is_some()
            || record.leaving.is_some()
            || state.conduct.is_muted(record)
            || !state.may_validate(record)
            || chain.validators.contains(&record.public_key)
            || chain
                .validators
                .members()
                .iter()
                .any(|member| is_namesake(state, verdicts, label, member));
        let health = verdicts.get(label).map(|verdict| verdict.state);
        let managed = state.fleet.managed_of(record);
        let loops = managed.and_then(|managed| managed.backoff.loops_until());
        let unfit = node
            .live
            .beat
            .as_ref()
            .is_some_and(|(_, beat)| beat.unfit.is_some());
        let present = match health {
            // It is started again, also where the registry has stopped it for an upgrade.
            Some(NodeState::Failed | NodeState::Stopped) => managed.is_some_and(|managed| {
                managed.is_wanted() && !managed.is_running() && !swapped_out(managed)
            }),
            None => false,
            Some(NodeState::Starting) => {
                node.live.heard.is_some() || managed.is_some_and(Managed::is_wanted)
            }
            // The late start of a predecessor does not end a drain.
            Some(_) => managed.is_none_or(|managed| managed.record.stopped != Some(Stop::Drained)),
        };
        if out || unfit || !present {
            continue;
        }
        candidates.push(Candidate {
            label: label.clone(),
            number: record.number,
            member: Some(record.as_member()),
            zone: state.failure_domain(record),
            stage: if loops.is_some_and(|until| now < until) {
                // Such a node would be replaced again at once.
                CandidateStage::Coming(Reason::CrashLoop)
            } else if !state.speaks_with_validators(record) {
                CandidateStage::Coming(Reason::OtherProtocol)
            } else if is_overdue(state, node, now) {
                // It may have failed together with the validator that it would replace.
                CandidateStage::Coming(Reason::Unheard)
            } else {
                stage(node, health)
            },
            instance: managed.map(|m| (m.record.label.clone(), m.record.origin)),
            surplus_since: None,
        });
    }
    for (label, managed) in state.fleet.managed() {
        if managed.is_wanted()
            && !managed.record.observer
            && state.nodes.node_run_by(label).is_none()
            && !state.nodes.all().contains_key(label)
            && !swapped_out(managed)
            && !state.is_unregistered_validator(label)
        {
            let why = match managed.ended() {
                Some(ended) => Reason::of_end(&ended.how, 0),
                _ => Reason::Starting,
            };
            candidates.push(Candidate {
                label: label.clone(),
                number: managed.record.number,
                member: None,
                zone: managed.zone().cloned(),
                stage: CandidateStage::Coming(why),
                instance: Some((label.clone(), managed.record.origin)),
                surplus_since: None,
            });
        }
    }
    candidates
}

/// Whether a label is the name on the chain of a running validator. A store from an older backup may have given that validator another
/// label, and the nodes refuse a record with both.
fn is_namesake(state: &KernelState, verdicts: &Verdicts, label: &NodeId, member: &Member) -> bool {
    member.node_id == *label
        && state
            .nodes
            .by_key(&member.public_key)
            .and_then(|holder| verdicts.get(&holder.record.label))
            .is_some_and(|verdict| !matches!(verdict.state, NodeState::Failed | NodeState::Stopped))
}

/// Whether a node has missed a heartbeat.
fn is_overdue(state: &KernelState, node: &Node, now: Now) -> bool {
    let heard = node.live.heard.filter(|_| node.live.beat.is_some());
    heard.is_some_and(|at| !state.rules.is_news(at, now))
}

/// Whether a node of a compose file is in a crash loop, and has no seat: then it is not started again.
pub(crate) fn is_given_up(state: &KernelState, managed: &Managed) -> bool {
    swapped_out(managed) && !state.is_member(&managed.record.label)
}

/// Whether the removal of a node's instance was ordered or is done, although the node may still run or come back with its machine. It
/// gets no seat: nothing starts it again, and its data is to be removed.
fn was_removed(state: &KernelState, record: &NodeRecord) -> bool {
    let instance = record.instance.as_ref();
    instance.is_some_and(|instance| match state.fleet.managed().get(instance) {
        Some(managed) => managed.record.removing.is_some(),
        None => state.feature_requests.removed.contains(instance),
    })
}

/// Returns how many nodes that may be validators are alive or should be: those of the runtime that run or are
/// started again, and others that report. Unfit validators do not count: they keep their seats until all successors run.
pub(crate) fn living(state: &KernelState, verdicts: &Verdicts) -> usize {
    let is_unfit = |node: &Node| {
        node.live
            .beat
            .as_ref()
            .is_some_and(|(_, beat)| beat.unfit.is_some())
            && state.membership.has_or_gets_seat(&node.record.public_key)
    };
    let places = state.fleet.managed().values();
    let run = places
        .filter(|managed| {
            !state
                .nodes
                .node_run_by(&managed.record.label)
                .is_some_and(is_unfit)
        })
        .filter(|managed| !managed.record.observer)
        .filter(|managed| managed.is_running() || managed.is_wanted())
        .count();
    let heard = |(label, node): &(&NodeId, &Node)| {
        let health = verdicts.get(*label).map(|verdict| verdict.state);
        state.fleet.managed_of(&node.record).is_none()
            && !was_removed(state, &node.record)
            && node.record.superseded_by.is_none()
            && !node.record.observer
            && state.may_validate(&node.record)
            && !matches!(health, Some(NodeState::Failed | NodeState::Stopped) | None)
    };
    run + state.nodes.all().iter().filter(heard).count()
}

/// Whether a node of a compose file is in a crash loop and another one has taken its seat.
fn swapped_out(managed: &Managed) -> bool {
    managed.record.origin == InstanceOrigin::Given && managed.backoff.loops_until().is_some()
}

pub(crate) fn stage(node: &Node, state: Option<NodeState>) -> CandidateStage {
    let Some((at, beat)) = node.live.beat.as_ref() else {
        return CandidateStage::Coming(Reason::NoHeartbeatYet);
    };
    match (state, node.live.caught_up_since) {
        (Some(NodeState::Healthy), Some(since)) if at.saturating_sub(since) >= CAUGHT_UP_FOR => {
            CandidateStage::Ready
        }
        (Some(NodeState::Healthy), Some(_)) => CandidateStage::Coming(Reason::JustCaughtUp),
        (Some(NodeState::Failed), _) => CandidateStage::Coming(Reason::Restarting),
        _ if beat.syncing => CandidateStage::Coming(Reason::Syncing),
        _ => CandidateStage::Coming(Reason::Behind),
    }
}
