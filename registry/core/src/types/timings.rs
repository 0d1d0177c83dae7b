//! The timers of failure detection and quorum recovery.

use std::time::Duration;

/// How long the registry waits before it acts. These affect liveness only: no safety rule depends on them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timings {
    /// Interval at which nodes send heartbeats.
    pub heartbeat_interval: Duration,
    /// A node that is silent for this long is no longer healthy.
    pub unhealthy_after: Duration,
    /// How long a peer's report that it reaches a node counts.
    pub peer_word: Duration,
    /// A quorum must be missing for this long before anything is written: crashed nodes are restarted meanwhile.
    pub probe_for: Duration,
    /// Members count in a recovery only when they have been reachable for this long without a break.
    pub hold_down: Duration,
}

impl Timings {
    /// The defaults.
    pub const PRODUCTION: Self = Self {
        heartbeat_interval: Duration::from_secs(5),
        unhealthy_after: Duration::from_secs(15),
        peer_word: Duration::from_secs(10),
        probe_for: Duration::from_secs(5),
        hold_down: Duration::from_secs(10),
    };

    /// Shortens all timers by one factor, which preserves the order in which they expire.
    #[must_use]
    pub fn divided_by(self, divisor: u32) -> Self {
        Self {
            heartbeat_interval: self.heartbeat_interval / divisor,
            unhealthy_after: self.unhealthy_after / divisor,
            peer_word: self.peer_word / divisor,
            probe_for: self.probe_for / divisor,
            hold_down: self.hold_down / divisor,
        }
    }
}
