//! Parsers for declarations. Each takes a value as people type it, or says what it expects.

use std::{
    fmt::Display, net::IpAddr, ops::RangeInclusive, path::PathBuf, str::FromStr, time::Duration,
};

use axolotl_userfile::time::format_duration;
use axolotl_userfile::value;
use clap::builder::{OsStringValueParser, TypedValueParser, ValueParser};

/// A type that clap can store as a parsed value.
pub trait Parsed: Clone + Send + Sync + 'static {}

impl<T: Clone + Send + Sync + 'static> Parsed for T {}

/// Returns a parser whose only error is "expected …".
pub fn expecting<T: Parsed>(
    expected: impl Display,
    parse: impl Fn(&str) -> Option<T> + Parsed,
) -> ValueParser {
    let error = format!("expected {expected}");
    ValueParser::new(move |text: &str| parse(text.trim()).ok_or_else(|| error.clone()))
}

/// Parses a type whose own error does not say what is expected, ignoring letter case.
pub fn parsed<T: Parsed + FromStr>(expected: &'static str) -> ValueParser {
    expecting(expected, |text| text.to_ascii_lowercase().parse::<T>().ok())
}

/// Takes a text that passes a check.
pub fn text(expected: &'static str, is_valid: fn(&str) -> bool) -> ValueParser {
    expecting(expected, move |text| {
        is_valid(text).then(|| text.to_owned())
    })
}

/// Parses one of these names, in any letter case.
pub fn choice<T: Parsed>(choices: &'static [(&'static str, T)]) -> ValueParser {
    let names: Vec<&str> = choices.iter().map(|(name, _)| *name).collect();
    expecting(names.join(" or "), move |text| {
        choices
            .iter()
            .find(|(name, _)| name.eq_ignore_ascii_case(text))
            .map(|(_, value)| value.clone())
    })
}

/// Parses `true` or `false`, also spelled `yes`, `on`, `1` and their opposites.
pub fn boolean() -> ValueParser {
    expecting("true or false", |text| {
        match text.to_ascii_lowercase().as_str() {
            "true" | "yes" | "on" | "1" => Some(true),
            "false" | "no" | "off" | "0" => Some(false),
            _ => None,
        }
    })
}

/// Parses a number within bounds.
pub fn within<T: Parsed + FromStr + PartialOrd + Display>(
    what: &str,
    range: RangeInclusive<T>,
) -> ValueParser {
    let expected = format!("{what} from {} to {}", range.start(), range.end());
    expecting(expected, move |text| {
        text.parse::<T>()
            .ok()
            .filter(|number| range.contains(number))
    })
}

/// Parses a whole number with a lower bound.
pub fn at_least<T: Parsed + FromStr + PartialOrd + Display>(least: T) -> ValueParser {
    expecting(format!("a whole number from {least}"), move |text| {
        text.parse::<T>().ok().filter(|number| *number >= least)
    })
}

/// Parses a port; with 0, the system chooses one.
pub fn port() -> ValueParser {
    parsed::<u16>("a port, 0 to 65535")
}

/// The allowed values for the first of the nodes' ports.
const PORT_BASES: RangeInclusive<u16> = 1_024..=65_000;

/// Parses the first of the ports that nodes get.
pub fn port_base() -> ValueParser {
    within("a port", PORT_BASES)
}

/// Parses like [`port_base`], but also accepts 0, with which the system chooses each port.
pub fn port_base_or_any() -> ValueParser {
    expecting("a port, 1024 to 65000, or 0 for free ports", |text| {
        let port: u16 = text.parse().ok()?;
        (port == 0 || PORT_BASES.contains(&port)).then_some(port)
    })
}

/// Parses an IP address.
pub fn ip() -> ValueParser {
    parsed::<IpAddr>("an IP address")
}

/// Parses a duration with a lower bound.
pub fn time_from(least: Duration) -> ValueParser {
    time(least..=Duration::MAX)
}

/// Parses a duration within bounds.
pub fn time(range: RangeInclusive<Duration>) -> ValueParser {
    ValueParser::new(move |text: &str| match value::duration(text) {
        Ok(time) if time < *range.start() => Err(format!(
            "must be at least {}",
            format_duration(*range.start())
        )),
        Ok(time) if time > *range.end() => {
            Err(format!("must be at most {}", format_duration(*range.end())))
        }
        Ok(time) => Ok(time),
        Err(expected) => Err(expected.to_owned()),
    })
}

/// Parses a size in bytes. Less than `least` is most likely a number without its unit.
pub fn size(least: u64) -> ValueParser {
    let expected = format!("a size such as 512m or 20g, {} MiB at least", least >> 20);
    expecting(expected, move |text| {
        value::size(text).filter(|size| *size >= least)
    })
}

/// Takes a path that may be empty.
pub fn optional_path() -> ValueParser {
    ValueParser::new(OsStringValueParser::new().map(PathBuf::from))
}
