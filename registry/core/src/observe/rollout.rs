//! Judges the node whose turn it is, by its process, its reports, and the votes that the others receive of it.
//!
//! | the node | its turn |
//! |---|---|
//! | is stopped or removed by an operator, or has lost its seat and is not started again | ends, without a verdict |
//! | runs another release than it is to run | is due: it is restarted |
//! | crashed with the new release, or does not speak with the others | failed |
//! | is a validator, and more others than may lie received votes of it for [`VOTES_FOR`] | passed |
//! | is none, and has caught up for [`VOTES_FOR`] | passed |
//! | none of that in time | failed |

use std::time::Duration;

use axolotl_common::{Fork, NodeId, PublicKey, registry_api::UpgradePhase};

use super::candidates;
use crate::{
    Now,
    fleet::lifecycle::Managed,
    nodes::Node,
    planner::observed::{Rollout, Turn, TurnStage},
    state::State,
    types::{
        instance::End,
        node::NodeRecord,
        upgrade::{Setback, Upgrade},
    },
    upgrade::Clock,
};

/// Time for which an upgraded node must vote before the next one has its turn: longer than a round that fails.
pub(crate) const VOTES_FOR: Duration = Duration::from_secs(3);

/// Returns the managed nodes that run another release than they are to run. Nodes that are stopped, or leave, get
/// theirs when they are started again.
pub(crate) fn runs_other_release(state: &State, upgrade: &Upgrade) -> Vec<NodeId> {
    let managed = state.fleet.managed().values();
    let outdated = managed.filter(|managed| {
        is_run(state, managed) && managed.record.release.as_deref() != upgrade.target()
    });
    outdated.map(|m| m.record.label.clone()).collect()
}

/// Whether a node runs, or is started again.
fn is_run(state: &State, managed: &Managed) -> bool {
    managed.is_wanted() && (managed.is_running() || !candidates::is_given_up(state, managed))
}

/// Whether the node whose turn it is runs the release that it is to run, and does its work by its own report.
pub(crate) fn works_with_target(state: &State, label: &NodeId) -> bool {
    let managed = state.fleet.managed().get(label);
    let runs = managed.is_some_and(|managed| {
        let target = state.upgrades.last().and_then(Upgrade::target);
        managed.is_running() && managed.record.release.as_deref() == target
    });
    state.nodes.node_run_by(label).is_some_and(|node| {
        let votes = node.live.beat.as_ref().is_some_and(|(_, beat)| beat.voting);
        let is_member = state.membership.has_or_gets_seat(&node.record.public_key);
        runs && match is_member {
            true => votes,
            false => node.live.caught_up_since.is_some(),
        }
    })
}

/// Whether a node is away with notice.
pub(crate) fn is_excused(state: &State, record: &NodeRecord, now: Now) -> bool {
    let managed = state.fleet.managed_of(record);
    let until = managed.and_then(|managed| state.upgrades.excused_until(&managed.record.label));
    until.is_some_and(|until| now < until)
}

/// Returns the upgrade, as the planner sees it; `None` where there is none or it is over.
pub(crate) fn rollout(state: &State, now: Now) -> Option<Rollout> {
    let upgrade = state.upgrades.last()?;
    let is_open = upgrade.phase.is_active() || upgrade.turn.is_some();
    is_open.then(|| Rollout {
        phase: upgrade.phase,
        allow_stop: upgrade.allow_stop,
        turn: state.upgrades.clock().map(|clock| Turn {
            node: clock.node.clone(),
            began: clock.began,
            until: clock.began + upgrade.turn_timeout(),
            stage: stage_of(state, upgrade, clock, now),
        }),
        others: runs_other_release(state, upgrade),
    })
}

fn stage_of(state: &State, upgrade: &Upgrade, clock: &Clock, now: Now) -> TurnStage {
    let managed = state.fleet.managed().get(&clock.node);
    let Some(managed) = managed.filter(|managed| is_run(state, managed)) else {
        return TurnStage::Gone;
    };
    if managed.record.release.as_deref() != upgrade.target() {
        return match managed.is_running() {
            true => TurnStage::Due,
            // The next start is one with the other release.
            false => TurnStage::Away,
        };
    }
    // On the way back a crash is no verdict: the release has proven itself.
    let is_new = upgrade.phase != UpgradePhase::RollingBack;
    let ended = managed.ended().filter(|_| is_new);
    if let Some(End::Crash(how)) = ended.map(|ended| &ended.how) {
        let how = how.clone();
        return TurnStage::Failed(Setback::ReleaseCrashed { how });
    }
    let node = state.nodes.node_run_by(&clock.node);
    let reports = node.filter(|node| node.live.beat.is_some());
    if reports.is_some_and(|node| !state.speaks_with_validators(&node.record)) {
        return TurnStage::Failed(Setback::ReleaseIncompatible);
    }
    if let Some((node, since)) = reports.zip(clock.works_since) {
        let proven_from = since + VOTES_FOR;
        if is_proven(state, node, proven_from, now) {
            return TurnStage::Passed;
        }
        if now < clock.began + upgrade.turn_timeout() {
            return TurnStage::Votes { proven_from };
        }
    }
    let passed = now.saturating_sub(clock.began);
    let seconds = passed.as_secs();
    match (passed < upgrade.turn_timeout(), reports) {
        (true, _) => TurnStage::Away,
        (false, Some(_)) => TurnStage::Failed(Setback::ReleaseNotVoting { seconds }),
        (false, None) => TurnStage::Failed(Setback::ReleaseHangs { seconds }),
    }
}

/// Whether a node does its work at this time or later, as others see it.
fn is_proven(state: &State, node: &Node, from: Now, now: Now) -> bool {
    let key = &node.record.public_key;
    match state.membership.has_or_gets_seat(key) {
        true => last_vote(state, key).is_some_and(|at| at >= from),
        false => now >= from,
    }
}

/// Returns when the last vote of a validator arrived, by the reports of more others than may lie. A validator
/// without others is believed.
fn last_vote(state: &State, key: &PublicKey) -> Option<Now> {
    let set = &state.membership.chain()?.validators;
    if set.len() == 1 {
        let (at, beat) = state.nodes.by_key(key)?.live.beat.as_ref()?;
        return beat.voting.then_some(*at);
    }
    let others = set.members().iter().filter(|m| m.public_key != *key);
    let arrived = others.filter_map(|member| {
        let (at, beat) = state.nodes.by_key(&member.public_key)?.live.beat.as_ref()?;
        let report = beat.votes.iter().find(|report| report.validator == *key)?;
        Some(at.saturating_sub(Duration::from_millis(report.age_ms)))
    });
    let mut arrived: Vec<Now> = arrived.collect();
    arrived.sort_unstable();
    let liars = set.rule().byzantine_faults(set.len());
    arrived.into_iter().rev().nth(liars)
}

/// Returns the newest fork of the chain, if the release before cannot follow it.
pub(crate) fn fork_between(state: &State, upgrade: &Upgrade) -> Option<Fork> {
    let fork = state.membership.chain()?.newest_fork();
    (fork > upgrade.fork).then_some(fork)
}

/// Returns whether the chain has a parameter record that the release before cannot follow.
pub(crate) fn params_between(state: &State, upgrade: &Upgrade) -> bool {
    let chain = state.membership.chain();
    chain.is_some_and(|chain| state.params_version(chain) > upgrade.params)
}

/// Returns a node whose data the release before cannot read any more, with the format of the data.
pub(crate) fn converted(state: &State, upgrade: &Upgrade) -> Option<(NodeId, u32)> {
    state.fleet.managed().values().find_map(|managed| {
        let record = &managed.record;
        let is_upgraded = record.release.as_ref() == Some(&upgrade.release);
        let found = state
            .nodes
            .node_run_by(&record.label)?
            .record
            .versions
            .data_format;
        let is_newer = is_upgraded && found > upgrade.data_format;
        is_newer.then(|| (record.label.clone(), found))
    })
}
