//! The timestamps that a validator proposes and accepts, in seconds. Equal clocks must agree, whatever they showed before.

use crate::mutant;

/// Largest lead of a proposed block over the local clock.
pub const CLOCK_AHEAD_MAX_S: u64 = 15;

/// Returns the timestamp of a new block, which is never older than its parent.
pub fn proposed(now: u64, parent: u64) -> u64 {
    now.max(parent)
}

/// Returns the latest timestamp that a validator votes for by itself.
pub fn latest_accepted(now: u64, parent: u64) -> u64 {
    match mutant!(FutureParentRefused) {
        true => now + CLOCK_AHEAD_MAX_S,
        false => proposed(now + CLOCK_AHEAD_MAX_S, parent),
    }
}
