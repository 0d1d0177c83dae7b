//! The measured cost of a block's roots, which the builder reserves from its time budget.

use std::time::Duration;

use axolotl_ledger::MAX_ROOT_TIME_PER_KEY;

/// Least time for a key. It bounds the keys of a block whose state is much slower to read than that of the blocks before.
const MIN_TIME_PER_KEY: Duration = Duration::from_micros(20);
/// Other validators may be slower, or busy.
const MARGIN: u32 = 2;
/// In a smaller block the fixed costs dominate.
const MIN_SAMPLE_KEYS: u32 = 64;
/// One block lowers the estimate by at most one part in this many.
const DECAY_PARTS: u32 = 8;

/// The time to reserve for each key. It rises at once and falls slowly.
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
        let measured = took.saturating_mul(MARGIN) / keys;
        let decayed = self.0 - self.0 / DECAY_PARTS;
        self.0 = measured
            .max(decayed)
            .clamp(MIN_TIME_PER_KEY, MAX_ROOT_TIME_PER_KEY);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_estimate_rises_at_once_and_falls_slowly_within_its_bounds() {
        let (us, ms) = (Duration::from_micros, Duration::from_millis);
        let mut cost = RootCost::default();
        cost.record(MIN_SAMPLE_KEYS - 1, Duration::ZERO);
        assert_eq!(cost.of(1), us(80), "too few keys to tell");
        cost.record(1_000, ms(1));
        assert_eq!(cost.of(1), us(70));
        for _ in 0..20 {
            cost.record(1_000, ms(1));
        }
        assert_eq!(cost.of(1), us(20));
        cost.record(1_000, ms(30));
        assert_eq!(cost.of(10), us(600));
        cost.record(1_000, ms(5_000));
        assert_eq!(cost.of(1), us(80));
    }
}
