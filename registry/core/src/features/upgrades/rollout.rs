//! Judges the node whose turn it is, by its process, its reports, and the votes that the others
//! receive of it.
//!
//! | the node | its turn |
//! |---|---|
//! | is stopped or removed by an operator, or has lost its seat and is not started again | ends, without a verdict |
//! | runs another release than it is to run | is due: it is restarted |
//! | crashed or hung with the new release, or does not speak with the others | failed |
//! | is a validator, and more peers than may be Byzantine received votes of it for [`MIN_VOTING_TIME`] | passed |
//! | is no validator, and has caught up for [`MIN_VOTING_TIME`] | passed |
//! | none of that in time, counted while a quorum could vote | failed |
//!
//! While the chain is halted, nodes that are down get the release at once: without a quorum, no
//! turn could prove that the release works.

use std::time::Duration;

use axolotl_common::{
    Fork, NodeId, PublicKey,
    registry_api::{Heartbeat, RecoveryPhase, UpgradePhase},
};

use super::{
    TurnClock,
    turns::{NodeUpgradeTurn, Rollout, UpgradeTurnStage},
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

/// Time for which an upgraded node must vote before the next one has its turn: longer than a round
/// that fails.
pub(crate) const MIN_VOTING_TIME: Duration = Duration::from_secs(3);

/// Returns the managed nodes that do not run the target release. Nodes that are stopped or leaving
/// get the release when they are started again.
pub(crate) fn runs_other_release(state: &KernelState, upgrade: &Upgrade) -> Vec<NodeId> {
    let managed = state.managed_nodes.managed().values();
    let outdated = managed.filter(|managed| {
        is_kept_running(state, managed)
            && managed.record.last_started_release.as_deref() != upgrade.target()
    });
    outdated
        .map(|managed| managed.record.label.clone())
        .collect()
}

/// Returns whether a node runs, or is started again.
fn is_kept_running(state: &KernelState, managed: &ManagedNode) -> bool {
    managed.should_run() && (managed.is_running() || !candidates::is_given_up(state, managed))
}

/// Returns whether the node whose turn it is runs the target release, and reports that it votes or,
/// without a seat, has caught up.
pub(crate) fn works_with_target(cluster: &Cluster, label: &NodeId) -> bool {
    let managed = cluster.kernel.managed_nodes.managed().get(label);
    let runs_target = managed.is_some_and(|managed| {
        let target = cluster.upgrades.last().and_then(Upgrade::target);
        managed.is_running() && managed.record.last_started_release.as_deref() == target
    });

    cluster.kernel.nodes.node_run_by(label).is_some_and(|node| {
        let votes = node
            .volatile
            .last_heartbeat
            .as_ref()
            .is_some_and(|(_, beat)| beat.is_voting);
        let is_member = cluster
            .kernel
            .membership
            .has_or_gets_seat(&node.record.public_key);
        let works = if is_member {
            votes
        } else {
            node.volatile.caught_up_since.is_some()
        };
        runs_target && works
    })
}

/// Returns the upgrade, as the planner sees it; `None` where there is none or it is over.
pub(crate) fn rollout(cluster: &Cluster, now: Now) -> Option<Rollout> {
    let upgrade = cluster.upgrades.last()?;
    let is_open = upgrade.phase.is_active() || upgrade.node_being_upgraded.is_some();
    is_open.then(|| Rollout {
        phase: upgrade.phase,
        may_stop_chain: upgrade.may_stop_chain,
        current_turn: cluster.upgrades.clock().map(|clock| NodeUpgradeTurn {
            node: clock.node.clone(),
            started_at: clock.started_at,
            vote_deadline: clock.started_at + upgrade.turn_timeout(),
            has_quorum_with_node: has_quorum_with(&cluster.kernel, &clock.node, now),
            has_failed: upgrade
                .failed_node_and_setback
                .as_ref()
                .is_some_and(|(node, why)| {
                    *node == clock.node && !matches!(why, Setback::AnotherFailed { .. })
                }),
            stage: stage_of(&cluster.kernel, upgrade, clock, now),
        }),
        outdated_nodes: runs_other_release(&cluster.kernel, upgrade),
        nodes_to_revive: to_revive(cluster, upgrade, now),
        awaits_block_after_revival: awaits_blocks(cluster, upgrade),
        failed_revived_node: relapse(&cluster.kernel, upgrade, now),
    })
}

/// Returns whether the validators that say that they vote are a quorum together with this instance.
fn has_quorum_with(state: &KernelState, label: &NodeId, now: Now) -> bool {
    state.membership.chain().is_none_or(|chain| {
        let nodes = chain
            .validators_in_force
            .members()
            .iter()
            .filter_map(|member| state.nodes.by_key(&member.public_key));
        let voters = nodes.filter(|node| {
            node.record.instance_label.as_ref() == Some(label)
                || recent_heartbeat(state, node, now).is_some_and(|beat| beat.is_voting)
        });
        voters.count() >= chain.validators_in_force.quorum()
    })
}

/// Returns a node's last heartbeat, unless it is so old that the node counts as unhealthy.
fn recent_heartbeat<'a>(state: &KernelState, node: &'a Node, now: Now) -> Option<&'a Heartbeat> {
    let (at, beat) = node.volatile.last_heartbeat.as_ref()?;
    (now < *at + state.rules.timings.unhealthy_after_silence).then_some(beat)
}

/// Returns whether the node whose turn it is runs its release, and too few others vote for it to
/// prove anything.
pub(crate) fn awaits_quorum(cluster: &Cluster, label: &NodeId, now: Now) -> bool {
    let target = cluster.upgrades.last().and_then(Upgrade::target);
    let state = &cluster.kernel;
    let has_target_release = state
        .managed_nodes
        .managed()
        .get(label)
        .is_some_and(|managed| managed.record.last_started_release.as_deref() == target);
    let is_responsive =
        |node: &Node| recent_heartbeat(state, node, now).is_some() && !node.is_hung();

    has_target_release
        && state.nodes.node_run_by(label).is_some_and(is_responsive)
        && !has_quorum_with(state, label, now)
}

fn is_crash_looping(managed: &ManagedNode, now: Now) -> bool {
    managed
        .backoff
        .crash_loop_until()
        .is_some_and(|until| now < until)
}

/// Returns the outdated nodes that have crashed, or say that they do not vote, while the chain is
/// halted. Missing heartbeats prove nothing.
fn to_revive(cluster: &Cluster, upgrade: &Upgrade, now: Now) -> Vec<NodeId> {
    let Some(chain) = cluster.kernel.membership.chain() else {
        return Vec::new();
    };
    if !upgrade.phase.is_active() || !cluster.kernel.chain_progress.is_halted() {
        return Vec::new();
    }

    let has_failed = |label: &NodeId| {
        let managed = &cluster.kernel.managed_nodes.managed()[label];
        is_crash_looping(managed, now)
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
            .and_then(|node| recent_heartbeat(&cluster.kernel, node, now));
        cluster.kernel.instance_has_or_gets_seat(label)
            && beat.is_some_and(|beat| !beat.is_voting && !beat.is_syncing)
    };
    let mut down = runs_other_release(&cluster.kernel, upgrade);
    down.retain(|label| has_failed(label) || is_mute(label));

    // Revive nodes only if the upgrade repairs the chain. A power cut or a full disk must not
    // spread a release that no turn has proven.
    let is_broken = |label: &&NodeId| {
        let node = cluster.kernel.nodes.node_run_by(label);
        cluster.kernel.instance_has_or_gets_seat(label)
            && node.is_none_or(|node| node.free_bytes_if_disk_full().is_none())
            && (is_crash_looping(&cluster.kernel.managed_nodes.managed()[*label], now)
                || node.is_some_and(Node::is_hung))
    };
    let is_repair = cluster.upgrades.began_in_halt()
        || !upgrade.nodes_upgraded_without_turn.is_empty()
        || upgrade.phase == UpgradePhase::RollingBack
        || down.iter().filter(is_broken).count() >= chain.validators_in_force.blocking_minority();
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
        // The recovery has its survivors, and needs only replacements that run.
        Some(_) => down.retain(|label| !cluster.kernel.instance_has_or_gets_seat(label)),
    }
    down
}

/// Returns whether revived validators have yet to vote, or the chain to resume.
fn awaits_blocks(cluster: &Cluster, upgrade: &Upgrade) -> bool {
    let is_awaited = |label: &NodeId| {
        cluster.kernel.instance_has_or_gets_seat(label)
            && !works_with_target(cluster, label)
            && !runs_other_release(&cluster.kernel, upgrade).contains(label)
    };
    upgrade
        .nodes_upgraded_without_turn
        .iter()
        .any(|label| cluster.kernel.chain_progress.is_halted() || is_awaited(label))
}

/// Returns one of the revived validators that fail with their new release too, if they cost the
/// quorum.
fn relapse(state: &KernelState, upgrade: &Upgrade, now: Now) -> Option<(NodeId, Setback)> {
    let revived = upgrade
        .nodes_upgraded_without_turn
        .iter()
        .filter(|label| upgrade.phase.is_active() && state.instance_has_or_gets_seat(label));
    let mut failing = revived.filter_map(|label| {
        let managed =
            state.managed_nodes.managed().get(label).filter(|managed| {
                managed.record.last_started_release.as_deref() == upgrade.target()
            })?;

        let why = match managed.last_end().map(|ended| ended.cause.clone()) {
            Some(InstanceEndCause::Crash(how))
                if is_crash_looping(managed, now) || managed.backoff.is_refused_repeatedly() =>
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

    // The iterator has this item only if a blocking minority is failing.
    failing.nth(
        state
            .membership
            .chain()?
            .validators_in_force
            .blocking_minority()
            - 1,
    )
}

/// Returns whether the previous release has cost the quorum, so that a rollback would repair
/// nothing.
pub(crate) fn is_previous_failing(state: &KernelState, upgrade: &Upgrade, now: Now) -> bool {
    let failing = state.managed_nodes.managed().values().filter(|managed| {
        managed.record.last_started_release == upgrade.previous_release
            && is_crash_looping(managed, now)
            && state.instance_has_or_gets_seat(&managed.record.label)
    });
    !upgrade.nodes_upgraded_without_turn.is_empty()
        || state
            .membership
            .chain()
            .is_some_and(|chain| failing.count() >= chain.validators_in_force.blocking_minority())
}

/// Returns the stage of the current turn, by the table at the top of this file.
fn stage_of(
    state: &KernelState,
    upgrade: &Upgrade,
    clock: &TurnClock,
    now: Now,
) -> UpgradeTurnStage {
    let managed = state.managed_nodes.managed().get(&clock.node);
    let Some(managed) = managed.filter(|managed| is_kept_running(state, managed)) else {
        return UpgradeTurnStage::Gone;
    };
    if managed.record.last_started_release.as_deref() != upgrade.target() {
        return if managed.is_running() {
            UpgradeTurnStage::Due
        } else {
            // The node's next start uses the target release.
            UpgradeTurnStage::Away
        };
    }

    // During a rollback, a crash does not fail the turn: the earlier release has proven itself.
    let is_new_release = upgrade.phase != UpgradePhase::RollingBack;
    let ended = managed.last_end().filter(|_| is_new_release);
    if let Some(InstanceEndCause::Crash(how)) = ended.map(|ended| &ended.cause) {
        let how = how.clone();
        return UpgradeTurnStage::Failed(Setback::ReleaseCrashed { how });
    }

    let node = state.nodes.node_run_by(&clock.node);
    let reporting_node = node.filter(|node| node.volatile.last_heartbeat.is_some());
    if reporting_node.is_some_and(|node| !state.is_compatible_with_validators(&node.record)) {
        return UpgradeTurnStage::Failed(Setback::ReleaseIncompatible);
    }
    if is_new_release && reporting_node.is_some_and(Node::is_hung) {
        let seconds = now.saturating_sub(clock.started_at).as_secs();
        return UpgradeTurnStage::Failed(Setback::ReleaseNotVoting { seconds });
    }

    if let Some((node, since)) = reporting_node.zip(clock.voting_or_synced_since) {
        let proven_from = since + MIN_VOTING_TIME;
        if is_proven(state, node, proven_from, now) {
            return UpgradeTurnStage::Passed;
        }

        // A node that began to vote just in time may finish its proof: a rollback waits for
        // nothing, and could cost the quorum.
        let deadline = clock.started_at + upgrade.turn_timeout();
        let is_finishing_proof =
            since < deadline && now < proven_from + proof_timeout(state, proven_from);
        if now < deadline || is_finishing_proof {
            return UpgradeTurnStage::Votes { proven_from };
        }
    }

    let elapsed = now.saturating_sub(clock.started_at);
    let seconds = elapsed.as_secs();
    if elapsed < upgrade.turn_timeout() {
        UpgradeTurnStage::Away
    } else if reporting_node.is_some() {
        UpgradeTurnStage::Failed(Setback::ReleaseNotVoting { seconds })
    } else {
        UpgradeTurnStage::Failed(Setback::ReleaseHangs { seconds })
    }
}

/// Returns how long after `from` a node that says it votes may still lack its proof.
///
/// Unless a quorum has voted without it, the cause may be that other validators have failed. Their
/// last heartbeats still promise a quorum, so wait until such a failure would be known. The release
/// would otherwise get the blame, and a validator that works would be restarted during the outage.
fn proof_timeout(state: &KernelState, from: Now) -> Duration {
    let have_others_voted = state.membership.chain().is_some_and(|chain| {
        let set = &chain.validators_in_force;
        let members = set.members().iter();
        let voters = members.filter(|member| has_voted_since(state, &member.public_key, from));
        voters.count() >= set.quorum()
    });
    if have_others_voted {
        return MIN_VOTING_TIME;
    }

    // A validator with a hung disk goes on reporting for a while, and only then counts as silent.
    MIN_VOTING_TIME.max(state.rules.timings.patience_with_hung_node())
}

/// Returns whether peers received a vote of the node at `from` or later. A node without a seat only
/// has to last until `from`.
fn is_proven(state: &KernelState, node: &Node, from: Now, now: Now) -> bool {
    let key = &node.record.public_key;
    if state.membership.has_or_gets_seat(key) {
        has_voted_since(state, key, from)
    } else {
        now >= from
    }
}

fn has_voted_since(state: &KernelState, key: &PublicKey, from: Now) -> bool {
    last_vote(state, key).is_some_and(|at| at >= from)
}

/// Returns when the last vote of a validator arrived, as confirmed by more peers than may be
/// Byzantine. The only validator of a chain is believed.
fn last_vote(state: &KernelState, key: &PublicKey) -> Option<Now> {
    let set = &state.membership.chain()?.validators_in_force;
    if set.len() == 1 {
        let (at, beat) = state.nodes.by_key(key)?.volatile.last_heartbeat.as_ref()?;
        return beat.is_voting.then_some(*at);
    }

    let others = set
        .members()
        .iter()
        .filter(|member| member.public_key != *key);
    let mut arrival_times: Vec<Now> = others
        .filter_map(|member| {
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
        })
        .collect();

    // Skip the newest reports, which could all be lies.
    arrival_times.sort_unstable();
    let byzantine_faults = set.rule().byzantine_faults(set.len());
    arrival_times.into_iter().rev().nth(byzantine_faults)
}

/// Returns the newest fork of the chain, if the previous release cannot follow it.
pub(crate) fn fork_blocking_rollback(state: &KernelState, upgrade: &Upgrade) -> Option<Fork> {
    let fork = state.membership.chain()?.newest_fork();
    (fork > upgrade.previous_release_newest_fork).then_some(fork)
}

/// Returns whether the chain has a parameter record that the previous release cannot follow.
pub(crate) fn do_params_block_rollback(state: &KernelState, upgrade: &Upgrade) -> bool {
    let chain = state.membership.chain();
    chain.is_some_and(|chain| state.params_version(chain) > upgrade.previous_release_params_version)
}

/// Returns a node whose data the previous release cannot read any more, with the format of the
/// data.
pub(crate) fn node_with_newer_data_format(
    state: &KernelState,
    upgrade: &Upgrade,
) -> Option<(NodeId, u32)> {
    state.managed_nodes.managed().values().find_map(|managed| {
        let record = &managed.record;
        let is_upgraded = record.last_started_release.as_ref() == Some(&upgrade.target_release);
        let data_format = state
            .nodes
            .node_run_by(&record.label)?
            .record
            .supported_versions
            .data_format_version;
        let is_newer = is_upgraded && data_format > upgrade.previous_release_data_format;
        is_newer.then(|| (record.label.clone(), data_format))
    })
}
