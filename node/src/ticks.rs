//! Timers for periodic checks. They tick at the same instants so that they share wake-ups, because
//! waking a thread costs more than most checks.

use std::{sync::LazyLock, time::Duration};

use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};

static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);

/// Returns a timer that ticks at once, and then at multiples of `period` from an origin that all
/// such timers share.
pub(crate) fn every(period: Duration) -> Interval {
    let mut timer = interval_at(*ORIGIN, period);
    timer.set_missed_tick_behavior(MissedTickBehavior::Skip);
    timer
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn timers_that_start_at_different_times_tick_together() {
        let period = Duration::from_millis(20);
        let first = every(period).tick().await;
        tokio::time::sleep(period / 3).await;
        let mut later = every(2 * period);
        later.tick().await;
        let apart = later.tick().await - first;
        assert_eq!(apart.as_nanos() % period.as_nanos(), 0);
    }
}
