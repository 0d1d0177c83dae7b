//! Decides which blocks a node may prune to meet its size budget.
//!
//! The registry sends a *permit* to prune below a height. The permit names the *full copies*: nodes
//! that have promised to keep every block. A permit may arrive late, or come from a registry with
//! outdated knowledge, so the node checks it against its own state and its own connections.

use std::{collections::BTreeMap, ops::RangeInclusive};

use axolotl_common::{Height, Origin, PublicKey};

use crate::mutant;

/// Fewest full copies that a permit must name.
const MIN_FULL_COPIES: usize = 2;

/// Returns the height below which the registry's permit allows pruning now, or `None` if it allows
/// none. A full copy is a node that has promised to keep every block.
///
/// `permitted_below` and `named_copies` come from the permit. `peer_blocks` has the range of blocks
/// that each connected peer holds.
pub fn prunable_below(
    origin: Origin,
    is_full_copy: bool,
    permitted_below: Height,
    named_copies: &[PublicKey],
    peer_blocks: &BTreeMap<PublicKey, RangeInclusive<Height>>,
) -> Option<Height> {
    // A full copy never prunes. It can still hold a permit from before it became a full copy.
    if is_full_copy && !mutant!(FullCopyPrunes) {
        return None;
    }
    if mutant!(PermitUnchecked) {
        return Some(permitted_below);
    }

    // Every full copy that the permit names must be connected, and must hold the chain from its
    // first block.
    let heads_of_copies: Vec<Height> = peer_blocks
        .iter()
        .filter(|(peer, blocks)| {
            named_copies.contains(peer) && origin.is_history_complete(*blocks.start())
        })
        .map(|(_, blocks)| *blocks.end())
        .collect();
    let required_copies = named_copies.len().max(MIN_FULL_COPIES);
    if heads_of_copies.len() < required_copies {
        return None;
    }

    // A copy that lags does not hold the blocks above its head yet, so those must stay here.
    Some(heads_of_copies.into_iter().fold(permitted_below, Ord::min))
}

#[cfg(test)]
mod tests;
