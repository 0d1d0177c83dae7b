//! How many transactions may wait for a block, judged by how fast blocks work off a backlog.

use std::time::Duration;

use axolotl_common::limits::BURST_TRANSACTIONS;

/// The target for the wait, and the least time over which the rate is measured.
const WINDOW: Duration = Duration::from_secs(1);
/// Fewest places: a burst, and some for the senders that had no part in it.
const MIN_PLACES: usize = BURST_TRANSACTIONS + BURST_TRANSACTIONS / 8;
/// Blocks for which there is always room, however rare they are: the one being decided, and the next.
const MIN_BLOCKS: usize = 2;

/// The chain's rate under a backlog. Without one, the rate only shows the demand.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Throughput {
    window: Option<Window>,
    /// Places for clients; `None` without a lasting backlog.
    pub(super) places: Option<usize>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Window {
    start: Duration,
    blocks: usize,
    mined: usize,
    had_backlog: bool,
}

impl Throughput {
    /// Records a block that held `mined` transactions and left `waiting` executable ones. `now` is the age of the pool.
    pub(super) fn on_block(&mut self, now: Duration, mined: usize, waiting: usize) {
        let mut has_backlog = mined + waiting >= BURST_TRANSACTIONS;
        if let Some(window) = self.window.as_mut().filter(|_| waiting > 0) {
            window.blocks += 1;
            window.mined += mined;
            window.had_backlog |= has_backlog;
            let elapsed = now.saturating_sub(window.start);
            if elapsed < WINDOW {
                return;
            }
            let by_rate = (window.mined as f64 * WINDOW.div_duration_f64(elapsed)) as usize;
            let by_blocks = MIN_BLOCKS * window.mined / window.blocks;
            self.places = Some(by_rate.max(by_blocks).max(MIN_PLACES));
            has_backlog = window.had_backlog;
        }
        if has_backlog && waiting > 0 {
            self.window = Some(Window {
                start: now,
                ..Window::default()
            });
        } else {
            *self = Self::default();
        }
    }
}

#[cfg(test)]
mod tests;
