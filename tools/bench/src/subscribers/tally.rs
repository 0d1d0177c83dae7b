//! What a subscriber should have received, and what it has. Pure.
//!
//! All subscribers begin after the same block, and a node sends the logs of a block before its head. So a subscriber with
//! the head of a block has all logs up to it, or has missed some.

use alloy_primitives::U64;
use serde::Deserialize;

/// The parts of a notification that are looked at: the bench shares the machine with the nodes.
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
    /// Place of a log among all logs of its block; heads have none.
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
pub(super) struct Tally {
    /// The block after which it subscribed.
    after: u64,
    /// Notifications.
    pub(super) frames: u64,
    /// Height of the last head.
    pub(super) head: u64,
    heads: u64,
    last_log: Option<(u64, u64)>,
    logs: u64,
    /// Logs that had arrived with the last head.
    logs_at_head: u64,
    /// Events that came again, or after a later one.
    pub(super) repeated: u64,
}

impl Tally {
    /// Returns that of a subscriber that gets everything after the block at this height.
    pub(super) fn after(height: u64) -> Self {
        Self {
            after: height,
            frames: 0,
            head: height,
            heads: 0,
            last_log: None,
            logs: 0,
            logs_at_head: 0,
            repeated: 0,
        }
    }

    /// Records a notification.
    pub(super) fn add(&mut self, event: Event) {
        self.frames += 1;
        let height = event.height();
        match event.log_index.map(|index| (height, index.to::<u64>())) {
            None if height > self.head => {
                self.head = height;
                self.heads += 1;
                self.logs_at_head = self.logs;
            }
            Some(place) if Some(place) > self.last_log => {
                self.last_log = Some(place);
                self.logs += 1;
            }
            _ => self.repeated += 1,
        }
    }

    /// Returns how many events up to the block at `end` it has missed; `logs` is the number of logs in the first blocks
    /// after the one at which it began, for each number of blocks.
    pub(super) fn missing(&self, end: u64, logs: &[u64]) -> u64 {
        let blocks = end.max(self.head) - self.after;
        let place = usize::try_from(blocks).unwrap_or(usize::MAX);
        let all_logs = logs.get(place).or(logs.last()).copied();
        let missing_logs = all_logs
            .unwrap_or_default()
            .saturating_sub(self.logs_at_head);
        blocks - self.heads + missing_logs
    }
}
