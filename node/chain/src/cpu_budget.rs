//! A limit on the CPU time of an execution. Unlike a deadline, it does not depend on the load of the machine.

use std::{
    cell::Cell,
    time::{Duration, Instant},
};

use rustix::time::{ClockId, clock_gettime};

/// The thread's clock costs a system call, and the EVM asks every few microseconds.
const READ_INTERVAL: Duration = Duration::from_millis(1);

/// CPU time for the thread that creates it.
#[derive(Debug)]
pub struct CpuBudget {
    /// The thread's clock when the budget is used up.
    end: Duration,
    /// When the clock was last read, and what was left then.
    last: Cell<(Instant, Duration)>,
}

impl CpuBudget {
    /// Starts a budget now.
    pub fn new(time: Duration) -> Self {
        Self {
            end: thread_time() + time,
            last: Cell::new((Instant::now(), time)),
        }
    }

    /// Returns the time that is left, to a millisecond.
    pub fn left(&self) -> Duration {
        let now = Instant::now();
        if now - self.last.get().0 >= READ_INTERVAL {
            self.last.set((now, self.end.saturating_sub(thread_time())));
        }
        self.last.get().1
    }
}

fn thread_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime)
        .try_into()
        .unwrap_or_default()
}
