//! Compares what a subscriber has received with what it should have received. The module is pure.
//!
//! All subscribers start after the same block, and a node sends a block's logs before its head. So
//! when a head arrives, any log up to that block that has not arrived is missing.

use alloy_primitives::U64;
use serde::Deserialize;

/// The parts of a notification that the bench needs. The rest is skipped to leave CPU time to the
/// nodes, which share the machine.
#[derive(Debug, Deserialize)]
pub(super) struct Notification {
    pub(super) params: Params,
}

/// See [`Notification`].
#[derive(Debug, Deserialize)]
pub(super) struct Params {
    pub(super) result: Event,
}

/// A new head, or a log.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Event {
    /// Height of the block.
    #[serde(alias = "blockNumber")]
    number: U64,
    /// Position of a log among all logs of its block; heads have none.
    log_index: Option<U64>,
}

impl Event {
    /// Returns the height of its block.
    pub(super) fn height(&self) -> u64 {
        self.number.to()
    }
}

/// What one subscriber has received.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SubscriberTally {
    /// The height of the block after which the subscription starts.
    start_after_height: u64,
    /// The number of notifications received.
    pub(super) notification_count: u64,
    /// Height of the last head.
    pub(super) last_head_height: u64,
    head_count: u64,
    /// The block height and log index of the latest log.
    last_log_position: Option<(u64, u64)>,
    log_count: u64,
    /// The value of `log_count` when the last head arrived.
    log_count_at_last_head: u64,
    /// Events that came again, or after a later one.
    pub(super) repeated_or_reordered_count: u64,
}

impl SubscriberTally {
    /// Creates the tally of a subscriber that should receive everything above `height`.
    pub(super) fn after(height: u64) -> Self {
        Self {
            start_after_height: height,
            notification_count: 0,
            last_head_height: height,
            head_count: 0,
            last_log_position: None,
            log_count: 0,
            log_count_at_last_head: 0,
            repeated_or_reordered_count: 0,
        }
    }

    /// Records a notification.
    pub(super) fn add(&mut self, event: Event) {
        self.notification_count += 1;
        let height = event.height();
        match event.log_index.map(|index| (height, index.to::<u64>())) {
            None if height > self.last_head_height => {
                self.last_head_height = height;
                self.head_count += 1;
                self.log_count_at_last_head = self.log_count;
            }
            Some(position) if Some(position) > self.last_log_position => {
                self.last_log_position = Some(position);
                self.log_count += 1;
            }
            _ => self.repeated_or_reordered_count += 1,
        }
    }

    /// Returns how many heads and logs the subscriber missed up to the block at `end`.
    /// `cumulative_logs[n]` is the number of logs in the subscription's first `n` blocks.
    pub(super) fn missing(&self, end: u64, cumulative_logs: &[u64]) -> u64 {
        let blocks = end.max(self.last_head_height) - self.start_after_height;
        let index = usize::try_from(blocks).unwrap_or(usize::MAX);
        let all_logs = cumulative_logs
            .get(index)
            .or(cumulative_logs.last())
            .copied();
        let missing_logs = all_logs
            .unwrap_or_default()
            .saturating_sub(self.log_count_at_last_head);
        blocks - self.head_count + missing_logs
    }
}
