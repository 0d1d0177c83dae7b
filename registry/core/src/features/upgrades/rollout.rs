//! Judges the node whose turn it is, by its process, its reports, and the votes that the others receive of it.
//!
//! | the node | its turn |
//! |---|---|
//! | is stopped or removed by an operator, or has lost its seat and is not started again | ends, without a verdict |
//! | runs another release than it is to run | is due: it is restarted |
//! | crashed or hung with the new release, or does not speak with the others | failed |
//! | is a validator, and more others than may lie received votes of it for [`VOTES_FOR`] | passed |
//! | is none, and has caught up for [`VOTES_FOR`] | passed |
//! | none of that in time, counted while a quorum could vote | failed |
//!
//! While the chain is halted, nodes that are down get the release at once: no turn could prove it.

use std::time::Duration;

use axolotl_common::{
    Fork, NodeId, PublicKey,
    registry_api::{Heartbeat, RecoveryPhase, UpgradePhase},
};

use super::{
    Clock,
    turns::{Rollout, Turn, TurnStage},
    types::{Setback, Upgrade},
};
use crate::{
    Now,
    cluster::Cluster,
    kernel::{
        fleet::lifecycle::ManagedNode,
        nodes::{Node, liveness::ProcessStatus},
        observe::candidates,
        state::KernelState,
    },
    mutant,
    types::instance::InstanceEndCause,
};

/// Time for which an upgraded node must vote before the next one has its turn: longer than a round that fails.
pub(crate) const VOTES_FOR: Duration = Duration::from_secs(3);

/// Returns the managed nodes that run another release than they are to run. Nodes that are stopped, or leave, get
/// theirs when they are started again.
pub(crate) fn runs_other_release(state: &KernelState, upgrade: &Upgrade) -> Vec<NodeId> {
    let managed = state.fleet.managed().values();
    let outdated = managed.filter(|managed| {
        is_run(state, managed) && managed.record.last_started_release.as_deref() != upgrade.target()
    });
    outdated.map(|m| m.record.label.clone()).collect()
}

/// Whether a node runs, or is started again.
fn is_run(state: &KernelState, managed: &ManagedNode) -> bool {
    managed.should_run() && (managed.is_running() || !candidates::is_given_up(state, managed))
}

/// Whether the node whose turn it is runs the release that it is to run, and does its work by its own report.
pub(crate) fn works_with_target(cluster: &Cluster, label: &NodeId) -> bool {
    let managed = cluster.kernel.fleet.managed().get(label);
    let runs = managed.is_some_and(|managed| {
        let target = cluster.upgrades.last().and_then(Upgrade::target);
        managed.is_running() && managed.record.last_started_release.as_deref() == target
    });
    cluster.kernel.nodes.node_run_by(label).is_some_and(|node| {
        let votes = node
            .volatile
            .last_heartbeat
            .as_ref()
            .is_some_and(|(_, beat)| beat.voting);
        let is_member = cluster
            .kernel
            .membership
            .has_or_gets_seat(&node.record.public_key);
        runs && match is_member {
            true => votes,
            false => node.volatile.caught_up_since.is_some(),
        }
    })
}

/// Returns the upgrade, as the planner sees it; `None` where there is none or it is over.
pub(crate) fn rollout(cluster: &Cluster, now: Now) -> Option<Rollout> {
    let upgrade = cluster.upgrades.last()?;
    let is_open = upgrade.phase.is_active() || upgrade.turn.is_some();
    is_open.then(|| Rollout {
        phase: upgrade.phase,
        allow_stop: upgrade.allow_stop,
        turn: cluster.upgrades.clock().map(|clock| Turn {
            node: clock.node.clone(),
            began: clock.began,
            until: clock.began + upgrade.turn_timeout(),
            has_quorum: has_quorum_with(&cluster.kernel, &clock.node, now),
            has_failed: upgrade.fault.as_ref().is_some_and(|(node, why)| {
                *node == clock.node && !matches!(why, Setback::AnotherFailed { .. })
            }),
            stage: stage_of(&cluster.kernel, upgrade, clock, now),
        }),
        others: runs_other_release(&cluster.kernel, upgrade),
        to_revive: to_revive(cluster, upgrade, now),
        awaits_blocks: awaits_blocks(cluster, upgrade),
        relapse: relapse(&cluster.kernel, upgrade, now),
    })
}

/// Whether the validators that say that they vote are a quorum together with this instance.
fn has_quorum_with(state: &KernelState, label: &NodeId, now: Now) -> bool {
    state.membership.chain().is_none_or(|chain| {
        let nodes = chain
            .validators
            .members()
            .iter()
            .filter_map(|member| state.nodes.by_key(&member.public_key));
        let voters = nodes.filter(|node| {
            node.record.instance_label.as_ref() == Some(label)
                || report(state, node, now).is_some_and(|beat| beat.voting)
        });
        voters.count() >= chain.validators.quorum()
    })
}

fn report<'a>(state: &KernelState, node: &'a Node, now: Now) -> Option<&'a Heartbeat> {
    let (at, beat) = node.volatile.last_heartbeat.as_ref()?;
    (now < *at + state.rules.timings.unhealthy_after).then_some(beat)
}

/// Whether the node whose turn it is runs its release, and too few others vote for it to prove anything.
pub(crate) fn awaits_quorum(cluster: &Cluster, label: &NodeId, now: Now) -> bool {
    let target = cluster.upgrades.last().and_then(Upgrade::target);
    cluster
        .kernel
        .fleet
        .managed()
        .get(label)
        .is_some_and(|managed| managed.record.last_started_release.as_deref() == target)
        && cluster
            .kernel
            .nodes
            .node_run_by(label)
            .is_some_and(|node| report(&cluster.kernel, node, now).is_some() && !node.is_hung())
        && !has_quorum_with(&cluster.kernel, label, now)
}

fn loops(managed: &ManagedNode, now: Now) -> bool {
    managed
        .backoff
        .crash_loop_until()
        .is_some_and(|until| now < until)
}

/// Returns the outdated nodes that have crashed, or say that they do not vote, while the chain is halted. Missing heartbeats
/// prove nothing.
fn to_revive(cluster: &Cluster, upgrade: &Upgrade, now: Now) -> Vec<NodeId> {
    let (Some(chain), true) = (
        cluster.kernel.membership.chain(),
        upgrade.phase.is_active() && cluster.kernel.chain_progress.is_halted(),
    ) else {
        return Vec::new();
    };
    let has_failed = |label: &NodeId| {
        let managed = &cluster.kernel.fleet.managed()[label];
        loops(managed, now)
            || managed
                .last_end()
                .is_some_and(|ended| matches!(ended.cause, InstanceEndCause::Crash(_)))
            || cluster
                .kernel
                .nodes
                .node_run_by(label)
                .is_some_and(Node::is_hung)
    };
    let is_mute = |label: &NodeId| {
        let beat = cluster
            .kernel
            .nodes
            .node_run_by(label)
            .and_then(|node| report(&cluster.kernel, node, now));
        cluster.kernel.instance_has_or_gets_seat(label)
            && beat.is_some_and(|beat| !beat.voting && !beat.syncing)
    };
    let mut down = runs_other_release(&cluster.kernel, upgrade);
    down.retain(|label| has_failed(label) || is_mute(label));
    // A power cut or a full disk must not spread a release that no turn has proven.
    let is_broken = |label: &&NodeId| {
        let node = cluster.kernel.nodes.node_run_by(label);
        cluster.kernel.instance_has_or_gets_seat(label)
            && node.is_none_or(|node| node.free_bytes_if_disk_full().is_none())
            && (loops(&cluster.kernel.fleet.managed()[*label], now)
                || node.is_some_and(Node::is_hung))
    };
    let is_repair = cluster.upgrades.began_in_halt()
        || !upgrade.revived.is_empty()
        || upgrade.phase == UpgradePhase::RollingBack
        || down.iter().filter(is_broken).count() >= chain.validators.blocking_minority();
    if !is_repair || mutant!(RevivalNeedsQuorum) {
        return Vec::new();
    }
    match cluster
        .kernel
        .recovery_in_progress
        .as_ref()
        .map(|recovery| recovery.phase)
    {
        None | Some(RecoveryPhase::Waiting) => {}
        Some(RecoveryPhase::Recorded) => down.retain(has_failed),
        // It has its survivors, and needs only replacements that run.
        Some(_) => down.retain(|label| !cluster.kernel.instance_has_or_gets_seat(label)),
    }
    down
}

/// Whether revived validators have yet to vote, or the chain to resume.
fn awaits_blocks(cluster: &Cluster, upgrade: &Upgrade) -> bool {
    let is_awaited = |label: &NodeId| {
        cluster.kernel.instance_has_or_gets_seat(label)
            && !works_with_target(cluster, label)
            && !runs_other_release(&cluster.kernel, upgrade).contains(label)
    };
    upgrade
        .revived
        .iter()
        .any(|label| cluster.kernel.chain_progress.is_halted() || is_awaited(label))
}

/// Returns one of the revived validators that fail with their new release too, if they cost the quorum.
fn relapse(state: &KernelState, upgrade: &Upgrade, now: Now) -> Option<(NodeId, Setback)> {
    let revived = upgrade
        .revived
        .iter()
        .filter(|label| upgrade.phase.is_active() && state.instance_has_or_gets_seat(label));
    let mut failing = revived.filter_map(|label| {
        let managed =
            state.fleet.managed().get(label).filter(|managed| {
                managed.record.last_started_release.as_deref() == upgrade.target()
            })?;
        let why = match managed.last_end().map(|ended| ended.cause.clone()) {
            Some(InstanceEndCause::Crash(how))
                if loops(managed, now) || managed.backoff.is_refused_repeatedly() =>
            {
                Setback::ReleaseCrashed { how }
            }
            _ => {
                let hung = state
                    .nodes
                    .node_run_by(label)
                    .filter(|node| node.is_hung())?;
                let ProcessStatus::Running(since) = managed.runtime_fact() else {
                    return None;
                };
                Setback::ReleaseNotVoting {
                    seconds: hung.volatile.hung_since?.saturating_sub(since).as_secs(),
                }
            }
        };
        Some((label.clone(), why))
    });
    failing.nth(state.membership.chain()?.validators.blocking_minority() - 1)
}

/// Whether the previous release has cost the quorum, so that a rollback would repair nothing.
pub(crate) fn is_previous_failing(state: &KernelState, upgrade: &Upgrade, now: Now) -> bool {
    let failing = state.fleet.managed().values().filter(|managed| {
        managed.record.last_started_release == upgrade.previous
            && loops(managed, now)
            && state.instance_has_or_gets_seat(&managed.record.label)
    });
    !upgrade.revived.is_empty()
        || state
            .membership
            .chain()
            .is_some_and(|chain| failing.count() >= chain.validators.blocking_minority())
}

fn stage_of(state: &KernelState, upgrade: &Upgrade, clock: &Clock, now: Now) -> TurnStage {
    let managed = state.fleet.managed().get(&clock.node);
    let Some(managed) = managed.filter(|managed| is_run(state, managed)) else {
        return TurnStage::Gone;
    };
    if managed.record.last_started_release.as_deref() != upgrade.target() {
        return match managed.is_running() {
            true => TurnStage::Due,
            // The next start is one with the other release.
            false => TurnStage::Away,
        };
    }
    // On the way back a crash is no verdict: the release has proven itself.
    let is_new = upgrade.phase != UpgradePhase::RollingBack;
    let ended = managed.last_end().filter(|_| is_new);
    if let Some(InstanceEndCause::Crash(how)) = ended.map(|ended| &ended.cause) {
        let how = how.clone();
        return TurnStage::Failed(Setback::ReleaseCrashed { how });
    }
    let node = state.nodes.node_run_by(&clock.node);
    let reports = node.filter(|node| node.volatile.last_heartbeat.is_some());
    if reports.is_some_and(|node| !state.is_compatible_with_validators(&node.record)) {
        return TurnStage::Failed(Setback::ReleaseIncompatible);
    }
    if is_new && reports.is_some_and(Node::is_hung) {
        let seconds = now.saturating_sub(clock.began).as_secs();
        return TurnStage::Failed(Setback::ReleaseNotVoting { seconds });
    }
    if let Some((node, since)) = reports.zip(clock.works_since) {
        let proven_from = since + VOTES_FOR;
        if is_proven(state, node, proven_from, now) {
            return TurnStage::Passed;
        }
        // A node that began to vote just in time may finish its proof: a rollback waits for nothing, and could cost the quorum.
        let deadline = clock.began + upgrade.turn_timeout();
        if now < deadline || (since < deadline && now < proven_from + VOTES_FOR) {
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
fn is_proven(state: &KernelState, node: &Node, from: Now, now: Now) -> bool {
    let key = &node.record.public_key;
    match state.membership.has_or_gets_seat(key) {
        true => last_vote(state, key).is_some_and(|at| at >= from),
        false => now >= from,
    }
}

/// Returns when the last vote of a validator arrived, by the reports of more others than may lie. A validator
/// without others is believed.
fn last_vote(state: &KernelState, key: &PublicKey) -> Option<Now> {
    let set = &state.membership.chain()?.validators;
    if set.len() == 1 {
        let (at, beat) = state.nodes.by_key(key)?.volatile.last_heartbeat.as_ref()?;
        return beat.voting.then_some(*at);
    }
    let others = set.members().iter().filter(|m| m.public_key != *key);
    let arrived = others.filter_map(|member| {
        let (at, beat) = state
            .nodes
            .by_key(&member.public_key)?
            .volatile
            .last_heartbeat
            .as_ref()?;
        let report = beat
            .received_votes
            .iter()
            .find(|report| report.validator == *key)?;
        Some(at.saturating_sub(Duration::from_millis(report.last_vote_age_ms)))
    });
    let mut arrived: Vec<Now> = arrived.collect();
    arrived.sort_unstable();
    let liars = set.rule().byzantine_faults(set.len());
    arrived.into_iter().rev().nth(liars)
}

/// Returns the newest fork of the chain, if the release before cannot follow it.
pub(crate) fn fork_between(state: &KernelState, upgrade: &Upgrade) -> Option<Fork> {
    let fork = state.membership.chain()?.newest_fork();
    (fork > upgrade.fork).then_some(fork)
}

/// Returns whether the chain has a parameter record that the release before cannot follow.
pub(crate) fn params_between(state: &KernelState, upgrade: &Upgrade) -> bool {
    let chain = state.membership.chain();
    chain.is_some_and(|chain| state.params_version(chain) > upgrade.params)
}

/// Returns a node whose data the release before cannot read any more, with the format of the data.
pub(crate) fn converted(state: &KernelState, upgrade: &Upgrade) -> Option<(NodeId, u32)> {
    state.fleet.managed().values().find_map(|managed| {
        let record = &managed.record;
        let is_upgraded = record.last_started_release.as_ref() == Some(&upgrade.release);
        let found = state
            .nodes
            .node_run_by(&record.label)?
            .record
            .supported_versions
            .data_format;
        let is_newer = is_upgraded && found > upgrade.data_format;
        is_newer.then(|| (record.label.clone(), found))
    })
}
