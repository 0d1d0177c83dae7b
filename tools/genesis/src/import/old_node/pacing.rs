//! How long to wait for a struggling node, and how much to ask of it.

use std::time::Duration;

const FIRST_DELAY: Duration = Duration::from_millis(100);
const MAX_DELAY: Duration = Duration::from_secs(10);
/// Longest `Retry-After` that is obeyed.
const MAX_REQUESTED_DELAY: Duration = Duration::from_secs(60);
/// Pages in a row after which the size doubles. At the node's limit, one more than this many fails.
const GROWTH_PAGES: u32 = 16;

/// The delays between the attempts at one request.
pub(super) struct Backoff {
    next: Duration,
}

impl Backoff {
    pub(super) fn new() -> Self {
        Self { next: FIRST_DELAY }
    }

    /// Returns the next delay, which is at least what the server `requested`.
    pub(super) fn delay(&mut self, requested: Option<Duration>) -> Duration {
        let requested = requested.unwrap_or_default().min(MAX_REQUESTED_DELAY);
        let delay = self.next.max(requested);
        self.next = (self.next * 2).min(MAX_DELAY);
        delay
    }
}

/// The number of items to ask for. It halves after a failure, and recovers slowly.
#[derive(Clone, Copy)]
pub(in crate::import) struct PageSize {
    items: usize,
    max: usize,
    successes: u32,
}

impl PageSize {
    pub(in crate::import) fn new(max: usize) -> Self {
        Self {
            items: max,
            max,
            successes: 0,
        }
    }

    pub(in crate::import) fn get(self) -> usize {
        self.items
    }

    /// Returns whether the next page is smaller than one of `items`, which failed.
    pub(in crate::import) fn shrink_below(&mut self, items: usize) -> bool {
        (self.items, self.successes) = ((items / 2).max(1), 0);
        self.items < items
    }

    pub(super) fn note_success(&mut self) {
        self.successes += 1;
        if self.successes == GROWTH_PAGES {
            (self.items, self.successes) = ((self.items * 2).min(self.max), 0);
        }
    }
}
