//! The block credit: a token bucket that limits how often leaders skip the pause between heights.
//!
//! Each block costs one token, and one token is earned in the length of one pause. Every node
//! counts the blocks of all leaders, so a change of leader brings no new credit. The credit is not
//! stored: a node starts with a full bucket.
//!
//! The pause exists to gather transactions. A client that awaits its receipt before it sends again
//! adds nothing during a pause, and is only delayed by it. Such a pause is called *futile*. After
//! [`FUTILE_PAUSES_BEFORE_REFILL`] of them in a row, each futile pause refills the bucket, until a
//! pause gathers transactions again.

use std::time::Duration;

use crate::input::Now;

/// Size of the bucket: enough for a long deployment script, but fewer blocks than a JSON-RPC
/// subscriber may lag behind. With the default pause, an empty bucket refills in 30 s.
const MAX_CREDIT_BLOCKS: u32 = 120;

/// Number of futile pauses in a row after which clients are assumed to await their receipts.
///
/// With ten random arrivals per second, about a quarter of the pauses are futile by chance. Such a
/// load then causes a refill in fewer than one of 5,000 pauses.
const FUTILE_PAUSES_BEFORE_REFILL: u32 = 6;

/// Counts how many more blocks may follow each other without a pause.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BlockPauseSkipAllowance {
    /// Length of a full pause, which is also the time in which one token is earned.
    full_pause_length: Duration,
    /// When the bucket will be full again. The time until then stands for the missing tokens.
    token_bucket_full_at: Now,
    /// How many of the latest pauses in a row were futile.
    consecutive_futile_pauses: u32,
}

impl BlockPauseSkipAllowance {
    pub(crate) fn new(full_pause: Duration) -> Self {
        Self {
            full_pause_length: full_pause,
            token_bucket_full_at: Now::ZERO,
            consecutive_futile_pauses: 0,
        }
    }

    /// Takes one token for each finalised block from the token bucket that limits how often leaders
    /// skip the pause between heights.
    pub(crate) fn spend(&mut self, now: Now, block_count: u64) {
        let tokens = u32::try_from(block_count).unwrap_or(u32::MAX);
        let cost = self.full_pause_length.saturating_mul(tokens);
        let time_to_refill = self
            .token_bucket_full_at
            .saturating_sub(now)
            .saturating_add(cost);

        // Under heavy load or during sync, more blocks are finalised than the bucket has tokens.
        // Cap the time to refill, so that the bucket is then empty but never below zero.
        let time_to_refill_from_empty = self.full_pause_length * MAX_CREDIT_BLOCKS;
        self.token_bucket_full_at = now + time_to_refill.min(time_to_refill_from_empty);
    }

    /// Records a pause that ran to its end. `since_last_arrival` is the age of the newest
    /// transaction for the next block, if one has arrived.
    ///
    /// A pause is futile if load did not cut it to half or less, and its last transaction arrived
    /// in its first half.
    pub(crate) fn note_pause(&mut self, length: Duration, since_last_arrival: Option<Duration>) {
        let was_long = length > self.full_pause_length / 2;
        let was_second_half_idle = since_last_arrival.is_some_and(|age| age >= length / 2);
        self.consecutive_futile_pauses = if was_long && was_second_half_idle {
            self.consecutive_futile_pauses.saturating_add(1)
        } else {
            0
        };

        if self.are_receipts_awaited() {
            // After several futile pauses, refill the token bucket so that the next pauses can be
            // skipped. A time in the past means that the bucket is full.
            self.token_bucket_full_at = Now::ZERO;
        }
    }

    /// Returns whether the load seems to come from clients that each await their receipt.
    pub(crate) fn are_receipts_awaited(&self) -> bool {
        self.consecutive_futile_pauses >= FUTILE_PAUSES_BEFORE_REFILL
    }

    /// Returns whether the bucket holds a token for another block.
    pub(crate) fn covers_block(&self, now: Now) -> bool {
        let time_to_refill = self.token_bucket_full_at.saturating_sub(now);
        time_to_refill <= self.full_pause_length * (MAX_CREDIT_BLOCKS - 1)
    }
}

#[cfg(test)]
mod tests;
