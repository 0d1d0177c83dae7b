//! The measured cost of a block's roots, which the builder reserves from its time budget.
//!
//! It is wall time, as the timeouts are. It has no margin for slower validators, because the budget has one.

#[cfg(test)]
mod tests;

use std::time::Duration;

use axolotl_ledger::MAX_ROOT_TIME_PER_KEY;

/// Least time for a key. It bounds the keys of a block whose state is much slower to read than that of the blocks before.
const MIN_TIME_PER_KEY: Duration = Duration::from_micros(20);
/// In a smaller block the fixed costs dominate.
const MIN_SAMPLE_KEYS: u32 = 64;
/// One block makes up one part in this many of the estimate, so that a single stall does not shrink the next blocks much.
const SAMPLE_PARTS: u32 = 4;

/// The time to reserve for each account or slot that a block changes: a moving average, which includes the roots of
/// transactions and receipts.
#[derive(Clone, Copy, Debug)]
pub(super) struct RootCost(Duration);

impl Default for RootCost {
    fn default() -> Self {
        Self(MAX_ROOT_TIME_PER_KEY)
    }
}

impl RootCost {
    /// Returns the time to reserve for so many keys.
    pub(super) fn of(self, keys: u32) -> Duration {
        self.0.saturating_mul(keys)
    }

    /// Records how long the roots of a block with so many keys took.
    pub(super) fn record(&mut self, keys: u32, took: Duration) {
        if keys < MIN_SAMPLE_KEYS {
            return;
        }
        let measured = (took / keys).clamp(MIN_TIME_PER_KEY, MAX_ROOT_TIME_PER_KEY);
        self.0 = (self.0 * (SAMPLE_PARTS - 1) + measured) / SAMPLE_PARTS;
    }
}
