//! Restarts after crashes: back-off, and what counts as a crash loop.

use std::{collections::VecDeque, time::Duration};

use axolotl_common::registry_api::Notice;

use crate::Now;

/// Back-off before the first restart of a validator after a crash.
pub const BACKOFF_FIRST: Duration = Duration::from_millis(250);
/// Longest back-off for a validator; it doubles up to here.
pub const BACKOFF_MAX: Duration = Duration::from_secs(10);
/// Back-off before the first restart of a node that does not vote: nobody misses it yet, and an
/// image that cannot run must not be started in a storm.
pub const LEARNER_BACKOFF_FIRST: Duration = Duration::from_secs(2);
/// Longest back-off for a node that does not vote; it quadruples up to here.
pub const LEARNER_BACKOFF_MAX: Duration = Duration::from_secs(60);
/// A node that was healthy for this long begins with the first back-off again.
pub const BACKOFF_RESET_AFTER: Duration = Duration::from_secs(30);
/// Number of crashes …
pub const LOOP_CRASHES: usize = 3;
/// … within this time that make a crash loop: a replacement is started beside the node.
pub const LOOP_WINDOW: Duration = Duration::from_secs(60);

/// Times of the newest crashes.
pub type Crashes = VecDeque<Now>;

/// Urgency of a restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Urgency {
    /// The node votes, or is to be in the genesis.
    Validator,
    /// The node does not vote.
    Learner,
}

impl Urgency {
    /// Returns the back-off after this many earlier failures.
    fn delay(self, failures: u32) -> Duration {
        let (first, factor, longest) = match self {
            Self::Validator => (BACKOFF_FIRST, 2u32, BACKOFF_MAX),
            Self::Learner => (LEARNER_BACKOFF_FIRST, 4, LEARNER_BACKOFF_MAX),
        };
        first
            .saturating_mul(factor.saturating_pow(failures.min(12)))
            .min(longest)
    }
}

/// Crashes of one node in a row.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Backoff {
    crashes: u32,
    latest: Crashes,
    next: Option<Now>,
    healthy_since: Option<Now>,
    /// Starts in a row that failed for a reason outside the node, and the last such reason.
    refusals: Option<(u32, Notice)>,
}

impl Backoff {
    /// Returns the number of crashes since the node was last healthy for a while.
    pub fn crashes(&self) -> u32 {
        self.crashes
    }

    /// Returns the time from which a crashed node may be started.
    pub fn next(&self) -> Option<Now> {
        self.next
    }

    /// Returns until when the node counts as caught in a crash loop, if it is in one.
    pub fn loops_until(&self) -> Option<Now> {
        let (first, last) = (self.latest.front()?, self.latest.back()?);
        let many = self.latest.len() >= LOOP_CRASHES;
        (many && last.saturating_sub(*first) <= LOOP_WINDOW).then(|| *last + LOOP_WINDOW)
    }

    /// Records a crash; returns the back-off.
    pub fn crashed(&mut self, now: Now, urgency: Urgency) -> Duration {
        if self
            .healthy_since
            .is_some_and(|since| now.saturating_sub(since) >= BACKOFF_RESET_AFTER)
        {
            self.crashes = 0;
        }
        let wait = urgency.delay(self.crashes);
        self.refusals = None;
        self.crashes = self.crashes.saturating_add(1);
        self.healthy_since = None;
        self.next = Some(now + wait);
        self.latest.push_back(now);
        if self.latest.len() > LOOP_CRASHES {
            self.latest.pop_front();
        }
        wait
    }

    /// Records a start that the runtime refused, which is no crash; returns the back-off.
    pub fn refused(&mut self, now: Now, urgency: Urgency, fault: Notice) -> Duration {
        let before = self.refusals.as_ref().map_or(0, |(count, _)| *count);
        let wait = urgency.delay(before);
        self.refusals = Some((before.saturating_add(1), fault));
        self.next = Some(now + wait);
        wait
    }

    /// Returns why the runtime refused the node, unless it has run since.
    pub fn refusal(&self) -> Option<&Notice> {
        self.refusals.as_ref().map(|(_, fault)| fault)
    }

    /// Whether the runtime has refused the node so often that another one should be tried.
    pub fn is_refused_repeatedly(&self) -> bool {
        self.refusals
            .as_ref()
            .is_some_and(|(count, _)| *count as usize >= LOOP_CRASHES)
    }

    /// Allows a start at once, and forgets refusals.
    pub fn retry(&mut self) {
        (self.next, self.refusals) = (None, None);
    }

    /// Records that the node was started.
    pub fn started(&mut self) {
        self.next = None;
    }

    /// Records whether the node is healthy now.
    pub fn healthy(&mut self, healthy: bool, now: Now) {
        if !healthy {
            self.healthy_since = None;
        } else {
            self.healthy_since.get_or_insert(now);
            self.refusals = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn back_off_doubles_and_is_forgotten_after_health() {
        let mut backoff = Backoff::default();
        let mut now = Now::from_secs(1);
        let mut waits = Vec::new();
        for _ in 0..8 {
            let wait = backoff.crashed(now, Urgency::Validator);
            assert_eq!(backoff.next(), Some(now + wait));
            waits.push(wait.as_millis());
            now += wait;
            backoff.started();
        }
        assert_eq!(
            waits,
            [250, 500, 1_000, 2_000, 4_000, 8_000, 10_000, 10_000]
        );
        backoff.healthy(true, now);
        let soon = now + Duration::from_secs(5);
        assert_eq!(backoff.crashed(soon, Urgency::Validator), BACKOFF_MAX);
        backoff.healthy(true, now);
        backoff.healthy(true, now + Duration::from_secs(9));
        let late = now + BACKOFF_RESET_AFTER;
        assert_eq!(backoff.crashed(late, Urgency::Validator), BACKOFF_FIRST);
    }

    #[test]
    fn an_image_that_cannot_run_is_started_five_times_in_two_minutes() {
        let (mut backoff, mut now, mut starts) = (Backoff::default(), Now::ZERO, 0);
        while now < Now::from_secs(120) {
            starts += 1;
            now += backoff.crashed(now, Urgency::Learner);
        }
        assert!(starts <= 5, "{starts} starts in two minutes");
    }

    #[test]
    fn three_crashes_within_a_minute_are_a_loop_until_a_minute_is_quiet() {
        let mut backoff = Backoff::default();
        let s = Now::from_secs;
        for at in [10, 45, 75] {
            backoff.crashed(s(at), Urgency::Validator);
        }
        assert_eq!(backoff.loops_until(), None, "65 s apart");
        backoff.crashed(s(80), Urgency::Validator);
        assert_eq!(backoff.loops_until(), Some(s(140)));
    }
}
