//! What a cordon changes in the planner's input: the zone's absence is no failure, and its nodes take no seat. Both give
//! way to healing.

use crate::{
    kernel::{
        feature_requests::CordonRequest,
        nodes::Node,
        planner::observed::{
            Candidate, CandidateStage, Cordon, Observed, Seat, ValidatorCondition,
        },
        state::KernelState,
    },
    mutant,
    types::reason::Reason,
};

/// Returns the nodes whose absence is planned.
pub(crate) fn excused(state: &KernelState) -> impl Iterator<Item = &Node> {
    let nodes = state.nodes.all().values();
    nodes.filter(move |node| state.is_cordoned(&node.record.label))
}

/// Returns those of them that stand by for a seat.
pub(crate) fn excused_spares(state: &KernelState) -> impl Iterator<Item = &Node> {
    excused(state).filter(move |node| {
        let record = &node.record;
        !record.observer
            && state.may_validate(record)
            && !state.membership.has_or_gets_seat(&record.public_key)
    })
}

/// Applies the cordon, if there is one.
pub(super) fn apply(state: &KernelState, observed: &mut Observed) {
    let Some(claim) = &state.feature_requests.cordon else {
        return;
    };
    excuse_seats(state, claim, observed);
    withhold_candidates(state, claim, observed);
    let cordon = Cordon {
        zone: claim.zone.clone(),
        drains: claim.drains,
        instances: excused(state)
            .filter_map(|node| node.record.instance.clone())
            .collect(),
        spares: excused_spares(state).count(),
    };
    for place in &mut observed.places {
        if cordon.instances.contains(&place.label) {
            place.useless = None;
        }
    }
    observed.cordon = Some(cordon);
}

/// Whether switching a machine off or on explains a condition.
fn is_absence(condition: &ValidatorCondition) -> bool {
    match condition {
        ValidatorCondition::Failed { why, votes, .. } => {
            !votes && !matches!(why, Reason::Vacant | Reason::RevokedByOwner)
        }
        ValidatorCondition::Waiting { why, .. } => *why == Reason::VotesMissing,
        ValidatorCondition::Live | ValidatorCondition::Leaving { .. } => false,
    }
}

fn excuse_seats(state: &KernelState, claim: &CordonRequest, observed: &mut Observed) {
    let left = observed
        .seats
        .iter()
        .filter(|seat| !seat.condition.is_lost());
    // A recovery must fill every seat without a survivor.
    let keeps_seats = left.count() >= observed.quorum_now()
        && observed.recovering.is_none()
        && !mutant!(ReservedSeatReplaced);
    for seat in &mut observed.seats {
        let label = state.nodes.labels().get(&seat.member.public_key);
        if !label.is_some_and(|label| state.is_cordoned(label)) {
            continue;
        }
        // An evicted pod has no machine until it is scheduled again.
        seat.zone.get_or_insert_with(|| claim.zone.clone());
        if keeps_seats && is_absence(&seat.condition) {
            seat.silence = None;
            seat.condition = ValidatorCondition::Waiting {
                why: Reason::Maintenance,
                until: None,
            };
        }
    }
}

/// Leaves the zone's spares to failures only, as the last choice: a seat that may go is better than one that is gone.
fn withhold_candidates(state: &KernelState, claim: &CordonRequest, observed: &mut Observed) {
    let has_failed = |seat: &Seat| {
        seat.condition.is_lost() || matches!(seat.condition, ValidatorCondition::Failed { .. })
    };
    let heals = observed.recovering.is_some() || observed.seats.iter().any(has_failed);
    let is_inside = |one: &Candidate| match &one.zone {
        Some(zone) => *zone == claim.zone,
        None => state.is_cordoned(&one.label),
    };
    observed.candidates.retain_mut(|one| {
        if !is_inside(one) || (heals && one.stage == CandidateStage::Ready) {
            return true;
        }
        if one.stage == CandidateStage::Ready {
            one.stage = CandidateStage::Coming(Reason::Maintenance);
        }
        // The runtime had no other place for a new node. Unless that one counts, more and more are added.
        one.instance.is_some() && !state.is_cordoned(&one.label)
    });
    observed
        .candidates
        .sort_by_key(|one| (one.stage != CandidateStage::Ready, is_inside(one)));
}
