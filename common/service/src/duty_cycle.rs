//! Keeps background work to a share of one core, by pausing in proportion to the time that it worked.
//!
//! A low priority would not do: it counts only within one session or cgroup, and not against a container's CPU quota.
//! Work is measured by the clock, so it also yields to a busy disk or machine.

use std::{
    mem,
    time::{Duration, Instant},
};

/// Work that is done without a pause: shorter pauses would be mostly overhead.
const SLICE: Duration = Duration::from_millis(5);
/// Longest pause: whatever waits for the work must be able to tell a pause from a stall.
pub const MAX_PAUSE: Duration = Duration::from_secs(10);

/// The time that one thread has worked since its last pause.
#[derive(Debug)]
pub struct DutyCycle {
    percent: u32,
    worked: Duration,
    resumed: Instant,
}

impl DutyCycle {
    /// Starts work that may take this share of the time.
    pub fn new(percent: u8) -> Self {
        Self {
            percent: percent.clamp(1, 100).into(),
            worked: Duration::ZERO,
            resumed: Instant::now(),
        }
    }

    /// Calls `wait` with the pause that is due, which may be zero. The time in `wait` does not count as work.
    pub fn rest<T>(&mut self, wait: impl FnOnce(Duration) -> T) -> T {
        let pause = self.pause_after(self.resumed.elapsed());
        let outcome = wait(pause);
        self.resumed = Instant::now();
        outcome
    }

    fn pause_after(&mut self, work: Duration) -> Duration {
        self.worked += work;
        if self.worked < SLICE {
            return Duration::ZERO;
        }
        (mem::take(&mut self.worked) * (100 - self.percent) / self.percent).min(MAX_PAUSE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_keep_the_work_to_its_share() {
        for (percent, work_ms, pauses_ms) in [
            (20, [10, 50, 5], [40, 200, 20]),
            (20, [2, 2, 2], [0, 0, 24]),
            (100, [10, 50, 5], [0, 0, 0]),
            (0, [10, 1_000, 10], [990, 10_000, 990]),
        ] {
            let mut cycle = DutyCycle::new(percent);
            let found = work_ms.map(|ms| cycle.pause_after(Duration::from_millis(ms)).as_millis());
            assert_eq!(found, pauses_ms, "{percent} % of {work_ms:?}");
        }
    }
}
