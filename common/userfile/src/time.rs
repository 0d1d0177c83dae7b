//! Moments and durations as text.

use std::time::{Duration, SystemTime};

use jiff::Timestamp;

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
    text.parse::<Timestamp>().map(SystemTime::from)
}

/// Writes a duration such as `1m 30s`, which [`crate::value::duration`] reads back.
pub fn format_duration(duration: Duration) -> String {
    jiff::fmt::friendly::SpanPrinter::new().unsigned_duration_to_string(&duration)
}

/// A moment after the year 9999, which a block can name, becomes the last one with a date.
fn timestamp(time: SystemTime) -> Timestamp {
    Timestamp::try_from(time).unwrap_or(Timestamp::MAX)
}
