//! Changes of the validators on a chain with owners.
//!
//! A seat passes only to a *spare* of its owner, which is a candidate that the owner has endorsed.
//! If there is none, the seat waits. The owners decide the number of seats, so this module adds and
//! removes no seat, and starts no node.

use super::{
    has_failed, members_after_swap,
    observed::{Candidate, CandidateStage, NodeOwners, ObservedCluster, Seat},
    propose, ready_member,
};
use crate::{
    mutant,
    types::plan::{Plan, PlanAction, PlanWaitReason, SeatChange},
};

/// Returns the candidates that a seat's owner has endorsed, those that have caught up first.
pub(super) fn spares_for<'a>(
    observed: &'a ObservedCluster,
    seat: &'a Seat,
) -> impl Iterator<Item = &'a Candidate> {
    observed
        .candidates
        .iter()
        .filter(move |candidate| observed.may_take(candidate, seat))
}

/// Reports the outgoing seats whose owner has no spare, and the spares that are still catching up.
pub(super) fn report_waiting_seats(
    observed: &ObservedCluster,
    owners: &NodeOwners,
    outgoing: &[&Seat],
    plan: &mut Plan,
) {
    for (index, seat) in outgoing.iter().enumerate() {
        let Some(owner) = owners.owner_by_node_key.get(&seat.member.public_key) else {
            continue;
        };

        // Each earlier outgoing seat of the same owner uses up one of that owner's spares.
        let spares_taken = outgoing[..index]
            .iter()
            .filter(|earlier| {
                owners.owner_by_node_key.get(&earlier.member.public_key) == Some(owner)
            })
            .count();
        let Some(spare) = spares_for(observed, seat).nth(spares_taken) else {
            plan.wait_reasons.push(PlanWaitReason::SeatWaits {
                node: seat.member.node_id.clone(),
                owner: owner.clone(),
            });
            continue;
        };

        if let CandidateStage::NotReady(why) = &spare.readiness_stage {
            plan.wait_reasons.push(PlanWaitReason::Candidate {
                node: spare.label.clone(),
                why: why.clone(),
            });
        }
    }
}

/// Plans at most one record: a replacement, or else a record with the same members that lists the
/// owners' revocations or puts their appointment of this registry on the chain.
pub(super) fn plan_change(
    observed: &ObservedCluster,
    owners: &NodeOwners,
    outgoing: &[&Seat],
    plan: &mut Plan,
) {
    // A displaced motion gets its new record first, unless a failed validator can be replaced. An
    // owner could otherwise block its own removal by one drain or revocation after another.
    let can_heal = outgoing.iter().any(|seat| {
        has_failed(seat) && spares_for(observed, seat).any(|spare| ready_member(spare).is_some())
    });
    let has_displaced_motion =
        owners.are_motions_enabled && observed.governance_proposal_follow_up.is_some();
    if has_displaced_motion && !can_heal && !mutant!(SwapsStarveMotion) {
        return;
    }

    // Skip the seats whose owner has no ready spare, so that they do not hold up the others.
    for seat in outgoing {
        if let Some(newcomer) = spares_for(observed, seat).find_map(ready_member) {
            let why = SeatChange::Replaced {
                node: seat.member.node_id.clone(),
                successor: newcomer.node_id.clone(),
            };
            propose(
                observed,
                members_after_swap(observed, seat, newcomer),
                why,
                plan,
            );
            return;
        }
    }

    let why = if owners.has_unrecorded_revocations {
        SeatChange::Revocations
    } else if owners.is_appointment_not_yet_on_chain {
        SeatChange::Anchor
    } else {
        return;
    };

    // The members stay the same, so only the quorum of the current set has to be checked.
    if observed.recently_voting_count() >= observed.current_quorum() {
        let members = observed
            .seats
            .iter()
            .map(|seat| seat.member.clone())
            .collect();
        plan.actions.push(PlanAction::Propose { members, why });
    }
}
