//! Measures how long the blocks of the last minute took from proposal to commit.

use std::{
    collections::VecDeque,
    sync::Arc,
    time::{Duration, Instant},
};

use axolotl_common::registry_api::FinalityLatency;
use parking_lot::{Mutex, MutexGuard};

/// Blocks that were committed longer ago than this do not count.
const WINDOW: Duration = Duration::from_mins(1);
/// Limit on the stored samples. It allows 17 blocks per second of the window, which is more than a
/// chain decides over a network.
const MAX_BLOCKS: usize = 1_024;

/// For each recent block, when it was committed and how long it took. Clones share the samples.
#[derive(Clone, Debug, Default)]
pub struct FinalityTimes(Arc<Mutex<VecDeque<(Instant, Duration)>>>);

impl FinalityTimes {
    fn samples(&self) -> MutexGuard<'_, VecDeque<(Instant, Duration)>> {
        self.0.lock()
    }

    /// Records a block that was committed at `now`, `duration` after its proposal.
    pub(super) fn add(&self, now: Instant, duration: Duration) {
        let mut samples = self.samples();
        if samples.len() >= MAX_BLOCKS {
            samples.pop_front();
        }
        samples.push_back((now, duration));
    }

    /// Returns the median and the 99th percentile, or `None` if the last minute had no block.
    pub fn summary(&self, now: Instant) -> Option<FinalityLatency> {
        let mut durations: Vec<Duration> = {
            let mut samples = self.samples();
            samples
                .retain(|(committed_at, _)| now.saturating_duration_since(*committed_at) < WINDOW);
            samples.iter().map(|(_, duration)| *duration).collect()
        };
        durations.sort_unstable();

        let last_index = durations.len().checked_sub(1)?;
        let percentile_ms = |percent: usize| {
            let duration = durations[(last_index * percent).div_ceil(100)];
            u32::try_from(duration.as_millis()).unwrap_or(u32::MAX)
        };
        Some(FinalityLatency {
            p50_ms: percentile_ms(50),
            p99_ms: percentile_ms(99),
        })
    }
}

#[cfg(test)]
mod tests;
