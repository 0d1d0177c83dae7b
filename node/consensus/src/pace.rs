//! Distance between the blocks of one proposer.
//!
//! Every block costs each validator the same messages, records and syncs, however few transactions it has. So a busy
//! proposer lets transactions gather: the distance between the starts of two blocks grows with the rate at which
//! transactions arrive, up to a share of the propose timeout. A chain that is idle, or has one client that waits for
//! each of its receipts, makes a block at once. A chain whose heights take longer than the distance never waits.
//!
//! Only the proposer waits, and no other validator needs to know: its timeouts run meanwhile.
//!
//! A chain with a batch timeout also pauses between heights. The proposer ends both waits once a batch of transactions should
//! have arrived, judging by its last blocks, and skips the pause at light load, or for clients that await their receipts,
//! while its [credit](crate::credit) lasts.
//! Where the fee is fixed, the batch that ends the pause grows with the backlog. See docs/decisions/0038-pacing-by-load.md.

use std::time::Duration;

use axolotl_common::{Round, genesis::Timing};

use crate::{
    input::{Now, TimerKind},
    liveness::timeout,
};

/// Pause between two transactions at which the distance is the longest. Beyond four thousand a second each block has
/// more than two hundred transactions, so that its own cost no longer counts.
const BUSY_SPACING: Duration = Duration::from_micros(250);
/// Gas of a batch, beside which the cost of its block no longer counts: 238 transfers. It is half the gas target of the
/// default limit, so that a load that the chain sustains does not raise the base fee.
pub const BATCH_GAS: u32 = 5_000_000;
/// Gas up to which a batch grows where the fee is fixed. Larger blocks add latency and memory, and save little more.
const MAX_BATCH_GAS: u32 = 3 * BATCH_GAS;
/// Size of a grown batch, in backlogs. A backlog arrives while one height is decided, so batches grow only where heights take
/// more than one part in this many of the time.
const BACKLOGS_PER_BATCH: u64 = 8;
/// Most transactions of a block at light load: a few clients that each wait for their receipt. Concurrent load soon exceeds
/// it, and the pause that follows keeps its blocks above it.
const LIGHT_TRANSACTIONS: usize = 4;

/// The distance between the blocks that this node builds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Pace {
    longest: Duration,
    /// When the last block was started.
    last: Option<Now>,
    /// Time for which its transactions had gathered; `None` when the block before it is unknown.
    gathered: Option<Duration>,
    /// The next block is started no earlier than this after the last one.
    distance: Duration,
    /// Time in which [`BATCH_GAS`] arrives, at the rates of the last block and of the one before it.
    batch_times: [Duration; 2],
    /// Transactions of the last block.
    transactions: usize,
    /// Gas that they used.
    gas: u64,
}

impl Pace {
    pub(crate) fn new(timing: &Timing) -> Self {
        Self {
            longest: timeout(timing, TimerKind::Gather, Round(0)),
            last: None,
            gathered: None,
            distance: Duration::ZERO,
            batch_times: [Duration::MAX; 2],
            transactions: 0,
            gas: 0,
        }
    }

    /// Returns the time for which the next block must wait.
    pub(crate) fn left(&self, now: Now) -> Duration {
        let due = self.last.map(|last| last + self.distance);
        let left = due.map_or(Duration::ZERO, |due| due.saturating_sub(now));
        left.min(self.until_batch(now, BATCH_GAS))
    }

    /// Returns the gas of the next batch, when `backlog` transactions wait at the start of its height.
    pub(crate) fn batch_gas(&self, backlog: usize, fixed_fee_gas_limit: Option<u64>) -> u32 {
        // If another block like the last one is waiting, that one may have been full, of bytes or of execution time.
        let Some(limit) = fixed_fee_gas_limit.filter(|_| backlog < self.transactions) else {
            return BATCH_GAS;
        };
        let waiting = self.gas / self.transactions as u64 * backlog as u64;
        // Below the limit, so that a full block shortens the next pause.
        let gas = waiting
            .saturating_mul(BACKLOGS_PER_BATCH)
            .min(limit / 4 * 3);
        u32::try_from(gas)
            .unwrap_or(u32::MAX)
            .clamp(BATCH_GAS, MAX_BATCH_GAS)
    }

    /// Returns the pause before the next height, which ends with a batch of `gas` or after `timeout`. Under load the timeout
    /// runs from the start of the last block: transactions have gathered while that was decided.
    pub(crate) fn pause(&self, now: Now, gas: u32, timeout: Duration) -> Duration {
        let since = self.last.filter(|_| !self.is_light()).unwrap_or(now);
        (since + timeout)
            .saturating_sub(now)
            .min(self.until_batch(now, gas))
    }

    /// Returns the time until so much gas should have arrived for the next block. The faster of two blocks counts: one that is
    /// empty because the base fee has to fall says nothing about the load.
    fn until_batch(&self, now: Now, gas: u32) -> Duration {
        let [last, before] = self.batch_times;
        let elapsed = now.saturating_sub(self.last.unwrap_or(now));
        (last.min(before).saturating_mul(gas) / BATCH_GAS).saturating_sub(elapsed)
    }

    /// Returns whether the last block was so small that a pause would gather little. An empty pool is no such sign: a client
    /// that has its receipt from a faster node sends again before the proposer has stored the block.
    pub(crate) fn is_light(&self) -> bool {
        self.transactions <= LIGHT_TRANSACTIONS
    }

    /// Returns whether a time lies after the start of the last block.
    pub(crate) fn is_since_last(&self, time: Now) -> bool {
        self.last.is_none_or(|last| last < time)
    }

    /// Records the start of a block.
    pub(crate) fn started(&mut self, now: Now) {
        self.gathered = self.last.map(|last| now.saturating_sub(last));
        self.last = Some(now);
        self.distance = Duration::ZERO;
    }

    /// Records how many transactions the last block has, and the gas that they used.
    pub(crate) fn built(&mut self, transactions: usize, gas: u64) {
        (self.transactions, self.gas) = (transactions, gas);
        let Some(gathered) = self.gathered else {
            return;
        };
        let gas = u32::try_from(gas).unwrap_or(u32::MAX);
        let batch_time = gathered.saturating_mul(BATCH_GAS).checked_div(gas);
        self.batch_times = [batch_time.unwrap_or(Duration::MAX), self.batch_times[0]];
        let busy = gathered.as_micros() / BUSY_SPACING.as_micros();
        let busy = u32::try_from(busy).unwrap_or(u32::MAX).max(1);
        let found = u32::try_from(transactions).unwrap_or(u32::MAX).min(busy);
        self.distance = self.longest.mul_f64(f64::from(found) / f64::from(busy));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TRANSFER_GAS: u64 = 21_000;

    /// Makes blocks for ten seconds, each of them as soon as it may be started and the one before it is decided, and
    /// returns how many.
    fn blocks(spacing: Duration, height: Duration) -> u32 {
        let mut pace = Pace::new(&Timing::default());
        let (mut now, mut included, mut blocks) = (Duration::ZERO, 0, 0);
        while now < Duration::from_secs(10) {
            // A block needs a transaction.
            now = now.max(spacing * (included + 1));
            now += pace.left(now);
            pace.started(now);
            let arrived = u32::try_from(now.as_micros() / spacing.as_micros()).unwrap();
            let count = arrived - included;
            pace.built(count as usize, u64::from(count) * TRANSFER_GAS);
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
        let busy = blocks(BUSY_SPACING, ms(6));
        assert!((165..=175).contains(&busy), "{busy}");
        let between = blocks(2 * BUSY_SPACING, ms(6));
        assert!((2 * busy - 20..=2 * busy).contains(&between), "{between}");
        // Heights that take longer are not slowed down.
        assert_eq!(blocks(ms(1), ms(80)), 125);
    }

    /// Runs a chain with a batch timeout of 250 ms and heights of 20 ms, and returns the transfers in each of its last blocks.
    fn batches(per_second: u64, fixed_fee_gas_limit: Option<u64>) -> Vec<u64> {
        let ms = Duration::from_millis;
        let mut pace = Pace::new(&Timing::default());
        let (mut now, mut included, mut blocks) = (Duration::ZERO, 0, Vec::new());
        for _ in 0..50 {
            let backlog = per_second * now.as_micros() as u64 / 1_000_000 - included;
            let gas = pace.batch_gas(backlog as usize, fixed_fee_gas_limit);
            now += pace.pause(now, gas, ms(250));
            now += pace.left(now);
            pace.started(now);
            let count = per_second * now.as_micros() as u64 / 1_000_000 - included;
            pace.built(count as usize, count * TRANSFER_GAS);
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
    fn batches_grow_with_the_backlog_where_the_fee_is_fixed() {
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
    fn under_load_a_slow_height_counts_towards_the_timeout() {
        let ms = Duration::from_millis;
        for (transfers, height_ms, pause_ms) in [(100, 100, 150), (100, 300, 0), (1, 100, 250)] {
            let mut pace = Pace::new(&Timing::default());
            pace.started(ms(1_000));
            pace.built(transfers, transfers as u64 * TRANSFER_GAS);
            assert_eq!(
                pace.pause(ms(1_000 + height_ms), MAX_BATCH_GAS, ms(250)),
                ms(pause_ms)
            );
        }
    }

    #[test]
    fn a_batch_does_not_grow_where_waiting_adds_nothing() {
        let (mut pace, limit) = (Pace::new(&Timing::default()), Some(20_400_000));
        assert_eq!(pace.batch_gas(0, limit), BATCH_GAS, "no block yet");
        pace.built(400, 400 * TRANSFER_GAS);
        assert_eq!(pace.batch_gas(0, limit), BATCH_GAS, "all await receipts");
        assert_eq!(pace.batch_gas(200, limit), MAX_BATCH_GAS);
        assert_eq!(pace.batch_gas(400, limit), BATCH_GAS, "blocks may be full");
    }

    #[test]
    fn one_empty_block_under_a_backlog_causes_no_pause() {
        let ms = Duration::from_millis;
        let mut pace = Pace::new(&Timing::default());
        for (now, transfers) in [(0, 900), (10, 900), (100, 0)] {
            pace.started(ms(now));
            pace.built(transfers, transfers as u64 * TRANSFER_GAS);
        }
        assert_eq!(pace.until_batch(ms(110), BATCH_GAS), Duration::ZERO);
        pace.started(ms(110));
        pace.built(0, 0);
        assert!(
            pace.until_batch(ms(120), BATCH_GAS) > ms(250),
            "the load has ended"
        );
    }

    #[test]
    fn a_client_that_waits_for_each_receipt_is_not_slowed_down() {
        let ms = Duration::from_millis;
        let mut pace = Pace::new(&Timing::default());
        for block in 0..100 {
            let now = ms(8) * block;
            assert_eq!(pace.left(now), Duration::ZERO, "block {block}");
            pace.started(now);
            pace.built(1, TRANSFER_GAS);
        }
    }

    #[test]
    fn a_burst_delays_one_block_at_most_by_the_longest_distance() {
        let ms = Duration::from_millis;
        let mut pace = Pace::new(&Timing::default());
        pace.started(ms(0));
        pace.built(usize::MAX, 0);
        assert_eq!(pace.left(ms(0)), Duration::ZERO, "nothing is known yet");
        pace.started(ms(0));
        pace.built(usize::MAX, 0);
        assert_eq!(pace.left(ms(0)), ms(60));
        assert_eq!(pace.left(ms(59)), ms(1));
        assert_eq!(pace.left(ms(5_000)), Duration::ZERO);
        pace.started(ms(5_000));
        pace.built(1, TRANSFER_GAS);
        assert!(pace.left(ms(5_000)) < ms(1));
    }
}
