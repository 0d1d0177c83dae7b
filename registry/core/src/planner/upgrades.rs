//! Whose turn an upgrade is, and when.
//!
//! A validator that votes is restarted only while all others vote by recent reports, the rest is a quorum or the operator has
//! allowed the chain to stop, and nothing else is being done about nodes or validators. So no other disruption is voluntary
//! at that time, and a failure meanwhile meets a chain that was whole. Nodes that do not vote come first, then validators that
//! are behind, then followers, the newest first, then the leader. A spare that is still syncing comes last, and
//! finishes that first.

use std::{cmp::Reverse, time::Duration};

use axolotl_common::NodeId;

use super::{
    View, failed,
    observed::{NEWS_GRACE, Place, Rollout, Seat, Turn, TurnStage},
    permits::Operation,
    spares,
};
use crate::{
    mutant,
    types::{
        plan::{Action, Plan, QuorumLack, Waiting},
        upgrade::{Hold, Setback, UpgradeStep},
    },
};

/// Time that a restarted validator has to vote when another one fails meanwhile: what a start takes, and some more.
const HURRIED_AFTER: Duration = Duration::from_secs(10);

/// Whether validators are changed only for failures now: one of them is being restarted.
pub(super) fn has_turn(view: View<'_>) -> bool {
    let rollout = view.observed.rollout.as_ref();
    rollout.is_some_and(|rollout| rollout.turn.is_some()) && !mutant!(UpgradeBesideChange)
}

/// Whether a node failed with its new release, which is not started again.
pub(super) fn has_failed(view: View<'_>, label: &NodeId) -> bool {
    let rollout = view.observed.rollout.as_ref();
    let turn = rollout.and_then(|rollout| rollout.turn.as_ref());
    turn.is_some_and(|turn| turn.node == *label && matches!(turn.stage, TurnStage::Failed(_)))
}

/// Plans the restarts that wait for nothing.
pub(super) fn revive(view: View<'_>, plan: &mut Plan) {
    let Some(rollout) = &view.observed.rollout else {
        return;
    };
    let steps = rollout.to_revive.iter().cloned().map(UpgradeStep::Revive);
    let failure = rollout
        .relapse
        .clone()
        .map(|(node, why)| UpgradeStep::Failed { node, why });
    plan.actions
        .extend(steps.chain(failure).map(Action::Upgrade));
}

/// Plans the next step of an upgrade.
pub(super) fn roll_out(view: View<'_>, plan: &mut Plan) {
    let Some(rollout) = &view.observed.rollout else {
        return;
    };
    let place = match &rollout.turn {
        Some(turn) if turn.stage != TurnStage::Due => return follow(view, turn, plan),
        Some(turn) => view.observed.places.iter().find(|p| p.label == turn.node),
        None if !rollout.phase.is_active() => return,
        None if rollout.awaits_blocks => {
            return plan
                .waiting
                .push(Waiting::Upgrade(Hold::UpgradeNeedsBlocks));
        }
        None => next(view, rollout),
    };
    let Some(place) = place else {
        plan.actions.push(Action::Upgrade(UpgradeStep::Finish));
        return;
    };
    match hold(view, rollout, place, plan) {
        Some(hold) => {
            plan.waiting.push(Waiting::Upgrade(hold));
            plan.look_at(view.now + NEWS_GRACE);
        }
        None => {
            let step = UpgradeStep::Restart(place.label.clone());
            plan.actions.push(Action::Upgrade(step));
        }
    }
}

/// Whether a validator runs as this instance.
fn runs_as(seat: &Seat, label: &NodeId) -> bool {
    seat.instance.as_ref() == Some(label)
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
fn cost(view: View<'_>, place: &Place) -> RestartCost {
    let is_known = view.now >= view.observed.rules.timings.unhealthy_after;
    let mut seats = view.observed.seats.iter();
    match seats.find(|seat| runs_as(seat, &place.label)) {
        Some(seat) if !is_known || seat.condition.votes() => RestartCost::Vote,
        Some(seat) if seat.catches_up => RestartCost::NextVote,
        _ => RestartCost::Nothing,
    }
}

/// Returns the node whose turn is next.
fn next<'a>(view: View<'a>, rollout: &Rollout) -> Option<&'a Place> {
    let places = view.observed.places.iter();
    let others = places.filter(|place| rollout.others.contains(&place.label));
    others.min_by_key(|place| {
        let is_syncing = spares::is_syncing(view, &place.label);
        (
            is_syncing,
            cost(view, place),
            place.leads,
            Reverse(place.number),
        )
    })
}

/// Returns why a node must not be restarted now.
fn hold(view: View<'_>, rollout: &Rollout, place: &Place, plan: &Plan) -> Option<Hold> {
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
    let changes = |action: &Action| match action {
        Action::Probe | Action::Dismiss(_) | Action::Stop(_) => false,
        Action::Remove { label, .. } => !observed
            .places
            .iter()
            .any(|place| place.label == *label && place.hung_since.is_some()),
        _ => true,
    };
    let is_busy = observed.pending.is_some()
        || !view.permits.allows(Operation::Upgrade)
        || spares::is_syncing(view, &place.label)
        || plan.actions.iter().any(changes);
    if is_busy && !mutant!(UpgradeBesideChange) {
        return Some(Hold::UpgradeNeedsCalm { node });
    }
    if cost == RestartCost::Nothing || mutant!(UpgradeBelowQuorum) {
        return None;
    }
    let is_heard = |seat: &Seat| {
        let heard = seat.heard;
        heard.is_some_and(|at| observed.rules.is_news(at, view.now))
    };
    let absent = observed.seats.iter().find(|seat| {
        let votes = seat.lately && seat.condition.votes();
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
    let (n, quorum) = (observed.seats.len(), observed.quorum_now());
    let votes = |seat: &&Seat| {
        let may_vote = seat.condition.votes() || seat.catches_up;
        !runs_as(seat, &place.label) && seat.lately && may_vote
    };
    let voting = observed.seats.iter().filter(votes).count();
    let stops = voting < quorum && !rollout.allow_stop;
    stops.then_some(Hold::UpgradeStopsChain {
        node,
        lack: QuorumLack::Restart { voting, n, quorum },
    })
}

/// Follows the node that was restarted.
fn follow(view: View<'_>, turn: &Turn, plan: &mut Plan) {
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
    plan.actions.push(Action::Upgrade(step));
}

/// Returns the validator that has failed while the one whose turn it is takes too long.
fn hurried(view: View<'_>, turn: &Turn) -> Option<NodeId> {
    let has_turn = |seat: &Seat| runs_as(seat, &turn.node);
    let is_late = view.now >= turn.began + HURRIED_AFTER && turn.stage == TurnStage::Away;
    let seats = &view.observed.seats;
    if !is_late || !turn.has_quorum || !seats.iter().any(has_turn) {
        return None;
    }
    let other = seats.iter().find(|seat| failed(seat) && !has_turn(seat))?;
    Some(other.member.node_id.clone())
}

fn wait(view: View<'_>, turn: &Turn, plan: &mut Plan) {
    let node = turn.node.clone();
    plan.waiting
        .push(Waiting::Upgrade(Hold::UpgradeTurn { node }));
    plan.look_at(turn.until);
    plan.look_at(view.now + NEWS_GRACE);
    match turn.stage {
        // The reports of the others say whether its votes arrive.
        TurnStage::Votes { proven_from } if view.now >= proven_from => {
            plan.actions.push(Action::Probe);
        }
        TurnStage::Votes { proven_from } => plan.look_at(proven_from),
        _ => {}
    }
}
