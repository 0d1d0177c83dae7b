//! Counts committed transactions, and measures how long pending ones wait for a block.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use axolotl_common::{Height, registry_api::CommitReport};
use parking_lot::{Mutex, MutexGuard};

/// The source of a node's [`CommitReport`]; clones share it.
#[derive(Clone, Debug, Default)]
pub struct CommitMeter(Arc<Mutex<Counts>>);

#[derive(Debug, Default)]
struct Counts {
    height: Height,
    transactions: u64,
    /// Since when transactions are pending without a new block.
    waiting_since: Option<Instant>,
    /// Longest wait since the last report.
    longest: Option<Duration>,
}

impl Counts {
    fn note_wait(&mut self, now: Instant) {
        let since = self.waiting_since;
        let wait = since.map(|since| now.saturating_duration_since(since));
        self.longest = self.longest.max(wait);
    }
}

impl CommitMeter {
    fn counts(&self) -> MutexGuard<'_, Counts> {
        self.0.lock()
    }

    /// Records whether the pool holds executable transactions.
    pub(super) fn set_pending(&self, now: Instant, is_pending: bool) {
        let mut counts = self.counts();
        counts.note_wait(now);
        counts.waiting_since = is_pending.then(|| counts.waiting_since.unwrap_or(now));
    }

    /// Records a published head, and the number of transactions that it added. A new epoch at the same height ends no wait.
    pub(super) fn published(&self, now: Instant, height: Height, transactions: usize) {
        let mut counts = self.counts();
        if std::mem::replace(&mut counts.height, height) == height {
            return;
        }
        counts.transactions += transactions as u64;
        counts.note_wait(now);
        counts.waiting_since = counts.waiting_since.and(Some(now));
        if transactions > 0 {
            // A block can arrive before its transactions reach the pool.
            counts.longest.get_or_insert(Duration::ZERO);
        }
    }

    /// Returns the report for a heartbeat, and starts the next period.
    pub fn take(&self, now: Instant) -> CommitReport {
        let mut counts = self.counts();
        counts.note_wait(now);
        let millis = |wait: Duration| u32::try_from(wait.as_millis()).unwrap_or(u32::MAX);
        CommitReport {
            transactions: counts.transactions,
            longest_wait_ms: counts.longest.take().map(millis),
        }
    }
}

#[cfg(test)]
mod tests;
