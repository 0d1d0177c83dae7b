//! Changes of the validators on a chain with owners: a seat passes only to a spare of its owner, and waits for one otherwise. The
//! number of seats is the owners' decision, so none is added or removed here, and no node is started for one.

use super::{
    observed::{Candidate, CandidateStage, NodeOwners, Observed, Seat},
    propose, ready_member, swapped,
};
use crate::types::plan::{Action, Plan, SeatChange, Waiting};

/// Returns the candidates that a seat's owner has endorsed, those that have caught up first.
pub(super) fn spares<'a>(
    observed: &'a Observed,
    seat: &'a Seat,
) -> impl Iterator<Item = &'a Candidate> {
    let all = observed.candidates.iter();
    all.filter(move |candidate| observed.may_take(candidate, seat))
}

/// Reports the seats whose owner has no spare, and the spares that are still catching up.
pub(super) fn report(observed: &Observed, owners: &NodeOwners, victims: &[&Seat], plan: &mut Plan) {
    for (place, seat) in victims.iter().enumerate() {
        let Some(owner) = owners.by_key.get(&seat.member.public_key) else {
            continue;
        };
        let is_same = |other: &&&Seat| owners.by_key.get(&other.member.public_key) == Some(owner);
        let taken = victims[..place].iter().filter(is_same).count();
        match spares(observed, seat).nth(taken) {
            None => plan.waiting.push(Waiting::SeatWaits {
                node: seat.member.node_id.clone(),
                owner: owner.clone(),
            }),
            Some(Candidate {
                label,
                stage: CandidateStage::Coming(why),
                ..
            }) => plan.waiting.push(Waiting::Candidate {
                node: label.clone(),
                why: why.clone(),
            }),
            Some(_) => {}
        }
    }
}

/// Plans the one change that is due. A seat that waits does not hold up the others.
pub(super) fn change(observed: &Observed, owners: &NodeOwners, victims: &[&Seat], plan: &mut Plan) {
    let found = victims.iter().find_map(|seat| {
        let newcomer = spares(observed, seat).find_map(ready_member)?;
        Some((*seat, newcomer))
    });
    if let Some((seat, newcomer)) = found {
        let (node, by) = (seat.member.node_id.clone(), newcomer.node_id.clone());
        let members = swapped(observed, seat, newcomer);
        propose(observed, members, SeatChange::Replaced { node, by }, plan);
    } else if (owners.has_revocations || owners.is_unanchored)
        && observed.voting_lately() >= observed.quorum_now()
    {
        plan.actions.push(Action::Propose {
            members: observed
                .seats
                .iter()
                .map(|seat| seat.member.clone())
                .collect(),
            why: if owners.has_revocations {
                SeatChange::Revocations
            } else {
                SeatChange::Anchor
            },
        });
    }
}
