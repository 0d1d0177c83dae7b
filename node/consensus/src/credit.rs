//! A token bucket of blocks, which bounds how often leaders skip the pause between heights.
//!
//! Each block costs one token, and one is earned in the time of a pause. Every node counts the blocks of all leaders, so a
//! change of leader brings no new credit. The credit is not stored: a node starts with all of it.

use std::time::Duration;

use crate::input::Now;

/// Size of the bucket: a long deployment script, but fewer blocks than a subscriber may lag. By default it refills in 30 s.
const CREDIT_BLOCKS: u32 = 120;

/// The blocks that may still follow each other without a pause.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BlockCredit {
    /// Time in which one block is earned.
    pause: Duration,
    /// When the bucket is full again.
    full_at: Now,
}

impl BlockCredit {
    pub(crate) fn new(pause: Duration) -> Self {
        Self {
            pause,
            full_at: Now::ZERO,
        }
    }

    /// Pays for final blocks. Those beyond the credit, under load or from sync, leave no debt.
    pub(crate) fn spend(&mut self, now: Now, blocks: u64) {
        let cost = self
            .pause
            .saturating_mul(u32::try_from(blocks).unwrap_or(u32::MAX));
        let spent = self.full_at.saturating_sub(now).saturating_add(cost);
        self.full_at = now + spent.min(self.pause * CREDIT_BLOCKS);
    }

    /// Returns whether the credit covers another block.
    pub(crate) fn covers_block(&self, now: Now) -> bool {
        self.full_at.saturating_sub(now) <= self.pause * (CREDIT_BLOCKS - 1)
    }
}

#[cfg(test)]
mod tests;
