//! Values as people type them.

use std::time::Duration;

/// Parses a duration with its unit, in any letter case. The unit `M` is refused: it means minutes
/// to some readers, and months to others.
///
/// # Errors
/// When the text is not such a duration. The error describes the expected form.
pub fn duration(text: &str) -> Result<Duration, &'static str> {
    let mut units = text.split(|c: char| !c.is_alphabetic());
    if units.any(|unit| unit == "M") {
        return Err("the unit M is ambiguous; write m for minutes, or months");
    }

    humantime::parse_duration(&text.trim().to_lowercase())
        .map_err(|_| "expected a time with its unit, such as 5s or 250ms")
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
