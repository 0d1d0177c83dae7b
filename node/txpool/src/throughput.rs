//! How many transactions may wait for a block, judged by how fast blocks work off a backlog.

use std::time::Duration;

use axolotl_common::limits::BURST_TRANSACTIONS;

/// The target for how long a transaction waits, and the shortest period over which the rate is
/// measured.
const WINDOW: Duration = Duration::from_secs(1);
/// The lowest limit: one burst, plus some places for senders that had no part in it.
const MIN_PLACES: usize = BURST_TRANSACTIONS + BURST_TRANSACTIONS / 8;
/// There is always room for this many blocks of transactions, however rare blocks are: the block
/// being decided, and the next.
const MIN_BLOCKS: usize = 2;

/// Measures the chain's transaction rate under a backlog. Without a backlog, the rate would show
/// only the demand, not the capacity.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ThroughputEstimator {
    window: Option<MeasurementWindow>,
    /// How many executable transactions the room for clients holds; `None` without a lasting
    /// backlog.
    pub(super) client_tx_capacity: Option<usize>,
}

/// The period over which the rate is being measured.
#[derive(Clone, Copy, Debug, Default)]
struct MeasurementWindow {
    started_at: Duration,
    block_count: usize,
    mined_transactions: usize,
    had_backlog: bool,
}

impl ThroughputEstimator {
    /// Records a block that held `mined` transactions and left `waiting` executable ones. `now` is
    /// the age of the pool.
    pub(super) fn on_block(&mut self, now: Duration, mined: usize, waiting: usize) {
        let mut has_backlog = mined + waiting >= BURST_TRANSACTIONS;
        if waiting > 0
            && let Some(window) = self.window.as_mut()
        {
            window.block_count += 1;
            window.mined_transactions += mined;
            window.had_backlog |= has_backlog;
            let elapsed = now.saturating_sub(window.started_at);
            if elapsed < WINDOW {
                return;
            }

            // The window is complete. Allow as many transactions as blocks take within `WINDOW`.
            let by_rate =
                (window.mined_transactions as f64 * WINDOW.div_duration_f64(elapsed)) as usize;
            let by_blocks = MIN_BLOCKS * window.mined_transactions / window.block_count;
            self.client_tx_capacity = Some(by_rate.max(by_blocks).max(MIN_PLACES));
            has_backlog = window.had_backlog;
        }

        // Start a new window while the backlog lasts. Otherwise lift the limit.
        if has_backlog && waiting > 0 {
            self.window = Some(MeasurementWindow {
                started_at: now,
                ..MeasurementWindow::default()
            });
        } else {
            *self = Self::default();
        }
    }
}

#[cfg(test)]
mod tests;
