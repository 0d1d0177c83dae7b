//! Finds the owners without whom no recovery can end.
//!
//! A seat passes only to a node of its owner. If the owners with a running node hold fewer seats
//! than a quorum, neither waiting nor an operator's decision can restore a quorum.

use axolotl_common::owners::OwnerName;

use super::RecoveryClusterView;
use crate::types::owner_refusal::MissingOwners;

/// Returns the missing owners of the epoch in force; `None` if the others can form a quorum.
pub(crate) fn missing_owners(cluster: &RecoveryClusterView<'_>) -> Option<MissingOwners> {
    let set = cluster.epochs.set_in_force()?;
    let ownership = set.ownership()?;

    let present_owners: Vec<&OwnerName> = cluster
        .nodes
        .values()
        .filter(|node| node.is_reachable())
        .filter_map(|node| {
            let seat_owner = set.seat(&node.member.public_key).map(|seat| &seat.owner);
            let endorser = cluster.endorsements.endorser(ownership, &node.member);
            seat_owner.or(endorser.map(|owner| &owner.name))
        })
        .collect();

    // If no node answers, the registry itself is more likely to be cut off, or to be a copy.
    if present_owners.is_empty() {
        return None;
    }

    let (present, missing): (Vec<_>, Vec<_>) = ownership
        .shares()
        .into_iter()
        .filter(|share| share.seat_count > 0)
        .partition(|share| present_owners.contains(&&share.name));
    let remaining_seats = present.iter().map(|share| share.seat_count).sum();

    (remaining_seats < set.quorum()).then(|| MissingOwners {
        unreachable_owners: missing.into_iter().map(|share| share.name).collect(),
        seats_of_other_owners: remaining_seats,
        seats_needed_for_quorum: set.quorum(),
    })
}
