//! The durations of all timers, and the decision to sync when other nodes are ahead.
//!
//! The timeouts of Tendermint's steps grow by a fixed amount with each round, up to a cap. With
//! doubling timeouts, a chain that was halted for a while can be hours away from its next round.
//!
//! [`SyncTrigger`] decides when messages of later heights trigger a sync. If other nodes are two or
//! more heights ahead, it does so at once. If they are one ahead, it first waits for a grace
//! period, because the remaining votes of the current height are probably about to arrive.

use std::time::Duration;

use axolotl_common::{Height, Round, genesis::ConsensusTiming};

use crate::input::TimerKind;

/// Grace period before a sync, if other nodes are only one height ahead.
const SYNC_GRACE_PERIOD: Duration = Duration::from_millis(200);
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
pub(crate) fn timeout(timing: &ConsensusTiming, kind: TimerKind, round: Round) -> Duration {
    let step_timeout = |first_round_ms: u64| {
        let growth_ms = timing
            .timeout_increase_per_round_ms
            .saturating_mul(u64::from(round.0));
        let uncapped_ms = first_round_ms.saturating_add(growth_ms);
        Duration::from_millis(uncapped_ms.min(timing.max_timeout_ms))
    };

    match kind {
        TimerKind::Propose => step_timeout(timing.propose_timeout_ms),
        TimerKind::Prevote => step_timeout(timing.prevote_timeout_ms),
        TimerKind::Precommit => step_timeout(timing.precommit_timeout_ms),
        TimerKind::Rebroadcast => Duration::from_millis(timing.rebroadcast_interval_ms),
        TimerKind::NextBlock => Duration::from_millis(timing.max_pause_ms()),
        TimerKind::EmptyBlock => {
            // This timer starts only after the pause between heights. Subtract the pause, so that
            // the two add up to the interval between empty blocks.
            Duration::from_millis(timing.empty_block_interval_ms - timing.max_pause_ms())
        }
        TimerKind::GatherTransactions => {
            Duration::from_millis(timing.propose_timeout_ms) / GATHER_DIVISOR
        }
        TimerKind::DisconnectedLeader => {
            Duration::from_millis(timing.propose_timeout_ms) / SUSPECT_DIVISOR
        }
        TimerKind::SyncDelay => SYNC_GRACE_PERIOD,
        TimerKind::AmnesiaRetry => AMNESIA_INTERVAL,
    }
}

/// What the driver must do about other nodes that may be ahead. The timer is
/// [`TimerKind::SyncDelay`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SyncTriggerAction {
    /// Do nothing: either no node is ahead, or the timer is already running.
    Wait,
    /// Set the timer to this grace period.
    StartGracePeriod(Duration),
    /// Request a sync up to this height, and set the timer to this delay before the next request.
    RequestSync(Height, Duration),
}

/// Turns messages of later heights into rate-limited requests for a sync.
#[derive(Debug, Default)]
pub(crate) struct SyncTrigger {
    /// The highest height at which other nodes were seen since the last request for a sync.
    highest_peer_height: Option<Height>,
    /// Whether the timer runs, either for a grace period or for the delay between two requests.
    is_timer_running: bool,
}

impl SyncTrigger {
    /// Handles a message that shows other nodes at `peer_height`.
    pub(crate) fn note_peer_height(
        &mut self,
        peer_height: Height,
        own_height: Height,
        retry_interval: Duration,
    ) -> SyncTriggerAction {
        if peer_height <= own_height {
            return SyncTriggerAction::Wait;
        }

        self.highest_peer_height = self.highest_peer_height.max(Some(peer_height));
        if self.is_timer_running {
            return SyncTriggerAction::Wait;
        }

        self.is_timer_running = true;
        let heights_behind = peer_height.0 - own_height.0;
        if heights_behind > 1 {
            self.highest_peer_height = None;
            SyncTriggerAction::RequestSync(peer_height, retry_interval)
        } else {
            SyncTriggerAction::StartGracePeriod(SYNC_GRACE_PERIOD)
        }
    }

    /// Handles the expiry of the timer: requests a sync if other nodes are still known to be ahead.
    pub(crate) fn on_timer(
        &mut self,
        own_height: Height,
        retry_interval: Duration,
    ) -> SyncTriggerAction {
        self.is_timer_running = false;

        match self.highest_peer_height.take() {
            Some(peer_height) if peer_height > own_height => {
                self.is_timer_running = true;
                SyncTriggerAction::RequestSync(peer_height, retry_interval)
            }
            _ => SyncTriggerAction::Wait,
        }
    }

    /// Handles the start of a new height, at which the driver has cancelled all timers.
    pub(crate) fn on_new_height(
        &mut self,
        own_height: Height,
        retry_interval: Duration,
    ) -> SyncTriggerAction {
        self.is_timer_running = false;

        match self.highest_peer_height.take() {
            Some(peer_height) => self.note_peer_height(peer_height, own_height, retry_interval),
            None => SyncTriggerAction::Wait,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn step_timeouts_grow_with_the_round_up_to_a_cap() {
        let timing = ConsensusTiming::default();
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
            (TimerKind::GatherTransactions, 0, 60),
            (TimerKind::DisconnectedLeader, 0, 75),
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
        let mut ahead = SyncTrigger::default();
        let h = Height;
        assert_eq!(
            ahead.note_peer_height(h(5), h(5), pause),
            SyncTriggerAction::Wait
        );
        assert_eq!(
            ahead.note_peer_height(h(6), h(5), pause),
            SyncTriggerAction::StartGracePeriod(SYNC_GRACE_PERIOD)
        );
        assert_eq!(
            ahead.note_peer_height(h(9), h(5), pause),
            SyncTriggerAction::Wait
        );
        assert_eq!(
            ahead.on_timer(h(5), pause),
            SyncTriggerAction::RequestSync(h(9), pause)
        );
        assert_eq!(
            ahead.note_peer_height(h(8), h(5), pause),
            SyncTriggerAction::Wait,
            "pause"
        );
        assert_eq!(
            ahead.on_new_height(h(6), pause),
            SyncTriggerAction::RequestSync(h(8), pause)
        );
        assert_eq!(ahead.on_timer(h(8), pause), SyncTriggerAction::Wait);
        assert_eq!(
            ahead.note_peer_height(h(10), h(8), pause),
            SyncTriggerAction::RequestSync(h(10), pause)
        );
    }
}
