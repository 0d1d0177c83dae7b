//! Counts committed transactions, and measures how long pending ones wait for a block.
//!
//! A *wait* lasts while transactions are pending and no new block is published.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use axolotl_common::{Height, registry_api::CommitReport};
use parking_lot::{Mutex, MutexGuard};

/// Collects the data for a node's [`CommitReport`]. Clones share the data.
#[derive(Clone, Debug, Default)]
pub struct CommitMeter(Arc<Mutex<CommitCounts>>);

#[derive(Debug, Default)]
struct CommitCounts {
    /// The height of the last published head.
    head_height: Height,
    /// The number of transactions that this process has committed.
    committed_transactions: u64,
    /// When the current wait started.
    transactions_waiting_since: Option<Instant>,
    /// The longest wait since the last report.
    longest_transaction_wait: Option<Duration>,
}

impl CommitCounts {
    /// Updates the longest wait with the length of the current wait so far.
    fn update_longest_wait(&mut self, now: Instant) {
        let current_wait = self
            .transactions_waiting_since
            .map(|since| now.saturating_duration_since(since));
        self.longest_transaction_wait = self.longest_transaction_wait.max(current_wait);
    }
}

impl CommitMeter {
    fn counts(&self) -> MutexGuard<'_, CommitCounts> {
        self.0.lock()
    }

    /// Records whether the txpool holds executable transactions.
    pub(super) fn set_pending(&self, now: Instant, has_transactions: bool) {
        let mut counts = self.counts();
        counts.update_longest_wait(now);

        if has_transactions {
            counts.transactions_waiting_since.get_or_insert(now);
        } else {
            counts.transactions_waiting_since = None;
        }
    }

    /// Records a published head, and the number of transactions that it has added to the chain.
    pub(super) fn record_published_head(
        &self,
        now: Instant,
        height: Height,
        transaction_count: usize,
    ) {
        let mut counts = self.counts();

        // An epoch change reports the head again at the same height. No block was added, so the
        // pending transactions are still waiting.
        if counts.head_height == height {
            return;
        }
        counts.head_height = height;
        counts.committed_transactions += transaction_count as u64;

        // Record how long transactions waited for this block. If some are still pending, measure
        // their wait for the next block from now.
        counts.update_longest_wait(now);
        if counts.transactions_waiting_since.is_some() {
            counts.transactions_waiting_since = Some(now);
        }

        // If the block arrived before its transactions reached the txpool, no wait was measured.
        // Report zero in that case, because `None` would mean that the chain is idle.
        if transaction_count > 0 {
            counts
                .longest_transaction_wait
                .get_or_insert(Duration::ZERO);
        }
    }

    /// Returns the report for a heartbeat, and resets the longest wait for the next one.
    pub fn take_report(&self, now: Instant) -> CommitReport {
        let mut counts = self.counts();
        counts.update_longest_wait(now);

        let to_millis = |wait: Duration| u32::try_from(wait.as_millis()).unwrap_or(u32::MAX);
        CommitReport {
            committed_transactions: counts.committed_transactions,
            longest_wait_for_block_ms: counts.longest_transaction_wait.take().map(to_millis),
        }
    }
}

#[cfg(test)]
mod tests;
