//! When a supervised process counts as hung, and how soon it is restarted.
//!
//! Probes are counted, not seconds. A suspended machine or a SIGSTOP of everything stops the supervisor too, and so
//! costs one probe however long it lasts.

use std::time::Duration;

/// Probes per liveness timeout.
pub(super) const PROBES: u32 = 10;
/// A process that does not listen yet gets this many liveness timeouts: it may be migrating its store.
const STARTUP_FACTOR: u32 = 10;
/// Delay of a first restart. When all processes are signalled together, the supervisor exits within it.
const MIN_BACKOFF: Duration = Duration::from_millis(500);
/// Longest delay: the cause, such as a full disk, may go away at any time.
const MAX_BACKOFF: Duration = Duration::from_secs(15);

/// The outcome of a liveness probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Probe {
    /// The process reacted, even if with an error or by shedding the connection.
    Responded,
    /// Its port is closed.
    NotListening,
    /// It did not respond in time.
    TimedOut,
}

/// The recent history of one service.
#[derive(Debug, Default)]
pub(super) struct Liveness {
    /// Consecutive failed probes, weighted.
    failures: u32,
    /// Responses of the current process.
    responses: u32,
    backoff: Duration,
}

impl Liveness {
    /// Records a probe.
    pub(super) fn record(&mut self, probe: Probe) {
        self.failures = match probe {
            Probe::Responded => 0,
            Probe::NotListening => self.failures.saturating_add(1),
            Probe::TimedOut => self.failures.saturating_add(STARTUP_FACTOR),
        };
        let responded = u32::from(probe == Probe::Responded);
        self.responses = self.responses.saturating_add(responded);
    }

    /// Whether the process should be killed.
    pub(super) fn is_hung(&self) -> bool {
        self.failures >= PROBES * STARTUP_FACTOR
    }

    /// Records an exit or a failed start; returns the delay of the restart.
    pub(super) fn exited(&mut self) -> Duration {
        let backoff = match self.responses >= PROBES {
            true => MIN_BACKOFF,
            false => (self.backoff * 2).clamp(MIN_BACKOFF, MAX_BACKOFF),
        };
        *self = Self {
            backoff,
            ..Self::default()
        };
        backoff
    }
}

#[cfg(test)]
mod tests;
