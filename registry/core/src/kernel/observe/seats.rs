//! Condition of a validator; the first row that matches counts:
//!
//! | what is known | condition |
//! |---|---|
//! | another key took its label's place, or it says that it is unfit | failed |
//! | it signed two conflicting messages, or its data directory vanished | failed, even while it votes |
//! | the seat is vacant, or its owner has revoked the node | failed, even while it votes |
//! | the operator wants it out | leaving |
//! | it crashed three times within a minute | failed, even while it votes |
//! | heard in time, its votes do not reach the others | waited for, failed in the end ([`crate::kernel::planner::lost_votes`]) |
//! | heard in time, votes | live |
//! | heard in time, does not vote yet | waited for |
//! | its peers reach it, the registry does not | live |
//! | stopped on purpose | failed |
//! | crashed, and is being started again | waited for, failed after `unhealthy_after` |
//! | the runtime refused three starts in a row | failed |
//! | not heard of yet | waited for |
//! | silent, or hung | failed |

use axolotl_common::{Member, registry_api::NodeState};

use super::owners;
use crate::{
    Now,
    kernel::{
        fleet::lifecycle::Managed,
        nodes::{
            Node,
            liveness::{LivenessEvidence, LivenessVerdict, RuntimeFact, Verdicts, judge},
        },
        planner::observed::{Seat, ValidatorCondition},
        state::KernelState,
    },
    types::reason::Reason,
};

/// Returns a member with its condition; `reached` is when a peer last reported that it reaches the
/// member.
pub(crate) fn seat(
    state: &KernelState,
    member: &Member,
    verdicts: &Verdicts,
    reached: Option<Now>,
    now: Now,
) -> Seat {
    let node = state.nodes.by_key(&member.public_key);
    let managed = node.and_then(|node| state.fleet.managed_of(&node.record));
    let verdict = node.and_then(|node| verdicts.get(&node.record.label));
    let heard = node.and_then(|node| node.live.heard);
    let beat = node.and_then(|node| node.live.beat.as_ref());
    let silence = state.conduct.silences().get(&member.public_key).cloned();
    let chain = state.membership.chain();
    let mut condition = condition(state, node, managed, verdict, now);
    let failed = |why, votes| ValidatorCondition::Failed {
        why,
        since: Now::ZERO,
        votes,
    };
    if chain.is_some_and(|chain| chain.validators.is_vacant(&member.public_key)) {
        condition = failed(Reason::Vacant, false);
    } else if owners::is_revoked(state, member) {
        condition = failed(Reason::RevokedByOwner, condition.votes());
    } else if node.is_none() && is_gone(state, member, reached, now) {
        condition = failed(Reason::Unregistered, false);
    }
    Seat {
        number: node.map_or_else(
            || member.node_id.number().unwrap_or_default(),
            |node| node.record.number,
        ),
        zone: node.and_then(|node| state.failure_domain(&node.record)),
        condition,
        leads: node.is_some_and(|node| state.conduct.leader() == Some(&node.record.label)),
        heard,
        lately: heard
            .max(reached)
            .is_some_and(|at| state.rules.is_news(at, now)),
        catches_up: silence.is_none()
            && verdict.is_some_and(|verdict| verdict.state == NodeState::Syncing)
            && beat.is_some_and(|(_, beat)| beat.voting),
        silence,
        running: managed.map(Managed::is_running),
        instance: managed.map(|managed| managed.record.label.clone()),
        member: member.clone(),
    }
}

/// Whether a member that an adopted or restored store has never heard from counts as failed. It may have died before the take-over.
fn is_gone(state: &KernelState, member: &Member, reached: Option<Now>, now: Now) -> bool {
    let facts = LivenessEvidence {
        superseded: None,
        runtime: RuntimeFact::Unmanaged,
        heard: None,
        beat: false,
        syncing: false,
        hung: false,
        reached,
    };
    let timings = &state.rules.timings;
    // One that the runtime has is started, and registers then. An older store may have given its label to another node, though.
    let is_expected = state.fleet.managed().contains_key(&member.node_id)
        && !state.nodes.all().contains_key(&member.node_id);
    !is_expected
        && judge(&facts, now, timings.unhealthy_after, timings.peer_word).state == NodeState::Failed
}

fn condition(
    state: &KernelState,
    node: Option<&Node>,
    managed: Option<&Managed>,
    verdict: Option<&LivenessVerdict>,
    now: Now,
) -> ValidatorCondition {
    let (Some(node), Some(verdict)) = (node, verdict) else {
        let why = Reason::Unregistered;
        return ValidatorCondition::Waiting { why, until: None };
    };
    // Only a node that reports in time has no reason.
    let why = verdict.reason.clone().unwrap_or(Reason::NotVotingYet);
    let failed = |why, since: Now, votes: bool| ValidatorCondition::Failed { why, since, votes };
    let beat = node.live.beat.as_ref().map(|(_, beat)| beat);
    let heard = matches!(verdict.state, NodeState::Healthy | NodeState::Syncing);
    let votes = match verdict.state {
        NodeState::Healthy => beat.is_some_and(|beat| beat.voting),
        NodeState::Unreachable => true,
        _ => false,
    };
    let silent = state
        .conduct
        .silences()
        .contains_key(&node.record.public_key);
    let votes = votes && !silent;
    if node.record.superseded_by.is_some() {
        return failed(why, Now::ZERO, false);
    }
    if let Some(unfit) = beat.and_then(|beat| beat.unfit.as_ref()).filter(|_| heard) {
        let why = unfit.clone();
        return failed(Reason::Unfit { why }, Now::ZERO, false);
    }
    if state
        .conduct
        .equivocations()
        .contains_key(&node.record.public_key)
    {
        return failed(Reason::Equivocated, Now::ZERO, votes);
    }
    if node.has_lost_data() {
        return failed(Reason::DataLost, Now::ZERO, votes);
    }
    if node.record.leaving.is_some() {
        return ValidatorCondition::Leaving { votes };
    }
    let excused =
        managed.and_then(|managed| state.feature_requests.excused_until(&managed.record.label));
    if let Some(until) = excused.filter(|until| now < *until && !votes) {
        return ValidatorCondition::Waiting {
            why: Reason::Upgrading,
            until: Some(until),
        };
    }
    let loops = managed.and_then(|managed| managed.backoff.loops_until());
    if loops.is_some_and(|until| now < until) {
        let since = managed.map_or(Now::ZERO, Managed::ended_at);
        return failed(Reason::CrashLoop, since, votes);
    }
    let waiting = |why, until| ValidatorCondition::Waiting { why, until };
    match verdict.state {
        _ if votes => ValidatorCondition::Live,
        NodeState::Healthy if silent => waiting(Reason::VotesMissing, None),
        NodeState::Healthy => waiting(Reason::NotVotingYet, None),
        NodeState::Syncing => waiting(Reason::Syncing, None),
        NodeState::Stopped => failed(why, managed.map_or(Now::ZERO, Managed::ended_at), false),
        NodeState::Failed if node.is_hung() => failed(why, Now::ZERO, false),
        NodeState::Failed => match managed {
            Some(managed) if !managed.is_running() || managed.blocked_since().is_some() => {
                let since = managed.blocked_since().unwrap_or(managed.ended_at());
                let until = since + state.rules.timings.unhealthy_after;
                if now < until && !managed.backoff.is_refused_repeatedly() {
                    waiting(why, Some(until))
                } else {
                    failed(why, since, false)
                }
            }
            // Known from silence: `is_isolated` says whether the others are heard. For how long
            // it is silent is no news.
            _ => failed(Reason::Unheard, Now::ZERO, false),
        },
        _ => waiting(why, verdict.deadline),
    }
}
