//! Values as people type them.

use std::time::Duration;

/// Parses a duration with its unit, in any letter case. `M` stays a month and `m` a minute.
///
/// # Errors
/// The parser's explanation.
pub fn duration(text: &str) -> Result<Duration, humantime::DurationError> {
    let text = text.trim();
    humantime::parse_duration(text).or_else(|_| humantime::parse_duration(&text.to_lowercase()))
}

/// Parses a whole number: decimal, or hexadecimal with `0x` as a genesis and JSON-RPC show it.
///
/// # Errors
/// The expected form.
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
