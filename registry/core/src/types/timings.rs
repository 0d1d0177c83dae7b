//! The timers of failure detection and quorum recovery.

use std::time::Duration;

/// How long the registry waits before it acts. These timers affect only liveness: no safety rule
/// depends on them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timings {
    /// Interval at which nodes send heartbeats.
    pub heartbeat_interval: Duration,
    /// A node that is silent for this long is no longer healthy.
    pub unhealthy_after_silence: Duration,
    /// How long a peer's report that it reaches a node keeps that node from counting as failed.
    pub peer_reachability_report_ttl: Duration,
    /// How long the quorum must be missing before a recovery writes anything. This gives crashed
    /// nodes time to be restarted.
    pub recovery_delay_after_quorum_loss: Duration,
    /// How long a node must have been reachable without interruption to count in a recovery.
    pub min_reachable_time_for_recovery: Duration,
}

impl Timings {
    /// The defaults.
    pub const PRODUCTION: Self = Self {
        heartbeat_interval: Duration::from_secs(5),
        unhealthy_after_silence: Duration::from_secs(15),
        peer_reachability_report_ttl: Duration::from_secs(10),
        recovery_delay_after_quorum_loss: Duration::from_secs(5),
        min_reachable_time_for_recovery: Duration::from_secs(10),
    };

    /// Returns how long a node may hang before it is stopped.
    pub fn patience_with_hung_node(self) -> Duration {
        2 * self.unhealthy_after_silence
    }

    /// Shortens all timers by one factor, which preserves the order in which they expire.
    #[must_use]
    pub fn divided_by(self, divisor: u32) -> Self {
        Self {
            heartbeat_interval: self.heartbeat_interval / divisor,
            unhealthy_after_silence: self.unhealthy_after_silence / divisor,
            peer_reachability_report_ttl: self.peer_reachability_report_ttl / divisor,
            recovery_delay_after_quorum_loss: self.recovery_delay_after_quorum_loss / divisor,
            min_reachable_time_for_recovery: self.min_reachable_time_for_recovery / divisor,
        }
    }
}
