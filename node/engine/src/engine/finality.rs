//! The time that blocks needed from proposal to commit, over the last minute.

use std::{
    collections::VecDeque,
    sync::Arc,
    time::{Duration, Instant},
};

use axolotl_common::registry_api::Finality;
use parking_lot::{Mutex, MutexGuard};

/// Time that is covered.
const WINDOW: Duration = Duration::from_secs(60);
/// Most blocks that are kept: 17 in each second, more than a chain decides over a network.
const MAX_BLOCKS: usize = 1_024;

/// Times of the newest blocks; clones share them.
#[derive(Clone, Debug, Default)]
pub struct FinalityTimes(Arc<Mutex<VecDeque<(Instant, Duration)>>>);

impl FinalityTimes {
    fn times(&self) -> MutexGuard<'_, VecDeque<(Instant, Duration)>> {
        self.0.lock()
    }

    /// Adds the time that a block needed which was committed now.
    pub(super) fn add(&self, now: Instant, took: Duration) {
        let mut times = self.times();
        if times.len() >= MAX_BLOCKS {
            times.pop_front();
        }
        times.push_back((now, took));
    }

    /// Returns median and 99th percentile; `None` when no block was committed.
    pub fn summary(&self, now: Instant) -> Option<Finality> {
        let mut recent: Vec<Duration> = {
            let mut times = self.times();
            times.retain(|(at, _)| now.saturating_duration_since(*at) < WINDOW);
            times.iter().map(|(_, took)| *took).collect()
        };
        recent.sort_unstable();
        let last = recent.len().checked_sub(1)?;
        let at = |percent: usize| {
            let took = recent[(last * percent).div_ceil(100)];
            u32::try_from(took.as_millis()).unwrap_or(u32::MAX)
        };
        Some(Finality {
            p50_ms: at(50),
            p99_ms: at(99),
        })
    }
}

#[cfg(test)]
mod tests;
