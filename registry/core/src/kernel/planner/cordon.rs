//! Keeps a quorum of the seats outside a *cordoned* zone, which is one that is under maintenance
//! and may be switched off at any moment.

use axolotl_common::{Member, Zone};

use super::{
    has_failed, is_outgoing,
    observed::{Candidate, ObservedCluster},
};
use crate::types::plan::QuorumShortfall;

/// Returns how many more seats the zones other than `zone` would need to form a quorum.
pub(crate) fn shortfall(observed: &ObservedCluster, zone: &Zone) -> usize {
    let seats_outside = observed.seats.iter().filter(|seat| !seat.is_in(zone));
    observed
        .current_quorum()
        .saturating_sub(seats_outside.count())
}

/// Returns how many seats must leave the zone under maintenance, besides those that are outgoing
/// anyway.
pub(crate) fn seats_to_move(observed: &ObservedCluster) -> usize {
    let Some(cordon) = &observed.zone_cordon else {
        return 0;
    };
    if !cordon.should_move_seats_out || observed.recovery.is_some() {
        return 0;
    }

    // On a chain with owners, do not rely on outgoing seats to leave: their owners may take days to
    // provide a replacement.
    let leaving_anyway = if observed.owners.is_some() {
        0
    } else {
        observed
            .seats
            .iter()
            .filter(|seat| seat.is_in(&cordon.zone) && is_outgoing(seat))
            .count()
    };
    shortfall(observed, &cordon.zone).saturating_sub(leaving_anyway)
}

/// Returns a reason to defer the set `members` until the maintenance ends, if that set would depend
/// more on the cordoned zone than the current one does.
pub(crate) fn quorum_lack(
    observed: &ObservedCluster,
    members: &[Member],
) -> Option<QuorumShortfall> {
    let zone = &observed.zone_cordon.as_ref()?.zone;

    // Never defer a change that removes a failed validator: that matters more than the maintenance.
    let removes_failed_validator = observed
        .seats
        .iter()
        .any(|seat| has_failed(seat) && !members.contains(&seat.member));
    if removes_failed_validator {
        return None;
    }

    let staying_inside = observed
        .seats
        .iter()
        .filter(|seat| seat.is_in(zone) && members.contains(&seat.member))
        .count();
    let gets_seat = |candidate: &Candidate| {
        candidate
            .member
            .as_ref()
            .is_some_and(|member| members.contains(member))
    };
    let joining_inside = observed
        .candidates
        .iter()
        .filter(|candidate| candidate.zone.as_ref() == Some(zone) && gets_seat(candidate))
        .count();

    // The other zones may already fall short of a quorum. The change must not widen that gap.
    let n = members.len();
    let outside = n.saturating_sub(staying_inside + joining_inside);
    let quorum = observed.quorum_rule.quorum(n);
    let widens_shortfall = outside + shortfall(observed, zone) < quorum;
    widens_shortfall.then_some(QuorumShortfall::Maintenance {
        validators_in_other_zones: outside,
        validator_count: n,
        quorum,
    })
}
