//! Estimates how long a block's trie roots take to compute, so that the builder can reserve that
//! time from its budget. A *key* is an account or storage slot that the block changes.
//!
//! The estimate is in wall time, like the timeouts of consensus. It has no margin for slower
//! validators, because the budget already has one.

#[cfg(test)]
mod tests;

use std::time::Duration;

use axolotl_ledger::MAX_ROOT_TIME_PER_KEY;

/// Lower bound of the estimate. It limits the keys of a block whose state turns out to be much
/// slower to read than that of the previous blocks.
const MIN_TIME_PER_KEY: Duration = Duration::from_micros(20);
/// Blocks with fewer keys are not sampled, because fixed costs dominate their time.
const MIN_SAMPLE_KEYS: u32 = 64;
/// A new sample gets the reciprocal of this number as its weight in the average, so that a single
/// stall does not shrink the next blocks much.
const SAMPLE_WEIGHT_DIVISOR: u32 = 4;

/// The time to reserve for each key. It is a moving average, and includes the time for the roots of
/// transactions and receipts.
#[derive(Clone, Copy, Debug)]
pub(super) struct StateRootTimePerKey(Duration);

impl Default for StateRootTimePerKey {
    fn default() -> Self {
        Self(MAX_ROOT_TIME_PER_KEY)
    }
}

impl StateRootTimePerKey {
    /// Returns the time to reserve for `key_count` keys.
    pub(super) fn time_for(self, key_count: u32) -> Duration {
        self.0.saturating_mul(key_count)
    }

    /// Updates the average with the time that the roots of a block with `key_count` keys took.
    pub(super) fn record(&mut self, key_count: u32, duration: Duration) {
        if key_count < MIN_SAMPLE_KEYS {
            return;
        }
        let sample = (duration / key_count).clamp(MIN_TIME_PER_KEY, MAX_ROOT_TIME_PER_KEY);
        self.0 = (self.0 * (SAMPLE_WEIGHT_DIVISOR - 1) + sample) / SAMPLE_WEIGHT_DIVISOR;
    }
}
