//! Pacing: how long a proposer waits for more transactions before it builds a block.
//!
//! Every block costs each validator the same messages, log records and disk syncs, however few
//! transactions it has. Two waits therefore trade a little latency for larger blocks.
//!
//! **Gathering.** A busy proposer keeps a minimum interval between the starts of its blocks. The
//! interval grows with the rate at which transactions arrive, up to a fraction of the propose
//! timeout. There is no wait on a chain that is idle, that has one client which awaits each
//! receipt, or whose heights take longer than the interval anyway. Only the proposer waits. The
//! other validators need not know, because the wait fits into their propose timeout.
//!
//! **The pause.** A chain with a batch timeout also pauses between heights. The proposer skips the
//! pause at light load, or for clients that await their receipts, while its
//! [credit](crate::credit) lasts.
//!
//! The proposer ends either wait early once a *batch* of [`BATCH_GAS`] should have arrived, judging
//! by its last two blocks. The *backlog* is the transactions that already wait when a height
//! starts. If the fee is fixed, the batch that ends the pause grows with the backlog. See
//! docs/decisions/0038-pacing-by-load.md.

use std::time::Duration;

use axolotl_common::{Round, genesis::ConsensusTiming};

use crate::{
    input::{Now, TimerKind},
    liveness::timeout,
};

/// Time between two transactions at which the interval between blocks reaches its maximum. At these
/// 4,000 transactions per second a block has more than 200, so its fixed cost is negligible.
const FULL_LOAD_ARRIVAL_INTERVAL: Duration = Duration::from_micros(250);
/// Gas of a batch: 238 transfers, beside which the fixed cost of a block is negligible. This is
/// half the gas target of the default gas limit, so a sustainable load does not raise the base fee.
pub const BATCH_GAS: u32 = 5_000_000;
/// Gas up to which a batch grows if the fee is fixed. Larger blocks would add latency and memory,
/// and save little more.
const MAX_BATCH_GAS: u32 = 3 * BATCH_GAS;
/// Size of a grown batch, as a multiple of the backlog. A backlog arrives while one height is being
/// decided, so batches grow only if deciding takes more than an eighth of the chain's time.
const BACKLOGS_PER_BATCH: u64 = 8;
/// Most transactions in a block that still counts as light load: a few clients that each await
/// their receipt. Concurrent load soon exceeds this, and the pause then keeps its blocks larger.
const MAX_LIGHT_LOAD_TRANSACTIONS: usize = 4;

/// Computes the waits before this node's next block from the blocks that it last built.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BlockPacer {
    /// The interval between blocks under full load.
    max_block_interval: Duration,
    /// When this node started to build its last block.
    last_block_started_at: Option<Now>,
    /// How long the transactions of the last block had gathered, which is the time between the
    /// starts of the last two blocks. `None` until this node has started two blocks.
    last_transaction_gather_time: Option<Duration>,
    /// How long after the start of the last block the next one may start.
    current_block_interval: Duration,
    /// Time in which [`BATCH_GAS`] arrives, at the rate of the last block and of the one before it.
    times_to_gather_batch_gas: [Duration; 2],
    /// Number of transactions in the last block.
    last_block_transaction_count: usize,
    /// Gas that the last block used.
    last_block_gas: u64,
}

impl BlockPacer {
    pub(crate) fn new(timing: &ConsensusTiming) -> Self {
        Self {
            max_block_interval: timeout(timing, TimerKind::GatherTransactions, Round(0)),
            last_block_started_at: None,
            last_transaction_gather_time: None,
            current_block_interval: Duration::ZERO,
            times_to_gather_batch_gas: [Duration::MAX; 2],
            last_block_transaction_count: 0,
            last_block_gas: 0,
        }
    }

    /// Returns how much longer transactions should gather before the next block is built.
    pub(crate) fn gather_time_left(&self, now: Now) -> Duration {
        let until_interval_ends = match self.last_block_started_at {
            Some(started_at) => (started_at + self.current_block_interval).saturating_sub(now),
            None => Duration::ZERO,
        };
        until_interval_ends.min(self.time_until_batch(now, BATCH_GAS))
    }

    /// Returns how much gas of transactions the proposer waits for before its next block (a batch).
    /// `backlog` is the number of transactions that already wait when the height starts.
    pub(crate) fn batch_gas(&self, backlog: usize, fixed_fee_gas_limit: Option<u64>) -> u32 {
        // The batch grows with the backlog only on a chain with a fixed fee. On any other chain,
        // larger blocks would raise the base fee.
        let Some(gas_limit) = fixed_fee_gas_limit else {
            return BATCH_GAS;
        };

        // If the backlog is as large as the last block, that block may have hit its limit of bytes
        // or of execution time. Waiting longer would then not make the next block any larger.
        if backlog >= self.last_block_transaction_count {
            return BATCH_GAS;
        }

        let gas_per_transaction = self.last_block_gas / self.last_block_transaction_count as u64;
        let backlog_gas = gas_per_transaction * backlog as u64;

        // Aim below the gas limit, so that a block can still exceed the target. Such a block shows
        // that the load has risen, which shortens the next pause.
        let target_gas = backlog_gas
            .saturating_mul(BACKLOGS_PER_BATCH)
            .min(gas_limit / 4 * 3);
        u32::try_from(target_gas)
            .unwrap_or(u32::MAX)
            .clamp(BATCH_GAS, MAX_BATCH_GAS)
    }

    /// Returns the pause before the next height. It ends when `batch_gas` should have arrived, and
    /// after `batch_timeout` at the latest.
    pub(crate) fn pause(&self, now: Now, batch_gas: u32, batch_timeout: Duration) -> Duration {
        // Under load, count the timeout from the start of the last block, because transactions have
        // already gathered while that block was being decided.
        let timeout_starts_at = match self.last_block_started_at {
            Some(started_at) if !self.is_load_light() => started_at,
            _ => now,
        };

        let until_timeout = (timeout_starts_at + batch_timeout).saturating_sub(now);
        until_timeout.min(self.time_until_batch(now, batch_gas))
    }

    /// Returns the time until transactions with `batch_gas` should have arrived for the next block.
    fn time_until_batch(&self, now: Now, batch_gas: u32) -> Duration {
        // Use the higher arrival rate of the last two blocks, which is the shorter time. A single
        // block may be empty only because the base fee was too high for the waiting transactions,
        // which says nothing about the load.
        let [by_last_block, by_previous_block] = self.times_to_gather_batch_gas;
        let standard_batch_time = by_last_block.min(by_previous_block);
        let batch_time = standard_batch_time.saturating_mul(batch_gas) / BATCH_GAS;

        let since_last_block = now.saturating_sub(self.last_block_started_at.unwrap_or(now));
        batch_time.saturating_sub(since_last_block)
    }

    /// Returns whether the last block was so small that a pause would gather few transactions.
    ///
    /// The txpool cannot tell this, because it is not empty even at light load: a client that gets
    /// its receipt from a faster node sends again before the proposer has stored the block.
    pub(crate) fn is_load_light(&self) -> bool {
        self.last_block_transaction_count <= MAX_LIGHT_LOAD_TRANSACTIONS
    }

    /// Returns whether `time` is after the start of the last block, or no block was started yet.
    pub(crate) fn is_after_last_block_start(&self, time: Now) -> bool {
        self.last_block_started_at
            .is_none_or(|started_at| started_at < time)
    }

    /// Records that this node starts to build a block.
    pub(crate) fn note_build_started(&mut self, now: Now) {
        self.last_transaction_gather_time = self
            .last_block_started_at
            .map(|started_at| now.saturating_sub(started_at));
        self.last_block_started_at = Some(now);
        self.current_block_interval = Duration::ZERO;
    }

    /// Records the size of the block that was just built, and estimates the load from it.
    pub(crate) fn note_block_built(&mut self, transaction_count: usize, gas_used: u64) {
        self.last_block_transaction_count = transaction_count;
        self.last_block_gas = gas_used;

        let Some(gather_time) = self.last_transaction_gather_time else {
            return;
        };

        // Extrapolate how long transactions worth `BATCH_GAS` take to arrive at this block's rate.
        // An empty block gives an infinite time.
        let batch_time = gather_time
            .saturating_mul(BATCH_GAS)
            .checked_div(u32::try_from(gas_used).unwrap_or(u32::MAX))
            .unwrap_or(Duration::MAX);
        self.times_to_gather_batch_gas = [batch_time, self.times_to_gather_batch_gas[0]];

        // The interval before the next block is proportional to the load: the transactions of this
        // block, as a fraction of those that full load would have brought in the same time.
        let arrivals_at_full_load =
            gather_time.as_micros() / FULL_LOAD_ARRIVAL_INTERVAL.as_micros();
        let full_load_count = u32::try_from(arrivals_at_full_load)
            .unwrap_or(u32::MAX)
            .max(1);
        let capped_count = u32::try_from(transaction_count)
            .unwrap_or(u32::MAX)
            .min(full_load_count);
        let load_fraction = f64::from(capped_count) / f64::from(full_load_count);
        self.current_block_interval = self.max_block_interval.mul_f64(load_fraction);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TRANSFER_GAS: u64 = 21_000;

    /// Makes blocks for ten seconds, each of them as soon as it may be started and the one before
    /// it is decided, and returns how many.
    fn blocks(spacing: Duration, height: Duration) -> u32 {
        let mut pace = BlockPacer::new(&ConsensusTiming::default());
        let (mut now, mut included, mut blocks) = (Duration::ZERO, 0, 0);
        while now < Duration::from_secs(10) {
            // A block needs a transaction.
            now = now.max(spacing * (included + 1));
            now += pace.gather_time_left(now);
            pace.note_build_started(now);
            let arrived = u32::try_from(now.as_micros() / spacing.as_micros()).unwrap();
            let count = arrived - included;
            pace.note_block_built(count as usize, u64::from(count) * TRANSFER_GAS);
            included = arrived;
            blocks += 1;
            now += height;
        }
        blocks
    }

    #[test]
    fn blocks_per_second_fall_as_load_grows() {
        let ms = Duration::from_millis;
        // Idle: a block for each transaction, at once.
        assert_eq!(blocks(ms(100), ms(6)), 100);
        // Busy: 60 ms apart.
        let busy = blocks(FULL_LOAD_ARRIVAL_INTERVAL, ms(6));
        assert!((165..=175).contains(&busy), "{busy}");
        let between = blocks(2 * FULL_LOAD_ARRIVAL_INTERVAL, ms(6));
        assert!((2 * busy - 20..=2 * busy).contains(&between), "{between}");
        // Heights that take longer are not slowed down.
        assert_eq!(blocks(ms(1), ms(80)), 125);
    }

    /// Runs a chain with a batch timeout of 250 ms and heights of 20 ms, and returns the transfers
    /// in each of its last blocks.
    fn batches(per_second: u64, fixed_fee_gas_limit: Option<u64>) -> Vec<u64> {
        let ms = Duration::from_millis;
        let mut pace = BlockPacer::new(&ConsensusTiming::default());
        let (mut now, mut included, mut blocks) = (Duration::ZERO, 0, Vec::new());
        for _ in 0..50 {
            let backlog = per_second * now.as_micros() as u64 / 1_000_000 - included;
            let gas = pace.batch_gas(backlog as usize, fixed_fee_gas_limit);
            now += pace.pause(now, gas, ms(250));
            now += pace.gather_time_left(now);
            pace.note_build_started(now);
            let count = per_second * now.as_micros() as u64 / 1_000_000 - included;
            pace.note_block_built(count as usize, count * TRANSFER_GAS);
            included += count;
            blocks.push(count);
            now += ms(20);
        }
        blocks.split_off(10)
    }

    #[test]
    fn the_pause_between_heights_shrinks_as_load_grows() {
        for (per_second, expected) in [
            // The whole timeout.
            (100, 25..=25),
            // A batch, whatever the rate.
            (1_000, 236..=240),
            (10_000, 236..=240),
            // No pause.
            (20_000, 400..=400),
        ] {
            let blocks = batches(per_second, None);
            let is_steady = blocks.iter().all(|count| expected.contains(count));
            assert!(is_steady, "{per_second} a second: {blocks:?}");
        }
    }

    #[test]
    fn on_a_chain_with_a_fixed_fee_blocks_grow_with_the_txpool_backlog() {
        for (per_second, gas_limit, expected) in [
            // Heights take little of the time.
            (100, 20_400_000, 25..=25),
            (1_000, 20_400_000, 236..=240),
            // Eight backlogs.
            (2_000, 20_400_000, 316..=324),
            // The largest batch, or three quarters of a block.
            (10_000, 20_400_000, 710..=718),
            (10_000, 14_000_000, 496..=504),
            // No pause.
            (45_000, 20_400_000, 900..=900),
        ] {
            let blocks = batches(per_second, Some(gas_limit));
            let is_steady = blocks.iter().all(|count| expected.contains(count));
            assert!(is_steady, "{per_second} a second: {blocks:?}");
        }
    }

    #[test]
    fn under_load_the_time_to_decide_a_height_counts_towards_the_batch_timeout() {
        let ms = Duration::from_millis;
        for (transfers, height_ms, pause_ms) in [(100, 100, 150), (100, 300, 0), (1, 100, 250)] {
            let mut pace = BlockPacer::new(&ConsensusTiming::default());
            pace.note_build_started(ms(1_000));
            pace.note_block_built(transfers, transfers as u64 * TRANSFER_GAS);
            assert_eq!(
                pace.pause(ms(1_000 + height_ms), MAX_BATCH_GAS, ms(250)),
                ms(pause_ms)
            );
        }
    }

    #[test]
    fn the_proposer_does_not_wait_for_larger_blocks_if_no_transactions_queue_or_blocks_may_be_full()
    {
        let (mut pace, limit) = (
            BlockPacer::new(&ConsensusTiming::default()),
            Some(20_400_000),
        );
        assert_eq!(pace.batch_gas(0, limit), BATCH_GAS, "no block yet");
        pace.note_block_built(400, 400 * TRANSFER_GAS);
        assert_eq!(pace.batch_gas(0, limit), BATCH_GAS, "all await receipts");
        assert_eq!(pace.batch_gas(200, limit), MAX_BATCH_GAS);
        assert_eq!(pace.batch_gas(400, limit), BATCH_GAS, "blocks may be full");
    }

    #[test]
    fn one_empty_block_under_a_backlog_causes_no_pause() {
        let ms = Duration::from_millis;
        let mut pace = BlockPacer::new(&ConsensusTiming::default());
        for (now, transfers) in [(0, 900), (10, 900), (100, 0)] {
            pace.note_build_started(ms(now));
            pace.note_block_built(transfers, transfers as u64 * TRANSFER_GAS);
        }
        assert_eq!(pace.time_until_batch(ms(110), BATCH_GAS), Duration::ZERO);
        pace.note_build_started(ms(110));
        pace.note_block_built(0, 0);
        assert!(
            pace.time_until_batch(ms(120), BATCH_GAS) > ms(250),
            "the load has ended"
        );
    }

    #[test]
    fn a_client_that_waits_for_each_receipt_is_not_slowed_down() {
        let ms = Duration::from_millis;
        let mut pace = BlockPacer::new(&ConsensusTiming::default());
        for block in 0..100 {
            let now = ms(8) * block;
            assert_eq!(pace.gather_time_left(now), Duration::ZERO, "block {block}");
            pace.note_build_started(now);
            pace.note_block_built(1, TRANSFER_GAS);
        }
    }

    #[test]
    fn a_burst_of_transactions_delays_only_one_block_by_at_most_the_maximum_interval() {
        let ms = Duration::from_millis;
        let mut pace = BlockPacer::new(&ConsensusTiming::default());
        pace.note_build_started(ms(0));
        pace.note_block_built(usize::MAX, 0);
        assert_eq!(
            pace.gather_time_left(ms(0)),
            Duration::ZERO,
            "nothing is known yet"
        );
        pace.note_build_started(ms(0));
        pace.note_block_built(usize::MAX, 0);
        assert_eq!(pace.gather_time_left(ms(0)), ms(60));
        assert_eq!(pace.gather_time_left(ms(59)), ms(1));
        assert_eq!(pace.gather_time_left(ms(5_000)), Duration::ZERO);
        pace.note_build_started(ms(5_000));
        pace.note_block_built(1, TRANSFER_GAS);
        assert!(pace.gather_time_left(ms(5_000)) < ms(1));
    }
}
