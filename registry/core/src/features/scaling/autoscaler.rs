//! How many observers run: as many as the load takes, at least as many as an operator asks for, within the bounds of the
//! settings.
//!
//! Load is a sum over nodes, never an average of the observers: one more of them takes its share of the reads, and the sum
//! stays as it was. So a decision does not undo its own reason. [`Scaling::review`] compares it with what the observers bear:
//!
//! | load | number |
//! |---|---|
//! | a tenth above what they bear, for [`SURE_FOR`] | as many as bear it |
//! | so low that fewer would bear a quarter more of it, for the whole cool-down | as many as would, by its highest value since |
//!
//! The number turns round only when the load has changed by more than a fifth. Load that moves around a threshold makes no
//! observers come and go; `scaling/tests.rs` checks it.
//!
//! `observers.rs` brings the number about. Validators are never scaled by load: their number follows from the
//! failures to tolerate.

use std::time::Duration;

use super::types::ObserverRules;
use crate::Now;

/// Time for which more load must last before observers are added: a reading covers one heartbeat, and one burst is none.
pub const SURE_FOR: Duration = Duration::from_secs(5);

/// The desired number of observers, and what it follows from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Scaling {
    /// Number that an operator requested.
    pub requested: usize,
    /// Number that the load takes.
    by_load: usize,
    /// Since when the load is higher than the observers bear.
    high_since: Option<Now>,
    /// Since when fewer would do, and the most that were needed since.
    low: Option<(Now, usize)>,
}

impl Scaling {
    /// Returns the state of a process that starts while `present` observers run: these are needed until the load says
    /// otherwise.
    pub(crate) fn restored(requested: usize, present: usize, rules: &ObserverRules) -> Self {
        Self {
            requested,
            by_load: rules.target.map_or(0, |_| present.min(rules.max)),
            ..Self::default()
        }
    }

    /// Returns the desired number.
    pub fn wanted(&self, rules: &ObserverRules) -> usize {
        let wanted = self.requested.max(self.by_load);
        wanted.clamp(rules.min, rules.max)
    }

    /// Lets the times begin again for which the load must be high or low.
    pub(crate) fn interrupt(&mut self) {
        (self.high_since, self.low) = (None, None);
    }

    /// Adapts the number to the load.
    pub fn review(&mut self, rules: &ObserverRules, load: u64, now: Now) {
        let Some(target) = rules.target else {
            return;
        };
        let needed = |load: u64| target.needed(load).min(rules.max);
        // Beyond the thresholds by more than the load moves by itself.
        let is_high = needed(load.saturating_mul(10) / 11) > self.by_load;
        let roomy = needed(load.saturating_mul(5) / 4);
        if is_high {
            self.low = None;
            let since = *self.high_since.get_or_insert(now);
            if now.saturating_sub(since) >= SURE_FOR {
                self.by_load = needed(load);
                self.high_since = None;
            }
            return;
        }
        self.high_since = None;
        if roomy >= self.by_load {
            self.low = None;
            return;
        }
        let (since, most) = self.low.unwrap_or((now, 0));
        let most = most.max(roomy);
        self.low = Some((since, most));
        if now.saturating_sub(since) >= rules.cool_down {
            self.by_load = most;
            self.low = None;
        }
    }
}

#[cfg(test)]
mod tests;
