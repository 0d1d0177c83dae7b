//! A replacement for the crate `futures-timer`, built on tokio's timers.
//!
//! libp2p takes its timers from `futures-timer`, which runs them all on one thread and wakes that
//! thread whenever a timer is set or dropped. Gossip sets a timer for each message and peer, so a
//! vote to three peers would wake the thread six times. Tokio's timers belong to the runtime that
//! polls them, which sets and drops them without waking anything.
//!
//! A [`Delay`] can be created anywhere, but must be polled within a tokio runtime, as all of libp2p
//! is here.

use std::{
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use tokio::time::{Instant, Sleep, sleep_until};

/// A future that resolves after a time.
#[derive(Debug)]
pub struct Delay {
    deadline: Instant,
    /// Created at the first poll, because a tokio timer cannot be created outside a runtime.
    timer: Option<Pin<Box<Sleep>>>,
}

impl Delay {
    /// Creates a future that resolves after `duration`.
    pub fn new(duration: Duration) -> Self {
        Self {
            deadline: Instant::now() + duration,
            timer: None,
        }
    }

    /// Makes the future resolve after `duration` from now, even if it has already resolved.
    pub fn reset(&mut self, duration: Duration) {
        self.deadline = Instant::now() + duration;
        if let Some(timer) = &mut self.timer {
            timer.as_mut().reset(self.deadline);
        }
    }
}

impl Future for Delay {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let Self { deadline, timer } = self.get_mut();
        let timer = timer.get_or_insert_with(|| Box::pin(sleep_until(*deadline)));
        timer.as_mut().poll(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_delay_takes_its_time_and_can_be_reset() {
        let ms = Duration::from_millis;
        let began = Instant::now();
        let mut delay = Delay::new(ms(20));
        (&mut delay).await;
        assert!(began.elapsed() >= ms(20));
        delay.reset(ms(20));
        (&mut delay).await;
        assert!(began.elapsed() >= ms(40), "it resolved before");
        let mut far = Delay::new(Duration::from_hours(1));
        far.reset(Duration::ZERO);
        far.await;
    }

    #[test]
    fn a_delay_can_be_created_outside_a_tokio_runtime() {
        let delay = Delay::new(Duration::ZERO);
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .build()
            .unwrap();
        runtime.block_on(delay);
    }
}
