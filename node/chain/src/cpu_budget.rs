//! A limit on the CPU time of an execution. Unlike a deadline, it does not depend on the load of
//! the machine.

use std::{
    cell::Cell,
    time::{Duration, Instant},
};

use rustix::time::{ClockId, clock_gettime};

/// Shortest interval between two readings of the thread's CPU clock. Each costs a system call, and
/// the EVM checks its budget every few microseconds.
const READ_INTERVAL: Duration = Duration::from_millis(1);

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
