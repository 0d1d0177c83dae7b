//! Limits and measures CPU time. Unlike wall-clock time, it does not depend on the load of the
//! machine.

use std::{
    cell::Cell,
    time::{Duration, Instant},
};

use rustix::time::{ClockId, clock_gettime};

/// Shortest interval between two readings of the thread's CPU clock. Each costs a system call, and
/// the EVM checks its budget every few microseconds.
const READ_INTERVAL: Duration = Duration::from_millis(1);

thread_local! {
    /// The CPU time that helper threads have used while this thread waited for them.
    static DELEGATED_CPU_TIME: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// Runs `work`, and returns the CPU time that it used, including its parts at low priority.
///
/// A pause in proportion to work must be based on this. Wall-clock time includes waiting for a
/// core, so the work would starve on a busy machine.
pub fn measure_cpu_time<T>(work: impl FnOnce() -> T) -> (T, Duration) {
    let used_so_far = || thread_cpu_time() + DELEGATED_CPU_TIME.get();
    let used_before = used_so_far();
    let outcome = work();
    (outcome, used_so_far().saturating_sub(used_before))
}

/// Counts the CPU time of a helper thread as the calling thread's, for [`measure_cpu_time`].
pub(super) fn add_delegated_cpu_time(cpu_time: Duration) {
    DELEGATED_CPU_TIME.set(DELEGATED_CPU_TIME.get() + cpu_time);
}

/// An allowance of CPU time for the thread that creates it.
#[derive(Debug)]
pub struct CpuBudget {
    /// The value of the thread's CPU clock at which the budget is used up.
    cpu_deadline: Duration,
    /// When the CPU clock was last read, and how much of the budget remained then.
    last_check_and_remaining_budget: Cell<(Instant, Duration)>,
}

impl CpuBudget {
    /// Starts a budget now.
    pub fn new(cpu_time: Duration) -> Self {
        Self {
            cpu_deadline: thread_cpu_time() + cpu_time,
            last_check_and_remaining_budget: Cell::new((Instant::now(), cpu_time)),
        }
    }

    /// Returns the remaining CPU time, accurate to a millisecond.
    pub fn remaining(&self) -> Duration {
        let now = Instant::now();
        let (last_read_at, last_remaining) = self.last_check_and_remaining_budget.get();
        if now - last_read_at < READ_INTERVAL {
            return last_remaining;
        }

        let remaining = self.cpu_deadline.saturating_sub(thread_cpu_time());
        self.last_check_and_remaining_budget.set((now, remaining));
        remaining
    }
}

fn thread_cpu_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime)
        .try_into()
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;
    use crate::priority::at_low_priority;

    #[test]
    fn measured_cpu_time_includes_work_at_low_priority_but_no_waiting() {
        let work = Duration::from_millis(10);
        let wait = 20 * work;

        let (outcome, measured) = measure_cpu_time(|| {
            at_low_priority(|| {
                let budget = CpuBudget::new(work);
                while !budget.remaining().is_zero() {}

                let (_sender, nothing) = mpsc::sync_channel::<()>(0);
                nothing.recv_timeout(wait).unwrap_err();
            })
        });

        outcome.unwrap();
        assert!((work..wait).contains(&measured), "{measured:?}");
    }
}
