//! Distinguishes a hung node from a slow one.

use std::time::Duration;

use crate::mutant;

/// Number of checks in a row that a node must fail to count as hung. Together they take as long as
/// the registry waits for a silent node.
const MAX_MISSED_CHECKS: u32 = 15;

/// Decides from periodic checks whether this node is hung.
///
/// The detector counts checks instead of measuring time, so that a pause of the whole process or
/// machine is only a single missed check.
#[derive(Clone, Copy, Debug, Default)]
pub struct HangDetector {
    missed_liveness_checks: u32,
}

impl HangDetector {
    /// Interval between two checks.
    pub const INTERVAL: Duration = Duration::from_secs(1);

    /// Records whether the node has responded or voted since the last check.
    pub fn check(&mut self, has_responded: bool) {
        self.missed_liveness_checks = if has_responded {
            0
        } else {
            self.missed_liveness_checks.saturating_add(1)
        };
    }

    /// Returns whether the node is hung, and must report that it cannot vote.
    pub fn is_hung(self) -> bool {
        self.missed_liveness_checks >= MAX_MISSED_CHECKS && !mutant!(HangUnreported)
    }
}
