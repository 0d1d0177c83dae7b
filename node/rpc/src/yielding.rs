//! Traces yield the processor, and pause when another thread needed it: votes then find an idle core.
//!
//! A low thread priority does not achieve that (median finality of 18 ms at niceness 19, 11 ms with pauses), and lets the kernel suspend a
//! trace that holds a read lock on the state. A trace yields between two instructions, where it holds no lock.

use std::{
    cell::Cell,
    thread,
    time::{Duration, Instant},
};

use axolotl_ledger::TimeLimit;

use crate::call::CallDeadline;

/// Time between two yields. A yield returns within a microsecond when no other thread is ready; one that takes longer than
/// this has found the processor in demand.
const YIELD_INTERVAL: Duration = Duration::from_micros(50);
/// Pause after that: about the rest of a block's votes on one site.
const PAUSE: Duration = Duration::from_millis(5);
/// A trace waits for others at most so many times as long as it has run, so that it still ends on a busy machine.
const MAX_SLOWDOWN: u32 = 16;

/// The time limit of a trace. The EVM asks it between instructions, which is where the trace yields.
#[derive(Debug)]
pub(crate) struct Yielding {
    deadline: CallDeadline,
    share: Cell<Share>,
}

/// How a trace has shared the processor so far.
#[derive(Clone, Copy, Debug)]
struct Share {
    /// End of the last yield.
    resumed: Instant,
    /// Time that the trace ran before it.
    ran: Duration,
    /// Time that it waited for others.
    waited: Duration,
    /// The most that it waits in all.
    budget: Duration,
}

impl Share {
    fn is_due(&self, now: Instant) -> bool {
        let slice = now - self.resumed;
        slice >= YIELD_INTERVAL && self.waited < self.budget.min((self.ran + slice) * MAX_SLOWDOWN)
    }

    /// Returns the share after a yield over this time.
    fn after(self, from: Instant, until: Instant) -> Self {
        Self {
            resumed: until,
            ran: self.ran + (from - self.resumed),
            waited: self.waited + (until - from),
            ..self
        }
    }
}

impl Yielding {
    /// Starts a trace that ends by `deadline`, and waits for others for `budget` at most.
    pub(super) fn new(deadline: CallDeadline, budget: Duration) -> Self {
        let share = Cell::new(Share {
            resumed: Instant::now(),
            ran: Duration::ZERO,
            waited: Duration::ZERO,
            budget,
        });
        Self { deadline, share }
    }
}

impl TimeLimit for Yielding {
    fn is_optional(&self) -> bool {
        true
    }

    fn left(&self) -> Option<Duration> {
        let (share, now) = (self.share.get(), Instant::now());
        if share.is_due(now) {
            thread::yield_now();
            if now.elapsed() > YIELD_INTERVAL {
                #[expect(clippy::disallowed_methods, reason = "the pause itself is the purpose")]
                thread::sleep(PAUSE);
            }
            self.share.set(share.after(now, Instant::now()));
        }
        Some(self.deadline.left())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns how long a trace of this much work waits when each yield finds the processor in demand.
    fn waited(work: Duration, budget: Duration) -> Duration {
        let mut share = Yielding::new(CallDeadline::at(Instant::now()), budget)
            .share
            .get();
        let mut now = share.resumed;
        for _ in 0..work.as_micros() / 10 {
            now += Duration::from_micros(10);
            if share.is_due(now) {
                share = share.after(now, now + PAUSE);
                now += PAUSE;
            }
        }
        share.waited
    }

    #[test]
    fn a_trace_on_a_busy_machine_waits_in_proportion_to_its_work_and_within_its_budget() {
        let ms = Duration::from_millis;
        assert_eq!(waited(Duration::from_micros(40), ms(2_500)), ms(0));
        assert_eq!(waited(ms(10), ms(2_500)), ms(160));
        assert_eq!(waited(ms(1_000), ms(2_500)), ms(2_500));
    }
}
