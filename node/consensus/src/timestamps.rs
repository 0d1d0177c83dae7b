//! The block timestamps that a validator proposes and accepts, in seconds since the Unix epoch.
//!
//! Validators whose clocks agree now must accept each other's blocks, even if the clocks were ahead
//! earlier and left a timestamp from the future in the chain.

use crate::mutant;

/// How far the timestamp of a proposed block may be ahead of the local clock.
pub const CLOCK_AHEAD_MAX_S: u64 = 15;

/// Returns the timestamp for a new block, which is never older than its parent.
pub fn for_new_block(now_s: u64, parent_timestamp_s: u64) -> u64 {
    now_s.max(parent_timestamp_s)
}

/// Returns the latest timestamp that a validator accepts in a block that no quorum supports yet.
pub fn latest_accepted(now_s: u64, parent_timestamp_s: u64) -> u64 {
    let latest_by_clock_s = now_s + CLOCK_AHEAD_MAX_S;
    if mutant!(FutureParentRefused) {
        return latest_by_clock_s;
    }

    // Always accept the parent's timestamp. No block may be older than its parent, so a parent from
    // the future would otherwise halt the chain until the clocks reach it.
    for_new_block(latest_by_clock_s, parent_timestamp_s)
}
