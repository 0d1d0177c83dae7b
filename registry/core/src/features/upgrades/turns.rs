//! Whose turn an upgrade is, and when.
//!
//! A validator that votes is restarted only while all others vote by recent reports, the rest is a quorum or the operator has
//! allowed the chain to stop, and nothing else is being done about nodes or validators. So no other disruption is voluntary
//! at that time, and a failure meanwhile meets a chain that was whole. Nodes that do not vote come first, then validators that
//! are behind, then followers, the newest first, then the leader. A spare that is still syncing comes last, and
//! finishes that first.

use std::{cmp::Reverse, time::Duration};

use axolotl_common::{NodeId, registry_api::UpgradePhase};

use super::types::{Hold, Setback, UpgradeStep};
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

/// Time that a restarted validator has to vote when another one fails meanwhile: what a start takes, and some more.
const HURRIED_AFTER: Duration = Duration::from_secs(10);

/// The upgrade, as the planner sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Rollout {
    /// Phase.
    pub(crate) phase: UpgradePhase,
    /// Whether the chain may stop while a validator is restarted.
    pub(crate) allow_stop: bool,
    /// The node whose turn it is.
    pub(crate) turn: Option<Turn>,
    /// Managed nodes that run another release than they are to run.
    pub(crate) others: Vec<NodeId>,
    /// Those of them that get the release without a turn, because they are down and the chain is halted.
    pub(crate) to_revive: Vec<NodeId>,
    /// Whether nodes got it that way, and no block has proven it yet.
    pub(crate) awaits_blocks: bool,
    /// One of those nodes with which the release has failed.
    pub(crate) relapse: Option<(NodeId, Setback)>,
}

/// The turn of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Turn {
    /// Whether the other validators that vote would be a quorum with this one.
    pub(crate) has_quorum: bool,
    /// Whether the node has failed with the new release, and is to be rolled back.
    pub(crate) has_failed: bool,
    /// The managed node.
    pub(crate) node: NodeId,
    /// When the turn began, or when this process started.
    pub(crate) began: Now,
    /// By when the node must vote.
    pub(crate) until: Now,
    /// State of the node.
    pub(crate) stage: TurnStage,
}

/// State of the node whose turn it is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum TurnStage {
    /// The node is to be restarted.
    Due,
    /// The node starts, and does not vote yet.
    Away,
    /// The node says that it votes. From this time on, votes of it prove it.
    Votes {
        /// The time.
        proven_from: Now,
    },
    /// The node has voted for long enough.
    Passed,
    /// Nobody wants the node to run any more.
    Gone,
    /// The node did not come back as it should.
    Failed(Setback),
}

impl Rollout {
    /// Returns the restart that the kernel's planner is to leave alone.
    pub(crate) fn restart(&self) -> Option<PlannedInstanceRestart<'_>> {
        let turn = self.turn.as_ref()?;
        Some(PlannedInstanceRestart {
            instance: &turn.node,
            has_failed_since_restart: matches!(turn.stage, TurnStage::Failed(_)),
        })
    }
}

/// Plans the restarts that wait for nothing.
pub(crate) fn revive(rollout: Option<&Rollout>, plan: &mut Plan) {
    let Some(rollout) = rollout else {
        return;
    };
    let steps = rollout.to_revive.iter().cloned().map(UpgradeStep::Revive);
    let failure = rollout
        .relapse
        .clone()
        .map(|(node, why)| UpgradeStep::Failed { node, why });
    plan.actions
        .extend(steps.chain(failure).map(PlanAction::Upgrade));
}

/// Plans the next step of an upgrade.
pub(crate) fn roll_out(view: PlanContext<'_>, rollout: Option<&Rollout>, plan: &mut Plan) {
    let Some(rollout) = rollout else {
        return;
    };
    let place = match &rollout.turn {
        Some(turn) if turn.stage != TurnStage::Due => return follow(view, turn, plan),
        Some(turn) => view
            .observed
            .instances
            .iter()
            .find(|p| p.label == turn.node),
        None if !rollout.phase.is_active() => return,
        None if rollout.awaits_blocks => {
            return plan
                .wait_reasons
                .push(PlanWaitReason::Upgrade(Hold::UpgradeNeedsBlocks));
        }
        None => next(view, rollout),
    };
    let Some(place) = place else {
        plan.actions.push(PlanAction::Upgrade(UpgradeStep::Finish));
        return;
    };
    match hold(view, rollout, place, plan) {
        Some(hold) => {
            plan.wait_reasons.push(PlanWaitReason::Upgrade(hold));
            plan.replan_by(view.now + REPORT_RECHECK_INTERVAL);
        }
        None => {
            let step = UpgradeStep::Restart(place.label.clone());
            plan.actions.push(PlanAction::Upgrade(step));
        }
    }
}

/// Whether a validator runs as this instance.
fn runs_as(seat: &Seat, label: &NodeId) -> bool {
    seat.instance_label.as_ref() == Some(label)
}

/// What the restart of an instance costs the chain; the least comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum RestartCost {
    /// Nothing: the instance does not vote.
    Nothing,
    /// Perhaps the next vote: the validator fetches blocks that it missed.
    NextVote,
    /// A vote.
    Vote,
}

/// Returns what the restart of this instance costs the chain. A registry that has just started does not know yet which
/// validators vote.
fn cost(view: PlanContext<'_>, place: &ObservedInstance) -> RestartCost {
    let is_known = view.now >= view.observed.rules.timings.unhealthy_after;
    let mut seats = view.observed.seats.iter();
    match seats.find(|seat| runs_as(seat, &place.label)) {
        Some(seat) if !is_known || seat.condition.is_voting() => RestartCost::Vote,
        Some(seat) if seat.is_catching_up => RestartCost::NextVote,
        _ => RestartCost::Nothing,
    }
}

/// Returns the node whose turn is next.
fn next<'a>(view: PlanContext<'a>, rollout: &Rollout) -> Option<&'a ObservedInstance> {
    let places = view.observed.instances.iter();
    let others = places.filter(|place| rollout.others.contains(&place.label));
    others.min_by_key(|place| {
        let is_syncing = spares::is_syncing(view, &place.label);
        (
            is_syncing,
            cost(view, place),
            place.is_leader,
            Reverse(place.node_number),
        )
    })
}

/// Returns why a node must not be restarted now.
fn hold(
    view: PlanContext<'_>,
    rollout: &Rollout,
    place: &ObservedInstance,
    plan: &Plan,
) -> Option<Hold> {
    let observed = view.observed;
    let node = place.label.clone();
    let cost = cost(view, place);
    let has_failed = |turn: &Turn| turn.has_failed && !mutant!(RollbackNeedsCalm);
    if rollout
        .turn
        .as_ref()
        .is_some_and(|turn| cost != RestartCost::Vote || has_failed(turn))
    {
        // It did not vote with its release, whatever it reports.
        return None;
    }
    // A node may ignore that it is to stop, and the order is repeated for ever.
    let changes = |action: &PlanAction| match action {
        PlanAction::Probe | PlanAction::Dismiss(_) | PlanAction::Stop(_) => false,
        PlanAction::Remove { label, .. } => !observed
            .instances
            .iter()
            .any(|place| place.label == *label && place.hung_since.is_some()),
        _ => true,
    };
    let is_busy = observed.pending_change.is_some()
        || !view.permits.allows(AutomaticOperation::Upgrade)
        || spares::is_syncing(view, &place.label)
        || plan.actions.iter().any(changes);
    if is_busy && !mutant!(UpgradeBesideChange) {
        return Some(Hold::UpgradeNeedsCalm { node });
    }
    if cost == RestartCost::Nothing || mutant!(UpgradeBelowQuorum) {
        return None;
    }
    let is_heard = |seat: &Seat| {
        let heard = seat.last_seen_at;
        heard.is_some_and(|at| observed.rules.is_recent(at, view.now))
    };
    let absent = observed.seats.iter().find(|seat| {
        let votes = seat.was_recently_heard_from && seat.condition.is_voting();
        match runs_as(seat, &place.label) {
            // Only what it reports after its restart can prove it. On its way back it has its turn whatever it reports.
            true => rollout.turn.is_none() && !is_heard(seat),
            false => !votes,
        }
    });
    // A release in which several validators do not catch up can still be replaced.
    if let Some(absent) = absent.filter(|_| cost == RestartCost::Vote) {
        let validator = absent.member.node_id.clone();
        return Some(Hold::UpgradeNeedsValidator { node, validator });
    }
    let (n, quorum) = (observed.seats.len(), observed.current_quorum());
    let votes = |seat: &&Seat| {
        let may_vote = seat.condition.is_voting() || seat.is_catching_up;
        !runs_as(seat, &place.label) && seat.was_recently_heard_from && may_vote
    };
    let voting = observed.seats.iter().filter(votes).count();
    let stops = voting < quorum && !rollout.allow_stop;
    stops.then_some(Hold::UpgradeStopsChain {
        node,
        lack: QuorumShortfall::Restart {
            voting_during_restart: voting,
            validator_count: n,
            quorum,
        },
    })
}

/// Follows the node that was restarted.
fn follow(view: PlanContext<'_>, turn: &Turn, plan: &mut Plan) {
    let node = turn.node.clone();
    let step = match &turn.stage {
        TurnStage::Gone => UpgradeStep::Skip(node),
        TurnStage::Passed => UpgradeStep::Passed(node),
        TurnStage::Failed(why) => {
            let why = why.clone();
            UpgradeStep::Failed { node, why }
        }
        TurnStage::Due | TurnStage::Away | TurnStage::Votes { .. } => match hurried(view, turn) {
            Some(validator) => {
                let why = Setback::AnotherFailed { validator };
                UpgradeStep::Failed { node, why }
            }
            None => return wait(view, turn, plan),
        },
    };
    plan.actions.push(PlanAction::Upgrade(step));
}

/// Returns the validator that has failed while the one whose turn it is takes too long.
fn hurried(view: PlanContext<'_>, turn: &Turn) -> Option<NodeId> {
    let has_turn = |seat: &Seat| runs_as(seat, &turn.node);
    let is_late = view.now >= turn.began + HURRIED_AFTER && turn.stage == TurnStage::Away;
    let seats = &view.observed.seats;
    if !is_late || !turn.has_quorum || !seats.iter().any(has_turn) {
        return None;
    }
    let other = seats
        .iter()
        .find(|seat| has_failed(seat) && !has_turn(seat))?;
    Some(other.member.node_id.clone())
}

fn wait(view: PlanContext<'_>, turn: &Turn, plan: &mut Plan) {
    let node = turn.node.clone();
    plan.wait_reasons
        .push(PlanWaitReason::Upgrade(Hold::UpgradeTurn { node }));
    if view.now < turn.until {
        plan.replan_by(turn.until);
    }
    plan.replan_by(view.now + REPORT_RECHECK_INTERVAL);
    match turn.stage {
        // The reports of the others say whether its votes arrive.
        TurnStage::Votes { proven_from } if view.now >= proven_from => {
            plan.actions.push(PlanAction::Probe);
        }
        TurnStage::Votes { proven_from } => plan.replan_by(proven_from),
        _ => {}
    }
}
