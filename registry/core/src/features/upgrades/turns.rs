//! Decides which node an upgrade restarts next, and when. A node's *turn* lasts from its restart
//! until it has proven that it works with the target release.
//!
//! A voting validator is restarted only while:
//! - all other validators vote, according to recent reports;
//! - those others form a quorum, or the operator has allowed the chain to stop; and
//! - no other change of nodes or validators is in progress.
//!
//! So the restart is the only voluntary disruption at that time, and a failure during it hits a
//! chain that was otherwise healthy.
//!
//! Nodes that do not vote go first, then validators that are behind, then followers (newest first),
//! then the leader. A spare that is still syncing goes last, after it has finished syncing.

use std::{cmp::Reverse, time::Duration};

use axolotl_common::{NodeId, registry_api::UpgradePhase};

use super::types::{Setback, UpgradeStep, UpgradeWaitReason};
use crate::{
    Now,
    features::scaling::spares,
    kernel::planner::{
        PlanContext, PlannedInstanceRestart, has_failed,
        observed::{ObservedInstance, REPORT_RECHECK_INTERVAL, Seat},
        permits::AutomaticOperation,
    },
    mutant,
    types::plan::{Plan, PlanAction, PlanWaitReason, QuorumShortfall},
};

/// The shortened time in which a restarted validator must vote if another validator fails
/// meanwhile. It is the duration of a start, plus a margin.
const SHORTENED_TURN_TIMEOUT: Duration = Duration::from_secs(10);

/// The upgrade, as the planner sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Rollout {
    /// The phase of the upgrade.
    pub(crate) phase: UpgradePhase,
    /// Whether the chain may stop while a validator is restarted.
    pub(crate) may_stop_chain: bool,
    /// The turn in progress.
    pub(crate) current_turn: Option<NodeUpgradeTurn>,
    /// The managed nodes that do not run the target release yet.
    pub(crate) outdated_nodes: Vec<NodeId>,
    /// The nodes among `outdated_nodes` that are to be *revived*: they get the target release without a
    /// turn, because they are down and the chain is halted.
    pub(crate) nodes_to_revive: Vec<NodeId>,
    /// Whether nodes were revived, and no block has proven their release yet.
    pub(crate) awaits_block_after_revival: bool,
    /// A revived node that has failed with the target release too.
    pub(crate) failed_revived_node: Option<(NodeId, Setback)>,
}

/// The turn of a node: its restart, and the wait until it works with the target release.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NodeUpgradeTurn {
    /// Whether the other voting validators would form a quorum together with this node.
    pub(crate) has_quorum_with_node: bool,
    /// Whether the node has failed with the new release, and is to be rolled back.
    pub(crate) has_failed: bool,
    /// The managed node.
    pub(crate) node: NodeId,
    /// When the turn began, or when this process started.
    pub(crate) started_at: Now,
    /// The deadline by which the node must vote.
    pub(crate) vote_deadline: Now,
    /// How far the node has come.
    pub(crate) stage: UpgradeTurnStage,
}

/// State of the node whose turn it is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum UpgradeTurnStage {
    /// The node is to be restarted.
    Due,
    /// The node is starting, and does not vote yet.
    Away,
    /// The node reports that it votes, but has not proven that yet.
    Votes {
        /// A vote of the node that arrives at or after this time counts as proof.
        proven_from: Now,
    },
    /// The node has voted for long enough.
    Passed,
    /// The node is no longer meant to run.
    Gone,
    /// The node did not return to service after its restart.
    Failed(Setback),
}

impl Rollout {
    /// Returns the restart in progress, with which the kernel's planner must not interfere.
    pub(crate) fn restart(&self) -> Option<PlannedInstanceRestart<'_>> {
        let turn = self.current_turn.as_ref()?;
        Some(PlannedInstanceRestart {
            instance: &turn.node,
            has_failed_since_restart: matches!(turn.stage, UpgradeTurnStage::Failed(_)),
        })
    }
}

/// Plans the immediate restart of the failed nodes of a halted chain. Also reports a node that has
/// failed again after such a restart.
pub(crate) fn revive(rollout: Option<&Rollout>, plan: &mut Plan) {
    let Some(rollout) = rollout else {
        return;
    };

    let revivals = rollout
        .nodes_to_revive
        .iter()
        .cloned()
        .map(UpgradeStep::Revive);
    let failure = rollout
        .failed_revived_node
        .clone()
        .map(|(node, why)| UpgradeStep::Failed { node, why });
    plan.actions
        .extend(revivals.chain(failure).map(PlanAction::Upgrade));
}

/// Plans the next step of an upgrade.
pub(crate) fn roll_out(view: PlanContext<'_>, rollout: Option<&Rollout>, plan: &mut Plan) {
    let Some(rollout) = rollout else {
        return;
    };

    let instance_to_restart = match &rollout.current_turn {
        Some(turn) if turn.stage != UpgradeTurnStage::Due => {
            return continue_turn(view, turn, plan);
        }
        Some(turn) => view
            .observed
            .instances
            .iter()
            .find(|instance| instance.label == turn.node),
        None if !rollout.phase.is_active() => return,
        None if rollout.awaits_block_after_revival => {
            plan.wait_reasons.push(PlanWaitReason::Upgrade(
                UpgradeWaitReason::UpgradeNeedsBlocks,
            ));
            return;
        }
        None => next_instance(view, rollout),
    };
    let Some(instance) = instance_to_restart else {
        plan.actions.push(PlanAction::Upgrade(UpgradeStep::Finish));
        return;
    };

    match reason_to_wait(view, rollout, instance, plan) {
        Some(hold) => {
            plan.wait_reasons.push(PlanWaitReason::Upgrade(hold));
            plan.replan_by(view.now + REPORT_RECHECK_INTERVAL);
        }
        None => {
            let step = UpgradeStep::Restart(instance.label.clone());
            plan.actions.push(PlanAction::Upgrade(step));
        }
    }
}

/// Returns whether the validator in `seat` runs as the instance with this label.
fn runs_as(seat: &Seat, label: &NodeId) -> bool {
    seat.instance_label.as_ref() == Some(label)
}

/// What the restart of an instance costs the chain, in ascending order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum RestartCost {
    /// The instance does not vote.
    Nothing,
    /// The validator is fetching blocks that it missed, and may be about to vote again.
    NextVote,
    /// The validator votes.
    Vote,
}

/// Returns what the restart of this instance costs the chain.
fn restart_cost(view: PlanContext<'_>, instance: &ObservedInstance) -> RestartCost {
    // A registry that has just started does not know yet which validators vote, so it assumes that
    // all of them do.
    let knows_voters = view.now >= view.observed.rules.timings.unhealthy_after_silence;

    let seats = &view.observed.seats;
    match seats.iter().find(|seat| runs_as(seat, &instance.label)) {
        Some(seat) if !knows_voters || seat.condition.is_voting() => RestartCost::Vote,
        Some(seat) if seat.is_catching_up => RestartCost::NextVote,
        _ => RestartCost::Nothing,
    }
}

/// Returns the instance whose turn is next, in the order that the module's documentation gives.
fn next_instance<'a>(view: PlanContext<'a>, rollout: &Rollout) -> Option<&'a ObservedInstance> {
    view.observed
        .instances
        .iter()
        .filter(|instance| rollout.outdated_nodes.contains(&instance.label))
        .min_by_key(|instance| {
            (
                spares::is_syncing(view, &instance.label),
                restart_cost(view, instance),
                instance.is_leader,
                Reverse(instance.node_number),
            )
        })
}

/// Returns why an instance must not be restarted now, or `None` if it may be.
fn reason_to_wait(
    view: PlanContext<'_>,
    rollout: &Rollout,
    instance: &ObservedInstance,
    plan: &Plan,
) -> Option<UpgradeWaitReason> {
    let observed = view.observed;
    let node = instance.label.clone();
    let cost = restart_cost(view, instance);

    // A node that already has its turn does not wait if its restart costs no vote. That includes a
    // node that has failed with the new release: it did not vote, whatever it reports.
    let has_failed_turn = |turn: &NodeUpgradeTurn| turn.has_failed && !mutant!(RollbackNeedsCalm);
    let may_restart_at_once = rollout
        .current_turn
        .as_ref()
        .is_some_and(|turn| cost != RestartCost::Vote || has_failed_turn(turn));
    if may_restart_at_once {
        return None;
    }

    // Wait for other changes, but not for a stop or for the removal of a hung instance. A node may
    // ignore such an order, which is then repeated forever and would block the upgrade.
    let blocks_upgrade = |action: &PlanAction| match action {
        PlanAction::Probe | PlanAction::Dismiss(_) | PlanAction::Stop(_) => false,
        PlanAction::Remove { label, .. } => !observed
            .instances
            .iter()
            .any(|other| other.label == *label && other.hung_since.is_some()),
        _ => true,
    };
    let is_busy = observed.pending_epoch_change.is_some()
        || !view.operation_permits.allows(AutomaticOperation::Upgrade)
        || spares::is_syncing(view, &instance.label)
        || plan.actions.iter().any(blocks_upgrade);
    if is_busy && !mutant!(UpgradeBesideChange) {
        return Some(UpgradeWaitReason::UpgradeNeedsCalm { node });
    }

    if cost == RestartCost::Nothing || mutant!(UpgradeBelowQuorum) {
        return None;
    }

    let has_recent_report = |seat: &Seat| {
        seat.last_seen_at
            .is_some_and(|seen_at| observed.rules.is_recent(seen_at, view.now))
    };
    let absent_validator = observed.seats.iter().find(|seat| {
        if runs_as(seat, &instance.label) {
            // The node itself must be reporting, because only its reports after the restart can
            // prove the release. A node that is being rolled back has its turn regardless.
            rollout.current_turn.is_none() && !has_recent_report(seat)
        } else {
            !seat.was_recently_heard_from || !seat.condition.is_voting()
        }
    });

    // Only the restart of a voting validator waits for absent ones. Otherwise a release with which
    // several validators cannot catch up could never be replaced.
    if let Some(absent) = absent_validator
        && cost == RestartCost::Vote
    {
        let validator = absent.member.node_id.clone();
        return Some(UpgradeWaitReason::UpgradeNeedsValidator { node, validator });
    }

    let validator_count = observed.seats.len();
    let quorum = observed.current_quorum();
    let votes_during_restart = |seat: &&Seat| {
        let may_vote = seat.condition.is_voting() || seat.is_catching_up;
        !runs_as(seat, &instance.label) && seat.was_recently_heard_from && may_vote
    };
    let voting_during_restart = observed.seats.iter().filter(votes_during_restart).count();

    let must_wait_for_quorum = voting_during_restart < quorum && !rollout.may_stop_chain;
    must_wait_for_quorum.then_some(UpgradeWaitReason::UpgradeStopsChain {
        node,
        lack: QuorumShortfall::Restart {
            voting_during_restart,
            validator_count,
            quorum,
        },
    })
}

/// Plans the end of a restarted node's turn, or waits for its outcome.
fn continue_turn(view: PlanContext<'_>, turn: &NodeUpgradeTurn, plan: &mut Plan) {
    let node = turn.node.clone();
    let step = match &turn.stage {
        UpgradeTurnStage::Gone => UpgradeStep::Skip(node),
        UpgradeTurnStage::Passed => UpgradeStep::Passed(node),
        UpgradeTurnStage::Failed(why) => {
            let why = why.clone();
            UpgradeStep::Failed { node, why }
        }
        UpgradeTurnStage::Due | UpgradeTurnStage::Away | UpgradeTurnStage::Votes { .. } => {
            match other_failed_validator(view, turn) {
                Some(validator) => {
                    let why = Setback::AnotherFailed { validator };
                    UpgradeStep::Failed { node, why }
                }
                None => return wait_for_turn_outcome(view, turn, plan),
            }
        }
    };
    plan.actions.push(PlanAction::Upgrade(step));
}

/// Returns another validator that has failed, if the restarted validator has still not voted after
/// [`SHORTENED_TURN_TIMEOUT`] although it would have a quorum to vote with.
fn other_failed_validator(view: PlanContext<'_>, turn: &NodeUpgradeTurn) -> Option<NodeId> {
    let has_turn = |seat: &Seat| runs_as(seat, &turn.node);
    let is_late = view.now >= turn.started_at + SHORTENED_TURN_TIMEOUT
        && turn.stage == UpgradeTurnStage::Away;
    let seats = &view.observed.seats;
    if !is_late || !turn.has_quorum_with_node || !seats.iter().any(has_turn) {
        return None;
    }

    let failed_seat = seats
        .iter()
        .find(|seat| has_failed(seat) && !has_turn(seat))?;
    Some(failed_seat.member.node_id.clone())
}

/// Records that the plan waits for the restarted node, and schedules the next check.
fn wait_for_turn_outcome(view: PlanContext<'_>, turn: &NodeUpgradeTurn, plan: &mut Plan) {
    let node = turn.node.clone();
    plan.wait_reasons
        .push(PlanWaitReason::Upgrade(UpgradeWaitReason::UpgradeTurn {
            node,
        }));

    if view.now < turn.vote_deadline {
        plan.replan_by(turn.vote_deadline);
    }
    plan.replan_by(view.now + REPORT_RECHECK_INTERVAL);

    match turn.stage {
        // Ask for fresh heartbeats, in which the other validators report whether this node's votes
        // arrive.
        UpgradeTurnStage::Votes { proven_from } if view.now >= proven_from => {
            plan.actions.push(PlanAction::Probe);
        }
        UpgradeTurnStage::Votes { proven_from } => plan.replan_by(proven_from),
        _ => {}
    }
}
