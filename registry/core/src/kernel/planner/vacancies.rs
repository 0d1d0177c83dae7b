//! How many nodes without a seat are needed.

use super::{cordon, desired::Desired, is_victim, observed::Observed};

/// Returns how many seats are to be given to nodes that have none. Leaving seats beyond the desired number
/// are not filled, unless a lost quorum is being recovered: then the new set is as large as the old one.
pub(crate) fn newcomers(desired: &Desired, observed: &Observed, victims: usize) -> usize {
    let n = observed.seats.len();
    let wanted = match observed.recovering {
        Some(_) => desired.validators.max(n),
        None => desired.validators,
    };
    (victims + wanted).saturating_sub(n) + cordon::moves(observed)
}

/// Returns how many seats of the record on which survivors are locked have no survivor in them. A recovery must fill them all,
/// also those that the record adds or takes from a survivor.
pub(crate) fn of_locked_record(observed: &Observed) -> usize {
    let survivors = || observed.seats.iter().filter(|seat| !is_victim(seat));
    let locked = observed
        .recovering
        .iter()
        .flat_map(|recovering| &recovering.locked);
    locked
        .filter(|key| survivors().all(|seat| seat.member.public_key != **key))
        .count()
}
