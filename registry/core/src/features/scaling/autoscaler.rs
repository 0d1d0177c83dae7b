//! Decides how many observers run: as many as the load needs and at least as many as an operator
//! requests, within the configured bounds.
//!
//! The load is a sum over nodes, never an average over observers. A new observer takes its share of
//! the reads and leaves the sum unchanged, so scaling does not undo its own cause.
//! [`ObserverScaling::review`] compares the load with the observers' capacity:
//!
//! | Load | New number of observers |
//! |---|---|
//! | 10% above the capacity, for [`SCALE_UP_DELAY`] | as many as the load needs |
//! | so low that fewer could serve 25% more, for the whole cool-down | enough for its peak in that time, plus 25% |
//!
//! Scaling reverses direction only when the load has changed by more than a fifth, so load that
//! hovers around a threshold causes no flapping. `autoscaler/tests.rs` checks this.
//!
//! `observers.rs` adds and removes the observers. Validators are never scaled by load: their number
//! follows from the failures to tolerate.

use std::time::Duration;

use super::types::ObserverRules;
use crate::Now;

/// How long high load must last before observers are added. A reading covers one heartbeat, and a
/// single burst must not count.
pub const SCALE_UP_DELAY: Duration = Duration::from_secs(5);

/// The desired number of observers, and what it follows from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ObserverScaling {
    /// Number that an operator requested.
    pub requested_observers: usize,
    /// The number of observers that the load needs.
    observers_needed_by_load: usize,
    /// Since when the load has exceeded the observers' capacity.
    overloaded_since: Option<Now>,
    /// Since when fewer observers would suffice, and the most that were needed in that time.
    underloaded_since_with_peak: Option<(Now, usize)>,
}

impl ObserverScaling {
    /// Returns the state of a process that starts while `present` observers run: these are needed
    /// until the load says otherwise.
    pub(crate) fn restored(requested: usize, present: usize, rules: &ObserverRules) -> Self {
        Self {
            requested_observers: requested,
            observers_needed_by_load: rules
                .load_target
                .map_or(0, |_| present.min(rules.max_observers)),
            ..Self::default()
        }
    }

    /// Returns the desired number.
    pub fn wanted(&self, rules: &ObserverRules) -> usize {
        let wanted = self.requested_observers.max(self.observers_needed_by_load);
        wanted.clamp(rules.min_observers, rules.max_observers)
    }

    /// Restarts the periods for which the load must stay high or low.
    pub(crate) fn interrupt(&mut self) {
        self.overloaded_since = None;
        self.underloaded_since_with_peak = None;
    }

    /// Adapts the number to the load.
    pub fn review(&mut self, rules: &ObserverRules, load: u64, now: Now) {
        let Some(target) = rules.load_target else {
            return;
        };
        let needed = |load: u64| target.needed(load).min(rules.max_observers);

        // Hysteresis: the load must pass a threshold by more than it normally fluctuates.
        let is_high = needed(load.saturating_mul(10) / 11) > self.observers_needed_by_load;
        let needed_with_headroom = needed(load.saturating_mul(5) / 4);

        if is_high {
            self.underloaded_since_with_peak = None;
            let since = *self.overloaded_since.get_or_insert(now);
            if now.saturating_sub(since) >= SCALE_UP_DELAY {
                self.observers_needed_by_load = needed(load);
                self.overloaded_since = None;
            }
            return;
        }

        self.overloaded_since = None;
        if needed_with_headroom >= self.observers_needed_by_load {
            self.underloaded_since_with_peak = None;
            return;
        }

        // Scale down after the cool-down, but only to the peak demand during it.
        let (since, peak) = self.underloaded_since_with_peak.unwrap_or((now, 0));
        let peak = peak.max(needed_with_headroom);
        self.underloaded_since_with_peak = Some((since, peak));
        if now.saturating_sub(since) >= rules.scale_down_delay {
            self.observers_needed_by_load = peak;
            self.underloaded_since_with_peak = None;
        }
    }
}

#[cfg(test)]
mod tests;
