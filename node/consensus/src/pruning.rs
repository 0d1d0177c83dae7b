//! Which blocks a node may prune to meet its size budget.
//!
//! The registry permits pruning below a height, and names the full copies that hold those blocks. A permit may be late, or come
//! from a registry that knows too little, so the node checks it against its own promise and its own connections.

use std::{collections::BTreeMap, ops::RangeInclusive};

use axolotl_common::{Height, Origin, PublicKey};

use crate::mutant;

/// Fewest full copies that a permit must name.
const MIN_COPIES: usize = 2;

/// Returns the height below which a permit allows pruning now, or `None` if it allows none. `peers` has the heights that each
/// connected peer holds.
pub fn prunable_below(
    origin: Origin,
    is_full_copy: bool,
    below: Height,
    copies: &[PublicKey],
    peers: &BTreeMap<PublicKey, RangeInclusive<Height>>,
) -> Option<Height> {
    if is_full_copy && !mutant!(FullCopyPrunes) {
        return None;
    }
    if mutant!(PermitUnchecked) {
        return Some(below);
    }
    let complete = peers
        .iter()
        .filter(|(key, held)| copies.contains(key) && origin.holds_all(*held.start()));
    let heads: Vec<Height> = complete.map(|(_, held)| *held.end()).collect();
    (heads.len() >= copies.len().max(MIN_COPIES)).then(|| heads.into_iter().fold(below, Ord::min))
}

#[cfg(test)]
mod tests;
