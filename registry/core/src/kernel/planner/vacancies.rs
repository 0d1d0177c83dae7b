//! Counts the seats that have to be filled with candidates, and the candidates that can fill them.

use axolotl_common::PublicKey;

use super::{
    cordon,
    desired::DesiredCluster,
    is_outgoing,
    observed::{Candidate, ObservedCluster},
};

/// Returns how many candidates are needed to reach the desired number of validators if
/// `outgoing_count` validators lose their seat, and to move seats out of a cordoned zone.
pub(crate) fn newcomers_needed(
    desired: &DesiredCluster,
    observed: &ObservedCluster,
    outgoing_count: usize,
) -> usize {
    let current_size = observed.seats.len();

    // Outgoing seats beyond the desired number are normally not filled. But a recovery must fill
    // them, because its set is as large as the one that was lost.
    let target_size = if observed.recovery.is_some() {
        desired.validator_count.max(current_size)
    } else {
        desired.validator_count
    };

    (outgoing_count + target_size).saturating_sub(current_size) + cordon::seats_to_move(observed)
}

/// Returns how many seats have no survivor in the epoch record on which survivors are locked.
///
/// A recovery continues from that record and must fill all these seats, including those that the
/// record adds or takes from a survivor.
pub(crate) fn unfilled_locked_seats(observed: &ObservedCluster) -> usize {
    let Some(recovery) = &observed.recovery else {
        return 0;
    };

    let is_survivor = |key: &PublicKey| {
        observed
            .seats
            .iter()
            .any(|seat| !is_outgoing(seat) && seat.member.public_key == *key)
    };
    recovery
        .members_of_record_in_locked_block
        .iter()
        .filter(|key| !is_survivor(key))
        .count()
}

/// Returns how many candidates can be expected to fill `vacancies` seats, or to become spares. An
/// [obstructed](Candidate::is_obstructed) one does not count, so a new node is added beside it.
///
/// That is tried once for each seat and each spare. Further [failed
/// additions](Candidate::is_failed_addition) do count, or a release that always crashes would fill
/// the machines with nodes.
pub(crate) fn supply(observed: &ObservedCluster, vacancies: usize) -> usize {
    let count =
        |counts: fn(&Candidate) -> bool| observed.candidates.iter().filter(|c| counts(c)).count();
    let unobstructed = count(|candidate| !candidate.is_obstructed());
    let failed_additions = count(Candidate::is_failed_addition);

    let retries = vacancies + observed.rules.spare_node_count;
    unobstructed + failed_additions.saturating_sub(retries)
}
