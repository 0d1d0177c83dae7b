//! Decides which conditions have lasted long enough to be warnings, and logs them.

use std::time::{Duration, Instant};

use crate::warnings::Warning;

/// Interval at which warnings that persist are logged again.
const REMINDER_INTERVAL: Duration = Duration::from_secs(3_600);

/// The conditions of the last check, and what the log already says about them.
pub(crate) struct WarningLog {
    /// Each with the time since which it holds.
    conditions: Vec<(Warning, Instant)>,
    logged: Vec<Warning>,
    reminded_at: Instant,
}

impl WarningLog {
    pub(crate) fn new() -> Self {
        Self {
            conditions: Vec::new(),
            logged: Vec::new(),
            reminded_at: Instant::now(),
        }
    }

    /// Takes the conditions that a check has found. Returns those that are warnings by now, and
    /// logs the new ones.
    pub(crate) fn update(&mut self, found: Vec<Warning>) -> &[Warning] {
        let dated = found.into_iter().map(|warning| {
            let mut known = self.conditions.iter();
            let earlier = known.find(|(known, _)| warning.repeats(known));
            let since = earlier.map_or_else(Instant::now, |(_, since)| *since);
            (warning, since)
        });
        self.conditions = dated.collect();

        let lasting = self
            .conditions
            .iter()
            .filter(|(warning, since)| since.elapsed() >= warning.delay());
        let warnings: Vec<Warning> = lasting.map(|(warning, _)| warning.clone()).collect();

        if self.reminded_at.elapsed() >= REMINDER_INTERVAL {
            self.reminded_at = Instant::now();
            self.logged.clear();
        }
        for warning in &warnings {
            let is_logged = self.logged.iter().any(|logged| warning.repeats(logged));
            if !is_logged {
                tracing::warn!(code = warning.code(), "{warning}");
            }
        }

        self.logged = warnings;
        &self.logged
    }
}
