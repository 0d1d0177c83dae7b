//! Limits background work to a share of one core, by pausing in proportion to the time worked.
//!
//! A low scheduling priority would not suffice: it counts only within one session or cgroup, and
//! not against a container's CPU quota. Work is the CPU time of the calling thread. In wall-clock
//! time, waiting for a core would count too, and a busy machine would lengthen every pause.

use std::{mem, time::Duration};

use rustix::time::{ClockId, clock_gettime};

/// The least amount of work between two pauses. Shorter pauses would be mostly overhead.
const MIN_WORK_SLICE: Duration = Duration::from_millis(5);
/// The longest pause. It is bounded so that code that waits for the work can tell a pause from a
/// stall.
pub const MAX_PAUSE: Duration = Duration::from_secs(10);

/// The time that one thread has worked since its last pause.
#[derive(Debug)]
pub struct DutyCycle {
    work_percent: u32,
    worked_since_pause: Duration,
    /// The thread's CPU clock at the end of the last pause.
    resumed_at_cpu_time: Duration,
}

impl DutyCycle {
    /// Starts timing the calling thread, which may use `percent` of a core.
    pub fn new(percent: u8) -> Self {
        Self {
            work_percent: percent.clamp(1, 100).into(),
            worked_since_pause: Duration::ZERO,
            resumed_at_cpu_time: thread_cpu_time(),
        }
    }

    /// Calls `wait` with the pause that is due, which may be zero. The time spent in `wait` does
    /// not count as work.
    pub fn rest<T>(&mut self, wait: impl FnOnce(Duration) -> T) -> T {
        let work = thread_cpu_time().saturating_sub(self.resumed_at_cpu_time);
        let outcome = wait(self.pause_after(work));
        self.resumed_at_cpu_time = thread_cpu_time();
        outcome
    }

    fn pause_after(&mut self, work: Duration) -> Duration {
        self.worked_since_pause += work;
        if self.worked_since_pause < MIN_WORK_SLICE {
            return Duration::ZERO;
        }

        let worked = mem::take(&mut self.worked_since_pause);
        let pause_percent = 100 - self.work_percent;
        (worked * pause_percent / self.work_percent).min(MAX_PAUSE)
    }
}

fn thread_cpu_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime)
        .try_into()
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::{convert::identity, sync::mpsc};

    use super::*;

    #[test]
    fn only_time_on_a_core_causes_a_pause() {
        let mut cycle = DutyCycle::new(20);

        // To its CPU clock, a blocked thread looks like one that waits for a core.
        let (_sender, nothing) = mpsc::sync_channel::<()>(0);
        nothing.recv_timeout(20 * MIN_WORK_SLICE).unwrap_err();
        assert_eq!(cycle.rest(identity), Duration::ZERO);

        let started = thread_cpu_time();
        while thread_cpu_time() < started + MIN_WORK_SLICE {}
        assert!(cycle.rest(identity) >= 4 * MIN_WORK_SLICE);
    }

    #[test]
    fn pauses_limit_work_to_the_configured_percentage_of_time() {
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
