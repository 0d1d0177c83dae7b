//! Values as people type them.

use std::time::Duration;

use jiff::{Span, fmt::friendly::SpanParser};

use crate::time::DAY_SECS;

/// A month is 30.44 days and a year 365.25, as in systemd. Stored settings depend on these lengths.
const MONTH_SECS: u64 = 2_630_016;
const YEAR_SECS: u64 = 31_557_600;

/// Parses a duration such as `1h 30m` or `7days`, in any letter case. Only `0` needs no unit.
///
/// What readers take in two ways is refused: `30M` is minutes or months, and `1,500s` is a second
/// and a half or 25 minutes.
///
/// # Errors
/// When the text is not such a duration. The error describes the expected form.
pub fn duration(text: &str) -> Result<Duration, &'static str> {
    const EXPECTED: &str = "expected a time with its unit, such as 5s or 250ms";

    let text = text.trim();
    if text == "0" {
        return Ok(Duration::ZERO);
    }

    let mut units = text.split(|c: char| !c.is_alphabetic());
    if units.any(|unit| unit == "M") {
        return Err("the unit M is ambiguous; write m for minutes, or months");
    }
    if text.contains(',') {
        return Err("a comma in a time is ambiguous; write 1.5s or 1500ms");
    }

    sum_of_terms(&text.to_ascii_lowercase()).ok_or(EXPECTED)
}

/// Adds up terms such as `1.5d`. Stored settings have fractions of days, and units in any order,
/// both of which jiff refuses in a whole span.
fn sum_of_terms(mut text: &str) -> Option<Duration> {
    let length = |span: String| length_of(&SpanParser::new().parse_span(span).ok()?);
    let mut nanos = 0_u64;
    loop {
        let (count, rest) = text.split_at(text.find(char::is_alphabetic)?);
        text = rest.trim_start_matches(char::is_alphabetic);
        let unit = rest.strip_suffix(text)?;

        let billionths = length(format!("{}s", count.trim()))?.as_nanos();
        let term = billionths * length(format!("1{unit}"))?.as_nanos() / 1_000_000_000;
        nanos = nanos.checked_add(term.try_into().ok()?)?;
        if text.is_empty() {
            return Some(Duration::from_nanos(nanos));
        }
    }
}

/// Returns the length of a span that starts at no particular date, or `None` if it is negative.
fn length_of(span: &Span) -> Option<Duration> {
    let units: [(i64, Duration); 10] = [
        (span.get_years().into(), Duration::from_secs(YEAR_SECS)),
        (span.get_months().into(), Duration::from_secs(MONTH_SECS)),
        (span.get_weeks().into(), Duration::from_secs(7 * DAY_SECS)),
        (span.get_days().into(), Duration::from_secs(DAY_SECS)),
        (span.get_hours().into(), Duration::from_hours(1)),
        (span.get_minutes(), Duration::from_mins(1)),
        (span.get_seconds(), Duration::from_secs(1)),
        (span.get_milliseconds(), Duration::from_millis(1)),
        (span.get_microseconds(), Duration::from_micros(1)),
        (span.get_nanoseconds(), Duration::from_nanos(1)),
    ];

    // jiff limits each unit to 20,000 years, so the sum cannot overflow.
    let nanos = units
        .into_iter()
        .map(|(count, unit)| Some(u128::try_from(count).ok()? * unit.as_nanos()));
    nanos.sum::<Option<u128>>().map(Duration::from_nanos_u128)
}

/// Parses a whole number: decimal, or hexadecimal with `0x` as a genesis and JSON-RPC show it.
///
/// # Errors
/// When the text is not such a number. The error describes the expected form.
pub fn number(text: &str) -> Result<u64, &'static str> {
    let text = text.trim();
    let parsed = match hex_digits(text) {
        Some(digits) if !digits.starts_with('+') => u64::from_str_radix(digits, 16),
        _ => text.parse(),
    };
    parsed.map_err(|_| "expected a whole number below 2^64, such as 4242 or 0x1092")
}

/// Returns what follows `0x` or `0X`.
pub fn hex_digits(text: &str) -> Option<&str> {
    text.strip_prefix("0x").or_else(|| text.strip_prefix("0X"))
}

/// Returns the entries of a list of URLs, addresses or keys.
///
/// Any number of commas, spaces and line ends separates two entries. So does a byte order mark,
/// which `$(cat FILE…)` leaves in the text.
pub fn list(text: &str) -> impl Iterator<Item = &str> {
    let is_separator = |c: char| c == ',' || c == '\u{feff}' || c.is_whitespace();
    text.split(is_separator).filter(|entry| !entry.is_empty())
}

/// Returns the entries of a [`list`] joined by commas, which is the form that libraries read.
pub fn comma_separated(text: &str) -> String {
    Vec::from_iter(list(text)).join(",")
}

/// Parses a size as Docker writes it: a number and b, k, m or g.
pub fn size(text: &str) -> Option<u64> {
    let text = text.trim();
    let digits = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let unit = match text[digits.len()..].to_ascii_lowercase().as_str() {
        "" | "b" => 1,
        "k" | "kb" | "ki" | "kib" => 1 << 10,
        "m" | "mb" | "mi" | "mib" => 1 << 20,
        "g" | "gb" | "gi" | "gib" => 1 << 30,
        "t" | "tb" | "ti" | "tib" => 1 << 40,
        _ => return None,
    };
    digits.trim_end().parse::<u64>().ok()?.checked_mul(unit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_has_its_value_in_every_unit() {
        let cases = [
            ("0", 0),
            ("0ms", 0),
            ("500ms", 500),
            ("2000us", 2),
            ("3000000ns", 3),
            ("1.5s", 1_500),
            ("1m30s", 90_000),
            ("30 min", 1_800_000),
            ("1.5h", 5_400_000),
            ("36h", 129_600_000),
            ("1.5d", 129_600_000),
            ("30m 1h", 5_400_000),
            ("1day 2h", 93_600_000),
            ("7days", 604_800_000),
            ("2weeks", 1_209_600_000),
            ("1month", 2_630_016_000),
            ("1year", 31_557_600_000),
            ("1year 2months 3days 4h 5m 6s 7ms", 37_091_538_007),
        ];
        for (text, millis) in cases {
            assert_eq!(duration(text), Ok(Duration::from_millis(millis)), "{text}");
        }
    }

    #[test]
    fn a_duration_that_is_ambiguous_negative_or_endless_is_refused() {
        for text in [
            "",
            "s",
            "1,500s",
            "1 500ms",
            "1:30",
            "PT30S",
            "-5s",
            "5s ago",
            "5s later",
            "18446744073709551615s",
        ] {
            assert!(duration(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_list_has_the_same_entries_with_any_separator() {
        for text in [
            "a,b",
            "a b",
            " a, b, ",
            "a\r\nb\r\n",
            "a,,\tb",
            "\u{feff}a\n\u{feff}b",
        ] {
            assert_eq!(Vec::from_iter(list(text)), ["a", "b"], "{text:?}");
        }
    }

    #[test]
    fn sizes_are_read_as_docker_writes_them() {
        let cases = [
            ("512m", Some(512 << 20)),
            ("2G", Some(2 << 30)),
            ("2 GiB", Some(2 << 30)),
            ("100", Some(100)),
            ("1.5g", None),
            ("m", None),
            ("512x", None),
            ("99999999999g", None),
        ];
        for (text, bytes) in cases {
            assert_eq!(size(text), bytes, "{text}");
        }
    }
}
