//! Spares: the first `SPARE_NODES` candidates that no seat needs. They have no mark of their own,
//! so a replacement, a recovery and a higher number of validators use them like any candidate, and
//! a validator that lost its seat can become one.
//!
//! Validators come first. A new spare copies the state from them, and the runtime starts one node
//! at a time, so none is added while a seat is to be filled.
//!
//! A spare takes a seat in whichever zone it runs. If that zone then holds more validators than may
//! fail, the next spare, which is started in the emptiest zone, takes a seat back there. So does a
//! hand-started node that returns after a reboot.

use axolotl_common::{Member, NodeId};

use crate::{
    kernel::planner::{
        PlanContext, cordon,
        desired::DesiredCluster,
        is_outgoing, members_after_swap,
        observed::{Candidate, CandidateStage, ObservedCluster, Seat, ValidatorCondition},
        outgoing_seats,
        permits::AutomaticOperation,
        placement::ZoneOccupancy,
        propose, ready_member, vacancies,
    },
    mutant,
    types::{
        plan::{Plan, PlanAction, PlanWaitReason, SeatChange, SpawnReason},
        reason::NodeStateReason,
    },
};

/// What limits adding spares, and moving seats to them.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SpareLimits {
    /// How many more spares fit on the disk, where the nodes share one.
    pub(crate) spares_that_fit_on_disk: Option<usize>,
    pub(crate) is_upgrading: bool,
    /// Whether a maintenance has displaced validators, which stand by like spares.
    pub(crate) has_displaced_nodes: bool,
}

/// Returns how many candidates the seats need. No node is started for an owned seat: its owner may
/// endorse a spare instead.
fn candidates_needed_for_seats(desired: &DesiredCluster, observed: &ObservedCluster) -> usize {
    if observed.owners.is_some() {
        return 0;
    }
    vacancies::newcomers_needed(desired, observed, outgoing_seats(observed).len())
        .max(vacancies::unfilled_locked_seats(observed))
}

/// Returns the spares, ready or not.
pub fn kept<'a>(
    desired: &DesiredCluster,
    observed: &'a ObservedCluster,
) -> impl Iterator<Item = &'a Candidate> {
    let rest = observed.candidates.iter();
    rest.skip(candidates_needed_for_seats(desired, observed))
        .take(observed.rules.spare_node_count)
}

/// Returns whether an instance runs a spare that is still syncing, which may take longer than its
/// turn of an upgrade.
pub(crate) fn is_syncing(view: PlanContext<'_>, label: &NodeId) -> bool {
    // The upgrade may be the remedy for a release that the runtime cannot start.
    !view.observed.runtime_refuses_new_nodes()
        && kept(view.desired, view.observed).any(|spare| {
            let is_catching_up = matches!(
                spare.readiness_stage,
                CandidateStage::NotReady(
                    NodeStateReason::Starting
                        | NodeStateReason::NoHeartbeatYet
                        | NodeStateReason::Syncing
                )
            );
            is_catching_up
                && spare
                    .instance_label_and_origin
                    .as_ref()
                    .is_some_and(|(instance_label, _)| instance_label == label)
        })
}

/// Adds the spares that are missing, or else uses one to relieve a zone.
pub(crate) fn maintain(view: PlanContext<'_>, limits: SpareLimits, plan: &mut Plan) {
    let observed = view.observed;
    for spare in kept(view.desired, observed) {
        if let CandidateStage::NotReady(why) = &spare.readiness_stage {
            let (node, why) = (spare.label.clone(), why.clone());
            plan.wait_reasons
                .push(PlanWaitReason::SpareNotReady { node, why });
        }
    }

    if are_validators_settled(view) || mutant!(SpareBeforeValidator) {
        replenish(view, limits, plan);
        rebalance(view, limits, plan);
    }
}

/// Returns whether a quorum votes, no node is in a planned restart, and no validator is waiting for
/// the registry to replace it.
fn are_validators_settled(view: PlanContext<'_>) -> bool {
    let observed = view.observed;
    observed.voting_count() >= observed.current_quorum()
        && (observed.owners.is_some() || !observed.seats.iter().any(is_outgoing))
        && !view.has_planned_restart()
}

/// Adds as many of the missing spares as the node limit and the disk allow.
fn replenish(view: PlanContext<'_>, limits: SpareLimits, plan: &mut Plan) {
    let PlanContext {
        desired, observed, ..
    } = view;
    let wanted = observed.rules.spare_node_count;

    // An upgrade may be the remedy for a spare's obstacle, and a new node would only hold it up.
    let needed_for_seats = candidates_needed_for_seats(desired, observed);
    let supply = if limits.is_upgrading {
        observed.candidates.len()
    } else {
        vacancies::supply(observed, needed_for_seats)
    };

    // If the seats need more candidates than there are, this plan adds those candidates, and the
    // next plan adds the spares.
    let Some(have) = supply.checked_sub(needed_for_seats) else {
        return;
    };

    // Spares in a reserved zone will return, and each validator that leaves its seat there becomes
    // a spare.
    let reserved = observed
        .zone_cordon
        .as_ref()
        .map_or(0, |zone_cordon| zone_cordon.spares_returning_with_zone);
    let have = have + reserved + cordon::seats_to_move(observed);
    if have >= wanted || !view.check_permit(AutomaticOperation::AddSpare, plan) {
        return;
    }

    let missing = wanted - have;
    let room = observed.room_for_nodes(false);
    let disk_room = limits.spares_that_fit_on_disk.unwrap_or(missing);
    if disk_room < missing {
        let missing = missing - disk_room;
        plan.wait_reasons.push(PlanWaitReason::SpareSpace {
            spares_not_added: missing,
        });
    } else if room < missing {
        plan.wait_reasons.push(PlanWaitReason::NodeLimit {
            nodes_still_needed: missing,
            live_nodes: observed.living_non_observer_count,
            max_nodes: observed.rules.max_validators,
        });
    }

    for have in (have..wanted).take(room.min(disk_room)) {
        let why = SpawnReason::Spares {
            current_spares: have,
            target_spares: wanted,
        };
        plan.actions.push(PlanAction::Spawn { why });
    }
}

/// Gives a spare the seat of a validator in a zone that is too full, while all validators vote and
/// nothing else is going on. Each such move evens out the zones, so the moves end.
fn rebalance(view: PlanContext<'_>, limits: SpareLimits, plan: &mut Plan) {
    let PlanContext {
        desired, observed, ..
    } = view;
    let votes =
        |seat: &Seat| seat.was_recently_heard_from && seat.condition == ValidatorCondition::Live;
    let is_at_rest = observed.pending_epoch_change.is_none()
        && may_rebalance(desired, observed, limits)
        && plan
            .actions
            .iter()
            .all(|action| matches!(action, PlanAction::Dismiss(_)))
        && observed.seats.iter().all(votes);
    if !is_at_rest {
        return;
    }

    if let Some((seat, newcomer)) = next_move(desired, observed, limits)
        && view.check_permit(AutomaticOperation::Rebalance, plan)
    {
        let change = SeatChange::Moved {
            node: seat.member.node_id.clone(),
            successor: newcomer.node_id.clone(),
        };
        let members = members_after_swap(observed, seat, newcomer);
        propose(observed, members, change, plan);
    }
}

/// Returns whether nothing lasting stands in the way of a move.
fn may_rebalance(
    desired: &DesiredCluster,
    observed: &ObservedCluster,
    limits: SpareLimits,
) -> bool {
    !observed.awaits_approval()
        && !limits.is_upgrading
        && observed.seats.len() == desired.validator_count
        && !observed.seats.iter().any(is_outgoing)
}

/// Returns whether a spare is about to take a seat: that of a validator which is replaced, or one
/// in a zone that is too full.
pub(crate) fn is_unsettled(
    desired: &DesiredCluster,
    observed: &ObservedCluster,
    limits: SpareLimits,
) -> bool {
    let has_spare = |seat: &Seat| {
        observed.candidates.iter().any(|spare| {
            spare.readiness_stage == CandidateStage::Ready && observed.may_take(spare, seat)
        })
    };
    outgoing_seats(observed).into_iter().any(has_spare)
        || (may_rebalance(desired, observed, limits)
            && next_move(desired, observed, limits).is_some())
}

/// Returns a seat, and the spare with which it would even out the zones.
fn next_move<'a>(
    desired: &DesiredCluster,
    observed: &'a ObservedCluster,
    limits: SpareLimits,
) -> Option<(&'a Seat, &'a Member)> {
    let occupancy = ZoneOccupancy::of(
        &observed.seats,
        observed.quorum_rule,
        desired.validator_count,
    );

    // Hand-started nodes are never removed, so they stand by regardless of `SPARE_NODES`. So do
    // nodes that a maintenance displaced.
    let others = observed.candidates.iter().filter(|candidate| {
        candidate.instance_label_and_origin.is_none() || limits.has_displaced_nodes
    });
    kept(desired, observed).chain(others).find_map(|spare| {
        let newcomer = ready_member(spare)?;
        Some((displaced_by(spare, observed, &occupancy)?, newcomer))
    })
}

/// Returns the seat that this spare should take to even out the zones. Prefers the fullest zone,
/// then a managed node, then a follower, then the newest node. An archive node gives way only to
/// another archive node.
fn displaced_by<'a>(
    spare: &Candidate,
    observed: &'a ObservedCluster,
    occupancy: &ZoneOccupancy<'_>,
) -> Option<&'a Seat> {
    let to_zone = spare.zone.as_ref()?;
    let archives = &observed.archive_nodes;
    let gives_way = |seat: &&Seat| {
        let is_relieved =
            |from_zone| occupancy.is_improved_by_move(from_zone, to_zone) || mutant!(MovedInVain);
        observed.may_take(spare, seat)
            && seat.zone.as_ref().is_some_and(is_relieved)
            && (archives.contains(&spare.label) || !archives.contains(&seat.member.node_id))
    };

    observed.seats.iter().filter(gives_way).max_by_key(|seat| {
        let neighbours = occupancy.staying_in(seat.zone.as_ref());
        (
            neighbours,
            seat.instance_label.is_some(),
            !seat.is_leader,
            seat.node_number,
        )
    })
}

#[cfg(test)]
mod tests;
