//! Makes traces yield the CPU regularly, and pause if another thread needed it, so that consensus
//! votes find an idle core.
//!
//! A low thread priority does not achieve that: median finality is 18 ms at niceness 19, and 11 ms
//! with pauses. A low priority also lets the kernel suspend a trace that holds a read lock on the
//! state, whereas a trace yields between two instructions, where it holds no lock.

use std::{
    cell::Cell,
    thread,
    time::{Duration, Instant},
};

use axolotl_ledger::TimeLimit;

use crate::call::CallDeadline;

/// The time between two yields. A yield returns within a microsecond if no other thread is ready,
/// so a yield that takes longer than this interval shows that the CPU is in demand.
const YIELD_INTERVAL: Duration = Duration::from_micros(50);
/// How long a trace pauses when the CPU is in demand: about the time that the remaining votes on a
/// block take within one site.
const PAUSE: Duration = Duration::from_millis(5);
/// A trace waits for other threads at most this many times as long as it has run, so that it still
/// finishes on a busy machine.
const MAX_SLOWDOWN: u32 = 16;

/// The time limit of a trace. The EVM polls it between instructions, and the trace yields there.
#[derive(Debug)]
pub(crate) struct YieldingTimeLimit {
    deadline: CallDeadline,
    cpu_share: Cell<CpuShare>,
}

/// How a trace has shared the CPU so far.
#[derive(Clone, Copy, Debug)]
struct CpuShare {
    /// When the last yield ended.
    resumed_at: Instant,
    /// How long the trace ran before the last yield.
    time_running: Duration,
    /// How long the trace has waited for other threads.
    time_waiting: Duration,
    max_time_waiting: Duration,
}

impl CpuShare {
    fn is_yield_due(&self, now: Instant) -> bool {
        let time_since_yield = now - self.resumed_at;
        if time_since_yield < YIELD_INTERVAL {
            return false;
        }

        let proportional_wait = (self.time_running + time_since_yield) * MAX_SLOWDOWN;
        self.time_waiting < self.max_time_waiting.min(proportional_wait)
    }

    /// Returns the share, updated for a yield that lasted from `from` to `until`.
    fn after_yield(self, from: Instant, until: Instant) -> Self {
        Self {
            resumed_at: until,
            time_running: self.time_running + (from - self.resumed_at),
            time_waiting: self.time_waiting + (until - from),
            ..self
        }
    }
}

impl YieldingTimeLimit {
    /// Starts a trace that ends by `deadline`, and waits for other threads for at most `budget`.
    pub(super) fn new(deadline: CallDeadline, budget: Duration) -> Self {
        let share = Cell::new(CpuShare {
            resumed_at: Instant::now(),
            time_running: Duration::ZERO,
            time_waiting: Duration::ZERO,
            max_time_waiting: budget,
        });
        Self {
            deadline,
            cpu_share: share,
        }
    }
}

impl TimeLimit for YieldingTimeLimit {
    fn is_optional(&self) -> bool {
        true
    }

    fn left(&self) -> Option<Duration> {
        let share = self.cpu_share.get();
        let now = Instant::now();
        if share.is_yield_due(now) {
            thread::yield_now();
            let is_cpu_in_demand = now.elapsed() > YIELD_INTERVAL;
            if is_cpu_in_demand {
                #[expect(clippy::disallowed_methods, reason = "the pause itself is the purpose")]
                thread::sleep(PAUSE);
            }
            self.cpu_share.set(share.after_yield(now, Instant::now()));
        }
        Some(self.deadline.remaining())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns how long a trace of this much work waits when each yield finds the processor in
    /// demand.
    fn waited(work: Duration, budget: Duration) -> Duration {
        let mut share = YieldingTimeLimit::new(CallDeadline::at(Instant::now()), budget)
            .cpu_share
            .get();
        let mut now = share.resumed_at;
        for _ in 0..work.as_micros() / 10 {
            now += Duration::from_micros(10);
            if share.is_yield_due(now) {
                share = share.after_yield(now, now + PAUSE);
                now += PAUSE;
            }
        }
        share.time_waiting
    }

    #[test]
    fn a_trace_on_a_busy_machine_pauses_in_proportion_to_its_work_up_to_a_limit() {
        let ms = Duration::from_millis;
        assert_eq!(waited(Duration::from_micros(40), ms(2_500)), ms(0));
        assert_eq!(waited(ms(10), ms(2_500)), ms(160));
        assert_eq!(waited(ms(1_000), ms(2_500)), ms(2_500));
    }
}
