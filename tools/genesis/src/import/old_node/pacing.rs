//! How long to wait for a struggling node, and how much to ask of it.

use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBackoff, ExponentialBuilder};

const FIRST_DELAY: Duration = Duration::from_millis(100);
const MAX_DELAY: Duration = Duration::from_secs(10);
/// Longest `Retry-After` that is obeyed.
const MAX_REQUESTED_DELAY: Duration = Duration::from_mins(1);
/// The page size doubles after this many successes in a row. At the node's limit, one request
/// therefore fails for every this many that succeed.
const SUCCESSES_BEFORE_GROWTH: u32 = 16;

/// The delays between the attempts at one request.
pub(super) struct Backoff(ExponentialBackoff);

impl Backoff {
    pub(super) fn new() -> Self {
        let delays = ExponentialBuilder::new()
            .with_min_delay(FIRST_DELAY)
            .with_max_delay(MAX_DELAY)
            .without_max_times();
        Self(delays.build())
    }

    /// Returns the next delay, which is at least what the server `requested`.
    pub(super) fn delay(&mut self, requested: Option<Duration>) -> Duration {
        let requested = requested.unwrap_or_default().min(MAX_REQUESTED_DELAY);
        self.0.next().unwrap_or(MAX_DELAY).max(requested)
    }
}

/// The number of items to ask for. It halves after a failure, and recovers slowly.
#[derive(Clone, Copy)]
pub(in crate::import) struct AdaptivePageSize {
    current_items: usize,
    max_items: usize,
    consecutive_successes: u32,
}

impl AdaptivePageSize {
    pub(in crate::import) fn new(max_items: usize) -> Self {
        Self {
            current_items: max_items,
            max_items,
            consecutive_successes: 0,
        }
    }

    pub(in crate::import) fn get(self) -> usize {
        self.current_items
    }

    /// Halves the size after a request for `failed_items` items failed. Returns `false` if no
    /// smaller request is possible.
    pub(in crate::import) fn shrink_below(&mut self, failed_items: usize) -> bool {
        self.current_items = (failed_items / 2).max(1);
        self.consecutive_successes = 0;
        self.current_items < failed_items
    }

    pub(super) fn note_success(&mut self) {
        self.consecutive_successes += 1;
        if self.consecutive_successes == SUCCESSES_BEFORE_GROWTH {
            self.current_items = (self.current_items * 2).min(self.max_items);
            self.consecutive_successes = 0;
        }
    }
}
