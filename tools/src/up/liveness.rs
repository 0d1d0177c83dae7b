//! When a supervised process counts as hung, and how soon it is restarted.
//!
//! The timeout is counted in probes, not in seconds. Suspending the machine, or a SIGSTOP of all
//! processes, pauses the supervisor too, and so costs one probe however long it lasts.

use std::time::Duration;

/// Probes per liveness timeout.
pub(super) const PROBES_PER_TIMEOUT: u32 = 10;
/// A process that does not listen yet gets this many liveness timeouts, because it may be migrating
/// its store.
const STARTUP_FACTOR: u32 = 10;
/// The delay before a first restart. When all processes are signalled together, the supervisor
/// exits within this delay, and so restarts nothing.
const MIN_BACKOFF: Duration = Duration::from_millis(500);
/// The longest delay before a restart. It is short because the cause of the exits, such as a full
/// disk, may go away at any time.
const MAX_BACKOFF: Duration = Duration::from_secs(15);

/// The outcome of a liveness probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LivenessProbeOutcome {
    /// The process reacted, even if with an error or by shedding the connection.
    Responded,
    /// The process's port is closed.
    NotListening,
    /// The process did not respond in time.
    TimedOut,
}

/// The recent history of one service.
#[derive(Debug, Default)]
pub(super) struct ServiceLiveness {
    /// The sum over consecutive failed probes: 1 for a closed port, and [`STARTUP_FACTOR`] for a
    /// timeout.
    failure_score: u32,
    /// The number of probes that the current process has answered.
    answered_probes: u32,
    restart_backoff: Duration,
}

impl ServiceLiveness {
    /// Records a probe.
    pub(super) fn record(&mut self, probe: LivenessProbeOutcome) {
        self.failure_score = match probe {
            LivenessProbeOutcome::Responded => 0,
            LivenessProbeOutcome::NotListening => self.failure_score.saturating_add(1),
            LivenessProbeOutcome::TimedOut => self.failure_score.saturating_add(STARTUP_FACTOR),
        };
        let responded = u32::from(probe == LivenessProbeOutcome::Responded);
        self.answered_probes = self.answered_probes.saturating_add(responded);
    }

    /// Returns whether the process should be killed.
    pub(super) fn is_hung(&self) -> bool {
        self.failure_score >= PROBES_PER_TIMEOUT * STARTUP_FACTOR
    }

    /// Records an exit or a failed start; returns the delay of the restart.
    pub(super) fn exited(&mut self) -> Duration {
        let has_stayed_up = self.answered_probes >= PROBES_PER_TIMEOUT;
        let backoff = if has_stayed_up {
            MIN_BACKOFF
        } else {
            (self.restart_backoff * 2).clamp(MIN_BACKOFF, MAX_BACKOFF)
        };

        *self = Self {
            restart_backoff: backoff,
            ..Self::default()
        };
        backoff
    }
}

#[cfg(test)]
mod tests;
