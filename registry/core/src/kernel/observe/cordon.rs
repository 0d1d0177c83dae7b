//! Applies a *cordon*, the planned absence of a zone, to the planner's input.
//!
//! The zone's nodes are *excused*: their absence does not count as a failure. Its candidates take
//! no seat. Both rules are suspended where healing requires it.

use crate::{
    kernel::{
        feature_requests::CordonRequest,
        nodes::Node,
        planner::observed::{
            Candidate, CandidateStage, ObservedCluster, Seat, ValidatorCondition, ZoneCordon,
        },
        state::KernelState,
    },
    mutant,
    types::reason::NodeStateReason,
};

/// Returns the nodes whose absence is planned.
pub(crate) fn excused_nodes(state: &KernelState) -> impl Iterator<Item = &Node> {
    state
        .nodes
        .all()
        .values()
        .filter(move |node| state.is_cordoned(&node.record.label))
}

/// Returns the excused nodes that have no seat, and could take one.
pub(crate) fn excused_spares(state: &KernelState) -> impl Iterator<Item = &Node> {
    excused_nodes(state).filter(move |node| {
        let record = &node.record;
        !record.is_observer
            && state.may_validate(record)
            && !state.membership.has_or_gets_seat(&record.public_key)
    })
}

/// Applies the cordon, the planned absence of a zone for maintenance, if one is requested.
pub(super) fn apply(state: &KernelState, observed: &mut ObservedCluster) {
    let Some(request) = &state.planner_requests_from_features.zone_cordon else {
        return;
    };

    excuse_seats(state, request, observed);
    withhold_candidates(state, request, observed);

    let cordon = ZoneCordon {
        zone: request.zone.clone(),
        should_move_seats_out: request.evacuates_validators,
        instances_allowed_down: excused_nodes(state)
            .filter_map(|node| node.record.instance_label.clone())
            .collect(),
        spares_returning_with_zone: excused_spares(state).count(),
    };

    // An instance that is down for the maintenance is expected back, so it must not be removed for
    // being down or silent.
    for instance in &mut observed.instances {
        if cordon.instances_allowed_down.contains(&instance.label) {
            instance.removal_reason = None;
        }
    }
    observed.zone_cordon = Some(cordon);
}

/// Returns whether switching a machine off or on explains a validator's condition.
fn is_explained_by_maintenance(condition: &ValidatorCondition) -> bool {
    match condition {
        ValidatorCondition::Failed { why, .. } => {
            !condition.is_voting()
                && !matches!(
                    why,
                    NodeStateReason::Vacant | NodeStateReason::RevokedByOwner
                )
        }
        ValidatorCondition::Waiting { why, .. } => *why == NodeStateReason::VotesMissing,
        ValidatorCondition::Live | ValidatorCondition::Leaving { .. } => false,
    }
}

/// Lets the absent validators of the zone under maintenance keep their seats, unless the quorum is
/// lost.
fn excuse_seats(state: &KernelState, request: &CordonRequest, observed: &mut ObservedCluster) {
    // Without a quorum, maintenance is no excuse for being absent: a recovery must give the seat of
    // every absent validator to another node.
    let remaining_validators = observed
        .seats
        .iter()
        .filter(|seat| !seat.condition.is_lost())
        .count();
    let may_excuse = remaining_validators >= observed.current_quorum()
        && observed.recovery.is_none()
        && !mutant!(ReservedSeatReplaced);

    for seat in &mut observed.seats {
        let label = state.nodes.labels().get(&seat.member.public_key);
        let is_cordoned = label.is_some_and(|label| state.is_cordoned(label));
        if !is_cordoned {
            continue;
        }

        // An evicted pod has no machine, and thus no zone, until it is scheduled again. Its seat
        // still counts for the cordoned zone.
        seat.zone.get_or_insert_with(|| request.zone.clone());

        if may_excuse && is_explained_by_maintenance(&seat.condition) {
            seat.vote_silence = None;
            seat.condition = ValidatorCondition::Waiting {
                why: NodeStateReason::Maintenance,
                reevaluate_at: None,
            };
        }
    }
}

/// Keeps the candidates in the zone under maintenance from taking a seat.
///
/// The exception is the replacement of a failed validator, for which a ready candidate in the zone
/// is the last choice. A validator that may be switched off soon is still better than one that has
/// failed.
fn withhold_candidates(
    state: &KernelState,
    request: &CordonRequest,
    observed: &mut ObservedCluster,
) {
    let needs_replacement = |seat: &Seat| {
        seat.condition.is_lost() || matches!(seat.condition, ValidatorCondition::Failed { .. })
    };
    let is_healing = observed.recovery.is_some() || observed.seats.iter().any(needs_replacement);
    let is_in_zone = |candidate: &Candidate| match &candidate.zone {
        Some(zone) => *zone == request.zone,
        None => state.is_cordoned(&candidate.label),
    };

    observed.candidates.retain_mut(|candidate| {
        if !is_in_zone(candidate) {
            return true;
        }
        if candidate.readiness_stage == CandidateStage::Ready {
            if is_healing {
                return true;
            }
            candidate.readiness_stage = CandidateStage::NotReady(NodeStateReason::Maintenance);
        }

        // A managed node that is in the zone but not covered by the maintenance was added later,
        // when the runtime had no other zone for it. It must stay a candidate, or the planner would
        // keep adding nodes.
        candidate.instance_label_and_origin.is_some() && !state.is_cordoned(&candidate.label)
    });

    // Put ready candidates first, and among equals those outside the zone. The sort is stable, so
    // it otherwise keeps the earlier order of preference.
    observed.candidates.sort_by_key(|candidate| {
        let is_not_ready = candidate.readiness_stage != CandidateStage::Ready;
        (
            is_not_ready,
            candidate.is_obstructed(),
            is_in_zone(candidate),
        )
    });
}
