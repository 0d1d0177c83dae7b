//! The durations of all timers, and the decision to sync when other nodes are ahead.
//!
//! The timeouts of Tendermint's steps grow by a fixed amount with each round, up to a cap. With
//! doubling timeouts, a chain that was halted for a while can be hours away from its next round.
//!
//! [`Ahead`] decides when messages of later heights trigger a sync. If other nodes are two or more
//! heights ahead, it does so at once. If they are one ahead, it first waits for a grace period,
//! because the remaining votes of the current height are probably about to arrive.

use std::time::Duration;

use axolotl_common::{Height, Round, genesis::Timing};

use crate::input::TimerKind;

/// Grace period before a sync, if other nodes are only one height ahead.
const AHEAD_TIMEOUT: Duration = Duration::from_millis(200);
/// Interval at which the amnesia check repeats its question.
pub(crate) const AMNESIA_INTERVAL: Duration = Duration::from_secs(1);
/// A proposer lets transactions gather for at most the propose timeout divided by this: 60 of
/// 600 ms by default. The other validators' propose timeouts are already running meanwhile.
const GATHER_DIVISOR: u32 = 10;
/// A leader whose connection has closed gets a grace period of the propose timeout divided by this:
/// 75 ms by default. It must exceed the gathering time, or a live leader could lose its round.
const SUSPECT_DIVISOR: u32 = 8;
const _: () = assert!(SUSPECT_DIVISOR < GATHER_DIVISOR);

/// Returns the duration of a timer in a round, before any extension for latency or slow execution.
pub(crate) fn timeout(timing: &Timing, kind: TimerKind, round: Round) -> Duration {
    let step_timeout = |first_round_ms: u64| {
        let growth_ms = timing.round_delta_ms.saturating_mul(u64::from(round.0));
        let uncapped_ms = first_round_ms.saturating_add(growth_ms);
        Duration::from_millis(uncapped_ms.min(timing.max_timeout_ms))
    };

    match kind {
        TimerKind::Propose => step_timeout(timing.propose_ms),
        TimerKind::Prevote => step_timeout(timing.prevote_ms),
        TimerKind::Precommit => step_timeout(timing.precommit_ms),
        TimerKind::Rebroadcast => Duration::from_millis(timing.rebroadcast_ms),
        TimerKind::NextBlock => Duration::from_millis(timing.pause_ms()),
        TimerKind::EmptyBlock => {
            // This timer starts after the pause between heights, which is part of the interval.
            Duration::from_millis(timing.empty_block_interval_ms - timing.pause_ms())
        }
        TimerKind::Gather => Duration::from_millis(timing.propose_ms) / GATHER_DIVISOR,
        TimerKind::Suspect => Duration::from_millis(timing.propose_ms) / SUSPECT_DIVISOR,
        TimerKind::Behind => AHEAD_TIMEOUT,
        TimerKind::Amnesia => AMNESIA_INTERVAL,
    }
}

/// What the driver must do about other nodes that may be ahead. The timer is [`TimerKind::Behind`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AheadAction {
    /// Do nothing: either no node is ahead, or the timer is already running.
    Wait,
    /// Set the timer to this grace period.
    Grace(Duration),
    /// Request a sync up to this height, and set the timer to this delay before the next request.
    Sync(Height, Duration),
}

/// Turns messages of later heights into rate-limited requests for a sync.
#[derive(Debug, Default)]
pub(crate) struct Ahead {
    /// The highest height at which other nodes were seen since the last request for a sync.
    seen: Option<Height>,
    /// Whether the timer runs, either for a grace period or for the delay between two requests.
    waiting: bool,
}

impl Ahead {
    /// Handles a message that shows other nodes at `peer_height`.
    pub(crate) fn note(
        &mut self,
        peer_height: Height,
        own_height: Height,
        retry_interval: Duration,
    ) -> AheadAction {
        if peer_height <= own_height {
            return AheadAction::Wait;
        }

        self.seen = self.seen.max(Some(peer_height));
        if self.waiting {
            return AheadAction::Wait;
        }

        self.waiting = true;
        let heights_behind = peer_height.0 - own_height.0;
        if heights_behind > 1 {
            self.seen = None;
            AheadAction::Sync(peer_height, retry_interval)
        } else {
            AheadAction::Grace(AHEAD_TIMEOUT)
        }
    }

    /// Handles the expiry of the timer: requests a sync if other nodes are still known to be ahead.
    pub(crate) fn elapsed(&mut self, own_height: Height, retry_interval: Duration) -> AheadAction {
        self.waiting = false;

        match self.seen.take() {
            Some(peer_height) if peer_height > own_height => {
                self.waiting = true;
                AheadAction::Sync(peer_height, retry_interval)
            }
            _ => AheadAction::Wait,
        }
    }

    /// Handles the start of a new height, at which the driver has cancelled all timers.
    pub(crate) fn begin(&mut self, own_height: Height, retry_interval: Duration) -> AheadAction {
        self.waiting = false;

        match self.seen.take() {
            Some(peer_height) => self.note(peer_height, own_height, retry_interval),
            None => AheadAction::Wait,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn step_timeouts_grow_with_the_round_up_to_a_cap() {
        let timing = Timing::default();
        let table = [
            (TimerKind::Propose, 0, 600),
            (TimerKind::Propose, 1, 800),
            (TimerKind::Propose, 12, 3_000),
            (TimerKind::Propose, u32::MAX, 3_000),
            (TimerKind::Prevote, 0, 300),
            (TimerKind::Prevote, 5, 1_300),
            (TimerKind::Precommit, 100, 3_000),
            (TimerKind::Rebroadcast, 0, 700),
            (TimerKind::Rebroadcast, 1_000, 700),
            (TimerKind::EmptyBlock, 0, 5_000),
            (TimerKind::Gather, 0, 60),
            (TimerKind::Suspect, 0, 75),
        ];
        for (kind, round, ms) in table {
            assert_eq!(
                timeout(&timing, kind, Round(round)),
                Duration::from_millis(ms),
                "{kind:?} in round {round}"
            );
        }
    }

    #[test]
    fn sync_requests_are_rate_limited_and_delayed_when_only_one_height_behind() {
        let pause = Duration::from_millis(700);
        let mut ahead = Ahead::default();
        let h = Height;
        assert_eq!(ahead.note(h(5), h(5), pause), AheadAction::Wait);
        assert_eq!(
            ahead.note(h(6), h(5), pause),
            AheadAction::Grace(AHEAD_TIMEOUT)
        );
        assert_eq!(ahead.note(h(9), h(5), pause), AheadAction::Wait);
        assert_eq!(ahead.elapsed(h(5), pause), AheadAction::Sync(h(9), pause));
        assert_eq!(ahead.note(h(8), h(5), pause), AheadAction::Wait, "pause");
        assert_eq!(ahead.begin(h(6), pause), AheadAction::Sync(h(8), pause));
        assert_eq!(ahead.elapsed(h(8), pause), AheadAction::Wait);
        assert_eq!(
            ahead.note(h(10), h(8), pause),
            AheadAction::Sync(h(10), pause)
        );
    }
}
