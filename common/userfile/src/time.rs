//! Moments and durations as text.

use std::time::{Duration, SystemTime};

use jiff::{Timestamp, fmt::friendly::SpanPrinter};

pub(crate) const DAY_SECS: u64 = 86_400;

/// Writes a moment such as `2026-01-01T00:02:05Z`.
pub fn format_rfc3339_seconds(time: SystemTime) -> String {
    format!("{:.0}", timestamp(time))
}

/// Writes a moment such as `2026-01-01T00:02:05.000Z`. Such texts sort as their moments do.
pub fn format_rfc3339_millis(time: SystemTime) -> String {
    format!("{:.3}", timestamp(time))
}

/// Reads a moment with its offset from UTC.
///
/// # Errors
/// When the text is no such moment.
pub fn parse_rfc3339(text: &str) -> Result<SystemTime, jiff::Error> {
    text.parse::<Timestamp>().and_then(SystemTime::try_from)
}

/// Writes a duration such as `1m 30s` or `7d`, which [`crate::value::duration`] reads back.
pub fn format_duration(duration: Duration) -> String {
    // jiff prints a plain duration in hours at most, because a day of the calendar can have 23.
    let days = duration.as_secs() / DAY_SECS;
    let rest = duration.saturating_sub(Duration::from_secs(days * DAY_SECS));
    let rest_text = SpanPrinter::new().unsigned_duration_to_string(&rest);

    match days {
        0 => rest_text,
        _ if rest.is_zero() => format!("{days}d"),
        _ => format!("{days}d {rest_text}"),
    }
}

/// A moment after the year 9999, which a block can name, becomes the last one with a date.
fn timestamp(time: SystemTime) -> Timestamp {
    Timestamp::try_from(time).unwrap_or(Timestamp::MAX)
}

#[cfg(test)]
mod tests;
