//! Heavy rounds: a first round that waits for one slow transaction, and the share of the chain's time that such rounds get.
//!
//! Only timeouts change, on which safety does not depend. See docs/decisions/0065-heavy-blocks.md.

use std::time::Duration;

use axolotl_common::{Height, genesis::MIN_HALT_MS};

use crate::{input::Now, mutant};

/// Time that a heavy round adds to the propose timeout. With one empty-block interval before it, it stays below the default
/// seal veto.
pub const HEAVY_TIMEOUT: Duration = Duration::from_secs(8);
const _: () = assert!(HEAVY_TIMEOUT.as_millis() < MIN_HALT_MS as u128);
/// Longest pause between two heavy rounds.
pub const MAX_HEAVY_PAUSE: Duration = pause_after(HEAVY_TIMEOUT);
/// Heavy rounds take at most one part in this many of the time, and of the heights.
const PARTS: u32 = 3;
/// The time beyond this in each heavy round takes at most a tenth of the chain's: nine in ten transactions wait less.
const TOLERABLE: Duration = Duration::from_millis(2_500);

const fn pause_after(took: Duration) -> Duration {
    let by_share = took.saturating_mul(PARTS);
    let by_latency = took.saturating_sub(TOLERABLE).saturating_mul(10);
    let period = if by_share.as_nanos() > by_latency.as_nanos() {
        by_share
    } else {
        by_latency
    };
    period.saturating_sub(took)
}

/// The current heavy round and the last one, whichever validators led them.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct HeavyRounds {
    /// When the current one was announced.
    announced: Option<Now>,
    /// Lowest height of the next one.
    next_height: Height,
    ended: Now,
    took: Duration,
    /// How many have failed in a row.
    failures: u32,
}

impl HeavyRounds {
    pub(crate) fn is_running(&self) -> bool {
        self.announced.is_some()
    }

    /// Returns the time until this node may lead a heavy round.
    pub(crate) fn pause_left(&self, now: Now) -> Duration {
        (self.ended + pause_after(self.took)).saturating_sub(now)
    }

    pub(crate) fn may_lead(&self, now: Now, height: Height) -> bool {
        height >= self.next_height && self.pause_left(now).is_zero()
    }

    /// Returns whether another leader gets a heavy round. This is more lenient than [`Self::may_lead`], since each node measures
    /// by itself: a byzantine leader gets half of the time.
    pub(crate) fn may_follow(&self, now: Now, height: Height) -> bool {
        (height >= self.next_height && now >= self.ended + self.took) || mutant!(HeavyWithoutPause)
    }

    pub(crate) fn start(&mut self, now: Now, height: Height) {
        self.announced = Some(now);
        self.next_height = Height(height.0.saturating_add(PARTS.into()));
    }

    pub(crate) fn end(&mut self, now: Now) {
        if self.is_running() {
            (self.ended, self.took) = (now, self.elapsed(now));
            (self.announced, self.failures) = (None, 0);
        }
    }

    /// Ends a round that decided nothing, and backs off: validators of release 0.4 end each such round early, and every failure
    /// shrinks the next blocks.
    pub(crate) fn fail(&mut self, now: Now) {
        let failures = self.failures.saturating_add(1);
        self.end(now);
        self.failures = failures;
        self.took = TOLERABLE
            .saturating_mul(failures)
            .clamp(self.took, HEAVY_TIMEOUT);
    }

    /// Returns whether the first round of this height was or is a heavy one.
    pub(crate) fn includes(&self, height: Height) -> bool {
        self.next_height.0 == height.0.saturating_add(PARTS.into())
    }

    /// Returns how much of [`HEAVY_TIMEOUT`] the current round has used; zero without one.
    pub(crate) fn elapsed(&self, now: Now) -> Duration {
        now.saturating_sub(self.announced.unwrap_or(now))
            .min(HEAVY_TIMEOUT)
    }

    /// Returns how much of [`HEAVY_TIMEOUT`] the current round has left; zero without one.
    pub(crate) fn left(&self, now: Now) -> Duration {
        match self.is_running() && !mutant!(HeavyRoundNotExtended) {
            true => HEAVY_TIMEOUT - self.elapsed(now),
            false => Duration::ZERO,
        }
    }
}
