//! Heavy rounds, and the limit on their share of the chain's time.
//!
//! A *heavy* transaction is too slow for an ordinary block, so it gets a block of its own. The
//! leader announces that block, and round 0 then waits longer for it: that is a *heavy round*. All
//! other transactions wait too, so a pause must follow before the next heavy round.
//!
//! A heavy round only changes timeouts, on which safety does not depend. See
//! docs/decisions/0065-heavy-blocks.md.

use std::time::Duration;

use axolotl_common::{Height, genesis::MIN_HALT_MS, sim_assert};

use crate::{input::Now, mutant};

/// Time that a heavy round adds to the propose timeout. Even after a whole empty-block interval,
/// such a round ends within the default seal veto.
pub const HEAVY_TIMEOUT: Duration = Duration::from_secs(8);
const _: () = assert!(HEAVY_TIMEOUT.as_millis() < MIN_HALT_MS as u128);
/// Longest pause between two heavy rounds.
pub const MAX_HEAVY_PAUSE: Duration = pause_after(HEAVY_TIMEOUT);
/// Heavy rounds take at most one in this many heights, and the same fraction of the time.
const HEAVY_SHARE_DIVISOR: u32 = 3;
/// Delay that other transactions can tolerate. The time by which heavy rounds exceed it is limited
/// to a tenth of the chain's time, so nine in ten transactions are delayed by less.
const TOLERABLE_DELAY: Duration = Duration::from_millis(2_500);

/// Returns the pause that must follow a heavy round of this duration. That is a round whose
/// timeouts are extended for a very slow transaction.
const fn pause_after(duration: Duration) -> Duration {
    // The period runs from the start of one heavy round to the start of the next. It must satisfy
    // two limits: the round takes at most one part in `HEAVY_SHARE_DIVISOR` of it, and the round's
    // time beyond `TOLERABLE_DELAY` at most a tenth.
    let period_for_share = duration.saturating_mul(HEAVY_SHARE_DIVISOR);
    let period_for_delay = duration.saturating_sub(TOLERABLE_DELAY).saturating_mul(10);
    let period = if period_for_share.as_nanos() > period_for_delay.as_nanos() {
        period_for_share
    } else {
        period_for_delay
    };

    period.saturating_sub(duration)
}

/// The running heavy round and the previous one, whichever validators led them.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct HeavyTransactionRounds {
    /// When the running heavy round was announced; `None` if none is running.
    running_round_announced_at: Option<Now>,
    /// Lowest height at which the next heavy round may run.
    next_allowed_height: Height,
    /// When the previous heavy round ended.
    previous_ended_at: Now,
    /// How long the previous heavy round took. After a failure it is raised, to extend the pause.
    previous_duration: Duration,
    /// How many heavy rounds in a row have decided no block.
    consecutive_failures: u32,
}

impl HeavyTransactionRounds {
    pub(crate) fn is_running(&self) -> bool {
        self.running_round_announced_at.is_some()
    }

    /// Returns the time until the pause after the previous heavy round is over.
    pub(crate) fn pause_left(&self, now: Now) -> Duration {
        let pause_ends_at = self.previous_ended_at + pause_after(self.previous_duration);
        pause_ends_at.saturating_sub(now)
    }

    /// Returns whether this node may announce a heavy round of its own.
    pub(crate) fn may_lead(&self, now: Now, height: Height) -> bool {
        height >= self.next_allowed_height && self.pause_left(now).is_zero()
    }

    /// Returns whether this node accepts a leader's announcement of a heavy round.
    ///
    /// This requires a shorter pause than [`Self::may_lead`], because each node measures the
    /// previous round by itself, and an honest leader must not be refused. A Byzantine leader can
    /// therefore take up to half of the time.
    pub(crate) fn may_follow(&self, now: Now, height: Height) -> bool {
        let has_paused_enough = height >= self.next_allowed_height
            && now >= self.previous_ended_at + self.previous_duration;
        has_paused_enough || mutant!(HeavyWithoutPause)
    }

    /// Starts a heavy round at this height.
    pub(crate) fn start(&mut self, now: Now, height: Height) {
        self.running_round_announced_at = Some(now);
        self.next_allowed_height = Height(height.0.saturating_add(HEAVY_SHARE_DIVISOR.into()));
    }

    /// Ends the running heavy round, if there is one, and resets the back-off.
    pub(crate) fn end(&mut self, now: Now) {
        if self.is_running() {
            self.previous_ended_at = now;
            self.previous_duration = self.elapsed(now);
            self.running_round_announced_at = None;
            self.consecutive_failures = 0;
        }
    }

    /// Ends a heavy round (one extended for a very slow transaction) that decided no block, and
    /// backs off.
    pub(crate) fn fail(&mut self, now: Now) {
        sim_assert!(self.is_running(), "a heavy round is running");

        let consecutive_failures = self.consecutive_failures.saturating_add(1);
        self.end(now);
        self.consecutive_failures = consecutive_failures;

        // The pause before the next heavy round grows with `previous_duration`, so raise that with
        // each failure. A failed round may be short, because the other validators can end it early.
        // Retrying soon would harm ordinary blocks: each failure shrinks their time budget.
        self.previous_duration = TOLERABLE_DELAY
            .saturating_mul(consecutive_failures)
            .clamp(self.previous_duration, HEAVY_TIMEOUT);
    }

    /// Returns whether the latest heavy round, running or ended, started at this height.
    pub(crate) fn started_at_height(&self, height: Height) -> bool {
        self.next_allowed_height.0 == height.0.saturating_add(HEAVY_SHARE_DIVISOR.into())
    }

    /// Returns how much of [`HEAVY_TIMEOUT`] the running heavy round has used; zero without one.
    pub(crate) fn elapsed(&self, now: Now) -> Duration {
        match self.running_round_announced_at {
            Some(announced_at) => now.saturating_sub(announced_at).min(HEAVY_TIMEOUT),
            None => Duration::ZERO,
        }
    }

    /// Returns how much of [`HEAVY_TIMEOUT`] the running heavy round has left; zero without one.
    pub(crate) fn time_left(&self, now: Now) -> Duration {
        if self.is_running() && !mutant!(HeavyRoundNotExtended) {
            HEAVY_TIMEOUT - self.elapsed(now)
        } else {
            Duration::ZERO
        }
    }
}
