//! Moves seats out of a reserved zone.
//!
//! Nodes are added only for a quorum in the other zones, but every ready spare takes a seat: once
//! the quorum is lost, an idle spare is of no use.

use std::cmp::Reverse;

use axolotl_common::{Member, Zone};

use crate::{
    kernel::planner::{
        PlanContext, members_after_swap,
        observed::{Candidate, CandidateStage, ObservedCluster, Seat},
        permits::AutomaticOperation,
        propose, ready_member,
    },
    types::{
        plan::{Plan, SeatChange},
        reason::NodeStateReason,
    },
};

/// Returns whether only an archive node may take this seat. That is so if a managed archive node
/// holds it, because a managed node without a seat is eventually removed.
fn needs_archive(observed: &ObservedCluster, seat: &Seat) -> bool {
    seat.instance_label.is_some() && observed.archive_nodes.contains(&seat.member.node_id)
}

/// Returns the seats of a zone in the order in which they leave, each with a spare elsewhere if one
/// is left. The leader leaves before followers, so that switching the zone off costs no round.
fn successors<'a>(
    observed: &'a ObservedCluster,
    zone: &Zone,
) -> Vec<(&'a Seat, Option<&'a Candidate>)> {
    let is_usable = |spare: &&Candidate| {
        let is_stuck = spare.is_obstructed()
            || spare.readiness_stage == CandidateStage::NotReady(NodeStateReason::HeartbeatOverdue);
        !is_stuck && spare.zone.as_ref() != Some(zone)
    };
    let mut spares: Vec<&Candidate> = observed.candidates.iter().filter(is_usable).collect();

    let mut seats: Vec<&Seat> = observed
        .seats
        .iter()
        .filter(|seat| seat.is_in(zone))
        .collect();
    seats.sort_by_key(|seat| {
        (
            seat.condition.is_voting(),
            !seat.is_leader,
            Reverse(seat.node_number),
        )
    });

    let mut pairs = Vec::new();
    for seat in seats {
        let found = spares.iter().position(|spare| {
            observed.may_take(spare, seat)
                && (!needs_archive(observed, seat) || observed.archive_nodes.contains(&spare.label))
        });
        pairs.push((seat, found.map(|index| spares.remove(index))));
    }
    pairs
}

/// Returns how many seats could leave a zone, if the runtime can add `additions` nodes elsewhere.
pub(crate) fn movable_seat_count(
    observed: &ObservedCluster,
    zone: &Zone,
    additions: usize,
) -> usize {
    let pairs = successors(observed, zone);
    let with_spare = pairs.iter().filter(|(_, spare)| spare.is_some()).count();
    let needing_new_node = pairs
        .iter()
        .filter(|(seat, spare)| spare.is_none() && !needs_archive(observed, seat));
    with_spare + needing_new_node.count().min(additions)
}

/// Returns the next seat that leaves the reserved zone, with the spare that is ready for it.
pub(crate) fn next_move(observed: &ObservedCluster) -> Option<(&Seat, &Member)> {
    let cordon = observed.zone_cordon.as_ref().filter(|cordon| {
        cordon.should_move_seats_out && observed.recovery.is_none() && !observed.awaits_approval()
    })?;
    successors(observed, &cordon.zone)
        .into_iter()
        .find_map(|(seat, spare)| Some((seat, ready_member(spare?)?)))
}

/// Plans the next move of a seat out of the reserved zone. Every other change takes precedence.
pub(crate) fn evacuate(view: PlanContext<'_>, plan: &mut Plan) {
    let observed = view.observed;

    let is_busy = observed.pending_epoch_change.is_some()
        || view.has_planned_restart()
        || plan.proposes_record();
    if let Some((seat, newcomer)) = next_move(observed)
        && !is_busy
        && view.check_permit(AutomaticOperation::ChangeValidators, plan)
    {
        let change = SeatChange::Evacuated {
            node: seat.member.node_id.clone(),
            successor: newcomer.node_id.clone(),
        };
        let members = members_after_swap(observed, seat, newcomer);
        propose(observed, members, change, plan);
    }
}
