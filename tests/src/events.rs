//! The registry's events, read as a whole.

use std::time::Duration;

use anyhow::{Context, ensure};
use axolotl_common::registry_api::{Event, EventKind};

/// The length of a day. Event times are compared modulo this length.
pub const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// Timeout for the first event. There always is one, for the registry's own start.
const FIRST_EVENT_TIMEOUT: Duration = Duration::from_secs(10);
/// A stream that gives nothing more for this long has given everything.
const IDLE_TIMEOUT: Duration = Duration::from_millis(300);

/// Returns everything that `GET /events` gives at once, oldest first.
///
/// # Errors
/// When the registry does not answer, or an event cannot be read.
pub async fn read(http: &reqwest::Client, registry: &str) -> anyhow::Result<Vec<Event>> {
    let mut response = http.get(format!("{registry}/events")).send().await?;
    ensure!(
        response.status().is_success(),
        "/events: {}",
        response.status()
    );
    let mut text = Vec::new();
    let mut limit = FIRST_EVENT_TIMEOUT;
    while let Ok(Ok(Some(chunk))) = tokio::time::timeout(limit, response.chunk()).await {
        text.extend_from_slice(&chunk);
        limit = IDLE_TIMEOUT;
    }
    ensure!(
        !text.is_empty(),
        "/events gave nothing within {FIRST_EVENT_TIMEOUT:?}"
    );
    let text = String::from_utf8(text).context("events are UTF-8")?;
    // The stream goes on: what follows the last empty line is not complete.
    let whole = text.rfind("\n\n").map_or("", |end| &text[..end]);
    whole
        .lines()
        .filter_map(|line| line.strip_prefix("data: "))
        .map(|data| serde_json::from_str(data).with_context(|| data.to_owned()))
        .collect()
}

/// Checks, by the order of events, that no validator was removed while it was the leader.
///
/// # Errors
/// With the event that says so.
pub fn leaders_stay(events: &[Event]) -> anyhow::Result<()> {
    let mut leader = None;
    for event in events {
        match event.kind {
            EventKind::Leader => leader = event.node.as_ref(),
            EventKind::Epoch => {
                let why = event.data.as_ref().map(|data| &data["why"]);
                let leaves = why.filter(|why| why["code"] == "leaves" || why["code"] == "surplus");
                let is_leader_removed = leader.is_some_and(|node| {
                    leaves.is_some_and(|why| why["data"]["node"] == node.as_str())
                });
                ensure!(
                    !is_leader_removed,
                    "the leader was taken out: {}",
                    event.message
                );
            }
            _ => {}
        }
    }
    Ok(())
}

/// Returns the time of day of an RFC 3339 time in UTC.
///
/// # Errors
/// When `time` does not have that format.
pub fn time_of_day(time: &str) -> anyhow::Result<Duration> {
    let read = || {
        let clock = time.split_once('T')?.1.strip_suffix('Z')?;
        let mut parts = clock.split(':');
        let hours = parts.next()?;
        let minutes = parts.next()?;
        let seconds: f64 = parts.next()?.parse().ok()?;
        let whole = hours.parse::<u32>().ok()? * 60 + minutes.parse::<u32>().ok()?;
        Duration::try_from_secs_f64(f64::from(whole) * 60.0 + seconds).ok()
    };
    read().with_context(|| format!("{time:?} is no time"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_of_day_is_parsed_from_a_timestamp_and_malformed_timestamps_are_refused()
    -> anyhow::Result<()> {
        let millis = |time| anyhow::Ok(time_of_day(time)?.as_millis());
        assert_eq!(millis("2026-11-26T00:01:02.5Z")?, 62_500);
        assert_eq!(millis("2026-11-26T23:59:59Z")?, DAY.as_millis() - 1_000);
        for time in ["", "2026-11-26", "2026-11-26T00:01Z", "2026-11-26T00:01:02"] {
            assert!(time_of_day(time).is_err(), "{time}");
        }
        Ok(())
    }
}
