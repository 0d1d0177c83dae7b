//! Keeps a quorum of the seats outside a cordoned zone.

use axolotl_common::{Member, Zone};

use super::{
    failed, is_victim,
    observed::{Observed, Seat},
};
use crate::types::plan::QuorumLack;

/// Returns how many seats the other zones lack for a quorum.
pub(crate) fn shortfall(observed: &Observed, zone: &Zone) -> usize {
    let outside = observed.seats.iter().filter(|seat| !seat.is_in(zone));
    observed.quorum_now().saturating_sub(outside.count())
}

/// Returns how many seats must leave the cordoned zone, besides those that are being replaced anyway.
pub(crate) fn moves(observed: &Observed) -> usize {
    match observed.cordon.as_ref() {
        Some(cordon) if cordon.drains && observed.recovering.is_none() => {
            let inside = observed
                .seats
                .iter()
                .filter(|seat| seat.is_in(&cordon.zone));
            // An owned seat may wait for days.
            let replaced = inside.filter(|seat| is_victim(seat) && observed.owners.is_none());
            shortfall(observed, &cordon.zone).saturating_sub(replaced.count())
        }
        _ => 0,
    }
}

/// Returns why a set must wait for the end of the maintenance: it would depend more on the cordoned zone, and heals nothing.
pub(crate) fn lack(observed: &Observed, members: &[Member]) -> Option<QuorumLack> {
    let zone = &observed.cordon.as_ref()?.zone;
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
