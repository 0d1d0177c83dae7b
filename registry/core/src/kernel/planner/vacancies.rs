//! Counts the seats that have to be filled with candidates.

use axolotl_common::PublicKey;

use super::{cordon, desired::Desired, is_victim, observed::Observed};

/// Returns how many candidates are needed to reach the desired number of validators if
/// `outgoing_count` validators lose their seat, and to move seats out of a cordoned zone.
pub(crate) fn newcomers(desired: &Desired, observed: &Observed, outgoing_count: usize) -> usize {
    let current_size = observed.seats.len();

    // Outgoing seats beyond the desired number are normally not filled. But a recovery must fill
    // them, because its set is as large as the one that was lost.
    let target_size = if observed.recovering.is_some() {
        desired.validators.max(current_size)
    } else {
        desired.validators
    };

    (outgoing_count + target_size).saturating_sub(current_size) + cordon::moves(observed)
}

/// Returns how many seats have no survivor in the epoch record on which survivors are locked.
///
/// A recovery continues from that record and must fill all these seats, including those that the
/// record adds or takes from a survivor.
pub(crate) fn of_locked_record(observed: &Observed) -> usize {
    let Some(recovery) = &observed.recovering else {
        return 0;
    };

    let is_survivor = |key: &PublicKey| {
        observed
            .seats
            .iter()
            .any(|seat| !is_victim(seat) && seat.member.public_key == *key)
    };
    recovery
        .locked
        .iter()
        .filter(|key| !is_survivor(key))
        .count()
}
