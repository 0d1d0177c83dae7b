//! Moves seats out of a reserved zone, and keeps the seats elsewhere a quorum.
//!
//! Nodes are added for that quorum only, but every ready spare takes a seat: once the quorum is lost, an idle one is of no use.

use std::cmp::Reverse;

use axolotl_common::{Member, Zone};

use super::{
    View, failed, is_victim,
    observed::{Candidate, Observed, Seat, Stage},
    permits::Operation,
    propose, ready_member, swapped, upgrades,
};
use crate::types::{
    maintenance::ReservationStage,
    plan::{Action, Plan, QuorumLack, SeatChange},
    reason::Reason,
};

/// Returns how many seats the other zones lack for a quorum.
pub(crate) fn shortfall(observed: &Observed, zone: &Zone) -> usize {
    let outside = observed.seats.iter().filter(|seat| !seat.is_in(zone));
    observed.quorum_now().saturating_sub(outside.count())
}

/// Returns how many seats must leave the reserved zone, besides those that are being replaced anyway.
pub(super) fn moves(observed: &Observed) -> usize {
    match observed.reserved() {
        Some(hold) if hold.stage == ReservationStage::Held && observed.recovering.is_none() => {
            let inside = observed.seats.iter().filter(|seat| seat.is_in(&hold.zone));
            // An owned seat may wait for days.
            let replaced = inside.filter(|seat| is_victim(seat) && observed.owners.is_none());
            shortfall(observed, &hold.zone).saturating_sub(replaced.count())
        }
        _ => 0,
    }
}

/// Whether only an archive may take this seat: without it, a managed node is removed in the end.
fn needs_archive(observed: &Observed, seat: &Seat) -> bool {
    seat.instance.is_some() && observed.spares.archives.contains(&seat.member.node_id)
}

/// Returns the seats of a zone in the order in which they leave, each with a spare elsewhere if one is left. The leader leaves
/// before followers, so that switching the zone off costs no round.
fn successors<'a>(observed: &'a Observed, zone: &Zone) -> Vec<(&'a Seat, Option<&'a Candidate>)> {
    let is_usable = |spare: &&Candidate| {
        let is_stuck = matches!(
            spare.stage,
            Stage::Coming(Reason::CrashLoop | Reason::OtherProtocol | Reason::Unheard)
        );
        !is_stuck && spare.zone.as_ref() != Some(zone)
    };
    let mut spares: Vec<&Candidate> = observed.candidates.iter().filter(is_usable).collect();
    let mut seats: Vec<&Seat> = observed
        .seats
        .iter()
        .filter(|seat| seat.is_in(zone))
        .collect();
    seats.sort_by_key(|seat| (seat.condition.votes(), !seat.leads, Reverse(seat.number)));
    let mut pairs = Vec::new();
    for seat in seats {
        let found = spares.iter().position(|spare| {
            observed.may_take(spare, seat)
                && (!needs_archive(observed, seat)
                    || observed.spares.archives.contains(&spare.label))
        });
        pairs.push((seat, found.map(|place| spares.remove(place))));
    }
    pairs
}

/// Returns how many seats could leave a zone, if the runtime can add so many nodes elsewhere.
pub(crate) fn movable(observed: &Observed, zone: &Zone, additions: usize) -> usize {
    let pairs = successors(observed, zone);
    let served = pairs.iter().filter(|(_, spare)| spare.is_some()).count();
    let open = pairs
        .iter()
        .filter(|(seat, spare)| spare.is_none() && !needs_archive(observed, seat));
    served + open.count().min(additions)
}

/// Returns the next seat that leaves the reserved zone, with the spare that is ready for it.
pub(crate) fn next_move(observed: &Observed) -> Option<(&Seat, &Member)> {
    let hold = observed.reserved().filter(|hold| {
        hold.stage == ReservationStage::Held
            && observed.recovering.is_none()
            && !observed.awaits_approval()
    })?;
    let mut pairs = successors(observed, &hold.zone).into_iter();
    pairs.find_map(|(seat, spare)| Some((seat, ready_member(spare?)?)))
}

/// Plans that move. Every other change comes first.
pub(super) fn evacuate(view: View<'_>, plan: &mut Plan) {
    let observed = view.observed;
    let proposes = |action: &Action| matches!(action, Action::Propose { .. });
    let is_busy =
        observed.pending.is_some() || upgrades::has_turn(view) || plan.actions.iter().any(proposes);
    if let Some((seat, newcomer)) = next_move(observed)
        && !is_busy
        && view.may(Operation::ChangeValidators, plan)
    {
        let (node, by) = (seat.member.node_id.clone(), newcomer.node_id.clone());
        let members = swapped(observed, seat, newcomer);
        propose(observed, members, SeatChange::Evacuated { node, by }, plan);
    }
}

/// Returns why a set must wait for the end of the maintenance: it would depend more on the reserved zone, and heals nothing.
pub(super) fn lack(observed: &Observed, members: &[Member]) -> Option<QuorumLack> {
    let zone = &observed.reserved()?.zone;
    let stays = |seat: &Seat| members.contains(&seat.member);
    if observed
        .seats
        .iter()
        .any(|seat| failed(seat) && !stays(seat))
    {
        return None;
    }
    let seated = observed
        .seats
        .iter()
        .filter(|seat| seat.is_in(zone) && stays(seat));
    let joining = observed.candidates.iter().filter(|one| {
        one.zone.as_ref() == Some(zone)
            && one
                .member
                .as_ref()
                .is_some_and(|member| members.contains(member))
    });
    let n = members.len();
    let outside = n.saturating_sub(seated.count() + joining.count());
    let quorum = observed.quorum.quorum(n);
    (outside + shortfall(observed, zone) < quorum).then_some(QuorumLack::Maintenance {
        outside,
        n,
        quorum,
    })
}
