//! Production timers, or shorter ones for scenarios whose subject is not how long healing takes.

use crate::soak;

/// A node is then unhealthy after 5 s of silence. With less, a busy machine would cause false
/// alarms.
const DIVISOR: u32 = 3;

/// The timers of a cluster's failure detection and recovery. Round timeouts are never scaled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Timers {
    /// What users get.
    Production,
    /// Scaled down, except in a soak run.
    Short,
}

impl Timers {
    /// Returns the registry's variable that selects these timers.
    pub fn variable(self) -> (String, String) {
        let divisor = if self == Self::Short && !soak() {
            DIVISOR
        } else {
            1
        };
        ("TEST_TIMER_DIVISOR".to_owned(), divisor.to_string())
    }
}
