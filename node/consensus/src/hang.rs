//! Tells a hung node from a slow one.

use std::time::Duration;

use crate::mutant;

/// Checks in a row that must fail: as long as the registry waits for a silent node.
const MAX_MISSED: u32 = 15;

/// Counts checks instead of time, so that a pause of the whole process or machine is a single miss.
#[derive(Clone, Copy, Debug, Default)]
pub struct HangDetector {
    missed: u32,
}

impl HangDetector {
    /// Pause between two checks.
    pub const INTERVAL: Duration = Duration::from_secs(1);

    /// Records whether the node has responded or voted since the last check.
    pub fn check(&mut self, has_responded: bool) {
        self.missed = if has_responded {
            0
        } else {
            self.missed.saturating_add(1)
        };
    }

    /// Whether the node must report that it cannot vote.
    pub fn is_hung(self) -> bool {
        self.missed >= MAX_MISSED && !mutant!(HangUnreported)
    }
}
