//! Waiting: on a condition with a deadline, never for a time that is hoped to be enough.

use std::time::{Duration, Instant};

use anyhow::anyhow;

/// The initial interval between polls of a condition.
pub const POLL: Duration = Duration::from_millis(20);
/// The longest interval between polls, reached in a long wait.
const SLOW_POLL: Duration = Duration::from_millis(200);

/// Returns the pause between polls after waiting this long. Most waits are for a timer, and polling
/// them at the first rate takes CPU from the clusters beside it. A soak run measures, so it does
/// not back off.
pub fn backoff(waited: Duration) -> Duration {
    if crate::soak() {
        POLL
    } else {
        (waited / 16).clamp(POLL, SLOW_POLL)
    }
}

/// Polls `condition` until it returns a value, for `deadline` at most.
///
/// While it does not hold, `condition` returns an error that describes what it saw.
///
/// # Errors
/// When the deadline passes, with what was waited for and what was seen last.
pub async fn until<T, F>(
    what: &str,
    deadline: Duration,
    condition: impl FnMut() -> F,
) -> anyhow::Result<T>
where
    F: Future<Output = anyhow::Result<T>>,
{
    poll(what, deadline, backoff, condition).await
}

/// Works like [`until`] with a fixed polling interval, for precise measurements.
///
/// # Errors
/// As [`until`].
pub async fn until_polling<T, F>(
    what: &str,
    deadline: Duration,
    interval: Duration,
    condition: impl FnMut() -> F,
) -> anyhow::Result<T>
where
    F: Future<Output = anyhow::Result<T>>,
{
    poll(what, deadline, |_| interval, condition).await
}

async fn poll<T, F>(
    what: &str,
    deadline: Duration,
    pause: impl Fn(Duration) -> Duration,
    mut condition: impl FnMut() -> F,
) -> anyhow::Result<T>
where
    F: Future<Output = anyhow::Result<T>>,
{
    let started_at = Instant::now();
    let end = started_at + deadline;
    let mut last_seen = "nothing yet".to_owned();
    loop {
        let remaining = end.saturating_duration_since(Instant::now());
        match tokio::time::timeout(remaining, condition()).await {
            Ok(Ok(value)) => return Ok(value),
            Ok(Err(error)) => last_seen = format!("{error:#}"),
            Err(_) => {}
        }
        if Instant::now() >= end {
            return Err(anyhow!(
                "waited {deadline:?} for {what}; last seen: {last_seen}"
            ));
        }

        // The pause between two polls of the condition.
        tokio::time::sleep(pause(started_at.elapsed())).await;
    }
}

/// Lets `span` go by because the span itself is what is tested or measured: load that runs that
/// long, a fault at a random moment.
pub async fn span(span: Duration) {
    tokio::time::sleep(span).await;
}
