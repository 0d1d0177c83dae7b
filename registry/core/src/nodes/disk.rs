//! Predicts when a node's disk is full, from the trend of the last hours.

use std::{collections::VecDeque, time::Duration};

use axolotl_common::registry_api::Resources;

use crate::Now;

/// Time between two readings that are kept.
const INTERVAL: Duration = Duration::from_secs(300);
/// Readings that are kept, of two hours: a store that is rewritten takes more space for some minutes.
const MAX_READINGS: usize = 25;
/// Time that readings must cover before they are a trend.
const LEAST_COVERED: Duration = Duration::from_secs(1_800);

/// Readings of the space that is left for the data of one node.
#[derive(Clone, Debug, Default)]
pub struct DiskTrend(VecDeque<(Now, u64)>);

impl DiskTrend {
    /// Adds a reading, bytes. One that follows the last one soon is dropped.
    pub fn add(&mut self, now: Now, left: u64) {
        let is_soon = |(at, _): &(Now, u64)| now.saturating_sub(*at) < INTERVAL;
        if self.0.back().is_some_and(is_soon) {
            return;
        }
        if self.0.len() >= MAX_READINGS {
            self.0.pop_front();
        }
        self.0.push_back((now, left));
    }

    /// Returns the time until no space is left; `None` while it does not shrink, or too little is known.
    pub fn full_in(&self) -> Option<Duration> {
        let ((from, before), (to, left)) = (self.0.front()?, self.0.back()?);
        let covered = to.saturating_sub(*from);
        let used = before.checked_sub(*left).filter(|used| *used > 0)?;
        if covered < LEAST_COVERED {
            return None;
        }
        let seconds = u128::from(covered.as_secs()) * u128::from(*left) / u128::from(used);
        Some(Duration::from_secs(
            u64::try_from(seconds).unwrap_or(u64::MAX),
        ))
    }
}

/// Returns the space that is left for a node's data, and all that there is for it: the disk's, or the limit of the settings.
pub(crate) fn space(resources: &Resources, limit: Option<u64>) -> (u64, u64) {
    let (free, total) = (resources.disk_free_bytes, resources.disk_total_bytes);
    match limit {
        Some(limit) => (
            free.min(limit.saturating_sub(resources.data_bytes)),
            total.min(limit),
        ),
        None => (free, total),
    }
}

#[cfg(test)]
mod tests;
