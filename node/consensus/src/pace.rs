//! Distance between the blocks of one proposer.
//!
//! Every block costs each validator the same messages, records and syncs, however few transactions it has. So a busy
//! proposer lets transactions gather: the distance between the starts of two blocks grows with the rate at which
//! transactions arrive, up to a share of the propose timeout. A chain that is idle, or has one client that waits for
//! each of its receipts, makes a block at once. A chain whose heights take longer than the distance never waits.
//!
//! Only the proposer waits, and no other validator needs to know: its timeouts run meanwhile.

use std::time::Duration;

use axolotl_common::{Round, genesis::Timing};

use crate::{
    input::{Now, TimerKind},
    liveness::timeout,
};

/// Pause between two transactions at which the distance is the longest. Beyond four thousand a second each block has
/// more than two hundred transactions, so that its own cost no longer counts.
const BUSY_SPACING: Duration = Duration::from_micros(250);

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
}

impl Pace {
    pub(crate) fn new(timing: &Timing) -> Self {
        Self {
            longest: timeout(timing, TimerKind::Gather, Round(0)),
            last: None,
            gathered: None,
            distance: Duration::ZERO,
        }
    }

    /// Returns the time for which the next block must wait.
    pub(crate) fn left(&self, now: Now) -> Duration {
        let due = self.last.map(|last| last + self.distance);
        due.map_or(Duration::ZERO, |due| due.saturating_sub(now))
    }

    /// Records the start of a block.
    pub(crate) fn started(&mut self, now: Now) {
        self.gathered = self.last.map(|last| now.saturating_sub(last));
        self.last = Some(now);
        self.distance = Duration::ZERO;
    }

    /// Records how many transactions the last block has.
    pub(crate) fn built(&mut self, transactions: usize) {
        let Some(gathered) = self.gathered else {
            return;
        };
        let busy = gathered.as_micros() / BUSY_SPACING.as_micros();
        let busy = u32::try_from(busy).unwrap_or(u32::MAX).max(1);
        let found = u32::try_from(transactions).unwrap_or(u32::MAX).min(busy);
        self.distance = self.longest.mul_f64(f64::from(found) / f64::from(busy));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
            pace.built(usize::try_from(arrived - included).unwrap());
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

    #[test]
    fn a_client_that_waits_for_each_receipt_is_not_slowed_down() {
        let ms = Duration::from_millis;
        let mut pace = Pace::new(&Timing::default());
        for block in 0..100 {
            let now = ms(8) * block;
            assert_eq!(pace.left(now), Duration::ZERO, "block {block}");
            pace.started(now);
            pace.built(1);
        }
    }

    #[test]
    fn a_burst_delays_one_block_at_most_by_the_longest_distance() {
        let ms = Duration::from_millis;
        let mut pace = Pace::new(&Timing::default());
        pace.started(ms(0));
        pace.built(usize::MAX);
        assert_eq!(pace.left(ms(0)), Duration::ZERO, "nothing is known yet");
        pace.started(ms(0));
        pace.built(usize::MAX);
        assert_eq!(pace.left(ms(0)), ms(60));
        assert_eq!(pace.left(ms(59)), ms(1));
        assert_eq!(pace.left(ms(5_000)), Duration::ZERO);
        pace.started(ms(5_000));
        pace.built(1);
        assert!(pace.left(ms(5_000)) < ms(1));
    }
}
