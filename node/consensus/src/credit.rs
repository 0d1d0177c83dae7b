//! A token bucket of blocks, which bounds how often leaders skip the pause between heights.
//!
//! Each block costs one token, and one is earned in the time of a pause. Every node counts the blocks of all leaders, so a
//! change of leader brings no new credit. The credit is not stored: a node starts with all of it.
//!
//! Clients that await their receipts send nothing during a pause, so it only delays them. Once pauses have shown that, each
//! further one of the kind refills the bucket. The first that gathers something ends this.

use std::time::Duration;

use crate::input::Now;

/// Size of the bucket: a long deployment script, but fewer blocks than a subscriber may lag. By default it refills in 30 s.
const CREDIT_BLOCKS: u32 = 120;

/// Futile pauses in a row from which on clients are taken to await their receipts. Random arrivals at ten a second leave a
/// quarter of the pauses futile, and so cause a refill in fewer than one of 5,000.
const FUTILE_PAUSES: u32 = 6;

/// The blocks that may still follow each other without a pause.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BlockCredit {
    /// Time in which one block is earned.
    pause: Duration,
    /// When the bucket is full again.
    full_at: Now,
    /// Futile pauses since the last other one.
    futile_pauses: u32,
}

impl BlockCredit {
    pub(crate) fn new(pause: Duration) -> Self {
        Self {
            pause,
            full_at: Now::ZERO,
            futile_pauses: 0,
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

    /// Records a pause of this `length` that ran to its end. `quiet` is the time since the last transaction for its block arrived,
    /// if there is one. A pause is futile if it was long, and none arrived in its second half.
    pub(crate) fn note_pause(&mut self, length: Duration, quiet: Option<Duration>) {
        let is_futile = length > self.pause / 2 && quiet.is_some_and(|quiet| quiet >= length / 2);
        self.futile_pauses = match is_futile {
            true => self.futile_pauses.saturating_add(1),
            false => 0,
        };
        if self.are_receipts_awaited() {
            self.full_at = Now::ZERO;
        }
    }

    /// Returns whether the load comes from clients that each await their receipt.
    pub(crate) fn are_receipts_awaited(&self) -> bool {
        self.futile_pauses >= FUTILE_PAUSES
    }

    /// Returns whether the credit covers another block.
    pub(crate) fn covers_block(&self, now: Now) -> bool {
        self.full_at.saturating_sub(now) <= self.pause * (CREDIT_BLOCKS - 1)
    }
}

#[cfg(test)]
mod tests;
