//! Delays the restart of a node that has crashed, and detects crash loops.

use std::{collections::VecDeque, time::Duration};

use axolotl_common::registry_api::Notice;

use crate::{
    Now,
    kernel::nodes::restarts::{BACKOFF_RESET_AFTER, CRASH_LOOP_THRESHOLD},
};

/// Back-off before the first restart of a validator after a crash.
pub const BACKOFF_FIRST: Duration = Duration::from_millis(250);
/// Limit on the back-off of a validator, which doubles with each crash.
pub const BACKOFF_MAX: Duration = Duration::from_secs(10);
/// Back-off before the first restart of a node that does not vote. The chain does not need such a
/// node yet, and an image that cannot run must not be restarted in a tight loop.
pub const LEARNER_BACKOFF_FIRST: Duration = Duration::from_secs(2);
/// Limit on the back-off of a node that does not vote, which quadruples with each crash.
pub const LEARNER_BACKOFF_MAX: Duration = Duration::from_secs(60);
/// Time within which [`CRASH_LOOP_THRESHOLD`] crashes make a crash loop.
pub const CRASH_LOOP_WINDOW: Duration = Duration::from_secs(60);

/// Times of the most recent crashes, oldest first.
pub type CrashTimes = VecDeque<Now>;

/// How urgently the chain needs a node back, which selects its back-off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestartUrgency {
    /// The node votes, or is to be in the genesis.
    Validator,
    /// The node does not vote.
    Learner,
}

impl RestartUrgency {
    /// Returns the back-off after a failure that `earlier_failures` others have preceded.
    fn delay(self, earlier_failures: u32) -> Duration {
        let exponent = earlier_failures.min(12);
        match self {
            Self::Validator => BACKOFF_FIRST
                .saturating_mul(2u32.saturating_pow(exponent))
                .min(BACKOFF_MAX),
            Self::Learner => LEARNER_BACKOFF_FIRST
                .saturating_mul(4u32.saturating_pow(exponent))
                .min(LEARNER_BACKOFF_MAX),
        }
    }
}

/// The recent crashes and refused starts of one node, and the back-off that follows from them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RestartBackoff {
    consecutive_crashes: u32,
    /// Holds at most [`CRASH_LOOP_THRESHOLD`] entries.
    recent_crash_times: CrashTimes,
    next_start_at: Option<Now>,
    healthy_since: Option<Now>,
    /// How many consecutive starts failed for a reason outside the node, and the last such reason.
    refused_starts_and_last_reason: Option<(u32, Notice)>,
}

impl RestartBackoff {
    /// Returns the number of crashes in a row. It restarts with the first crash after the node has
    /// been healthy for [`BACKOFF_RESET_AFTER`].
    pub fn consecutive_crashes(&self) -> u32 {
        self.consecutive_crashes
    }

    /// Returns the time from which a crashed node may be started.
    pub fn next_start_at(&self) -> Option<Now> {
        self.next_start_at
    }

    /// Returns when the crash loop counts as over, if the most recent crashes form one. That time
    /// may already have passed.
    pub fn crash_loop_until(&self) -> Option<Now> {
        let oldest_crash = *self.recent_crash_times.front()?;
        let newest_crash = *self.recent_crash_times.back()?;

        let is_crash_loop = self.recent_crash_times.len() >= CRASH_LOOP_THRESHOLD
            && newest_crash.saturating_sub(oldest_crash) <= CRASH_LOOP_WINDOW;
        is_crash_loop.then(|| newest_crash + CRASH_LOOP_WINDOW)
    }

    /// Records a crash, and returns the back-off before the next start.
    pub fn note_crash(&mut self, now: Now, urgency: RestartUrgency) -> Duration {
        let had_recovered = self
            .healthy_since
            .is_some_and(|since| now.saturating_sub(since) >= BACKOFF_RESET_AFTER);
        if had_recovered {
            self.consecutive_crashes = 0;
        }

        let delay = urgency.delay(self.consecutive_crashes);
        self.next_start_at = Some(now + delay);
        self.consecutive_crashes = self.consecutive_crashes.saturating_add(1);
        self.healthy_since = None;

        // The node has run, so the runtime no longer refuses to start it.
        self.refused_starts_and_last_reason = None;

        self.recent_crash_times.push_back(now);
        if self.recent_crash_times.len() > CRASH_LOOP_THRESHOLD {
            self.recent_crash_times.pop_front();
        }
        delay
    }

    /// Records a start that the runtime refused, and returns the back-off before the next one.
    /// A refusal does not count as a crash.
    pub fn note_refusal(&mut self, now: Now, urgency: RestartUrgency, fault: Notice) -> Duration {
        let earlier_refusals = self
            .refused_starts_and_last_reason
            .as_ref()
            .map_or(0, |(count, _)| *count);
        let delay = urgency.delay(earlier_refusals);

        self.refused_starts_and_last_reason = Some((earlier_refusals.saturating_add(1), fault));
        self.next_start_at = Some(now + delay);
        delay
    }

    /// Returns why the runtime refused to start the node, unless the node has run since.
    pub fn refusal(&self) -> Option<&Notice> {
        self.refused_starts_and_last_reason
            .as_ref()
            .map(|(_, fault)| fault)
    }

    /// Returns whether the runtime has refused the node so often that another should be tried.
    pub fn is_refused_repeatedly(&self) -> bool {
        self.refused_starts_and_last_reason
            .as_ref()
            .is_some_and(|(count, _)| *count as usize >= CRASH_LOOP_THRESHOLD)
    }

    /// Allows a start at once, and forgets the refused starts.
    pub fn allow_retry(&mut self) {
        self.next_start_at = None;
        self.refused_starts_and_last_reason = None;
    }

    /// Records that the node was started.
    pub fn note_start(&mut self) {
        self.next_start_at = None;
    }

    /// Records whether the node is healthy now.
    pub fn note_health(&mut self, is_healthy: bool, now: Now) {
        if is_healthy {
            self.healthy_since.get_or_insert(now);
            self.refused_starts_and_last_reason = None;
        } else {
            self.healthy_since = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_backoff_doubles_up_to_its_limit_and_resets_after_a_healthy_period() {
        let mut backoff = RestartBackoff::default();
        let mut now = Now::from_secs(1);
        let mut waits = Vec::new();
        for _ in 0..8 {
            let wait = backoff.note_crash(now, RestartUrgency::Validator);
            assert_eq!(backoff.next_start_at(), Some(now + wait));
            waits.push(wait.as_millis());
            now += wait;
            backoff.note_start();
        }
        assert_eq!(
            waits,
            [250, 500, 1_000, 2_000, 4_000, 8_000, 10_000, 10_000]
        );
        backoff.note_health(true, now);
        let soon = now + Duration::from_secs(5);
        assert_eq!(
            backoff.note_crash(soon, RestartUrgency::Validator),
            BACKOFF_MAX
        );
        backoff.note_health(true, now);
        backoff.note_health(true, now + Duration::from_secs(9));
        let late = now + BACKOFF_RESET_AFTER;
        assert_eq!(
            backoff.note_crash(late, RestartUrgency::Validator),
            BACKOFF_FIRST
        );
    }

    #[test]
    fn a_learner_that_always_crashes_is_started_at_most_five_times_in_two_minutes() {
        let (mut backoff, mut now, mut starts) = (RestartBackoff::default(), Now::ZERO, 0);
        while now < Now::from_secs(120) {
            starts += 1;
            now += backoff.note_crash(now, RestartUrgency::Learner);
        }
        assert!(starts <= 5, "{starts} starts in two minutes");
    }

    #[test]
    fn three_crashes_within_a_minute_are_a_crash_loop_until_a_minute_after_the_last() {
        let mut backoff = RestartBackoff::default();
        let s = Now::from_secs;
        for at in [10, 45, 75] {
            backoff.note_crash(s(at), RestartUrgency::Validator);
        }
        assert_eq!(backoff.crash_loop_until(), None, "65 s apart");
        backoff.note_crash(s(80), RestartUrgency::Validator);
        assert_eq!(backoff.crash_loop_until(), Some(s(140)));
    }
}
