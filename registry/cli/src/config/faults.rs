//! Faults in settings, which are all reported at once.

use std::{fmt::Display, str::FromStr, time::Duration};

use axolotl_service::user_file;

/// All faults in the settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Faults(pub Vec<String>);

impl Display for Faults {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for fault in &self.0 {
            writeln!(f, "{fault}")?;
        }
        Ok(())
    }
}

impl std::error::Error for Faults {}

impl Faults {
    pub(super) fn add(&mut self, fault: String) {
        self.0.push(fault);
    }

    pub(super) fn parse<T: FromStr>(
        &mut self,
        name: &str,
        text: &str,
        expected: &str,
    ) -> Option<T> {
        let parsed = text.trim().parse().ok();
        if parsed.is_none() {
            self.add(format!("{name}={text:?}: expected {expected}"));
        }
        parsed
    }

    pub(super) fn duration(&mut self, name: &str, text: &str, min: Duration) -> Option<Duration> {
        match user_file::value::duration(text) {
            Ok(duration) if duration >= min => Some(duration),
            Ok(_) => {
                self.add(format!(
                    "{name}={text:?}: must be at least {}",
                    humantime::format_duration(min)
                ));
                None
            }
            Err(e) => {
                self.add(format!("{name}={text:?}: {e}; expected a time such as 5s"));
                None
            }
        }
    }

    /// Reads a size in bytes, as Docker writes it.
    pub(super) fn size(&mut self, name: &str, text: &str, min: u64) -> Option<u64> {
        let size = user_file::value::size(text).filter(|size| *size >= min);
        if size.is_none() {
            self.add(format!(
                "{name}={text:?}: expected a size such as 512m or 20g, {} MiB at least",
                min >> 20
            ));
        }
        size
    }

    pub(super) fn port(&mut self, name: &str, text: &str) -> Option<u16> {
        let expected = "a port from 1024 to 65000";
        let port = self.parse::<u16>(name, text, expected)?;
        if !(1_024..=65_000).contains(&port) {
            self.add(format!("{name}={text:?}: expected {expected}"));
            return None;
        }
        Some(port)
    }

    pub(super) fn choice<T: Copy>(
        &mut self,
        name: &str,
        text: &str,
        choices: &[(&str, T)],
    ) -> Option<T> {
        let chosen = choices
            .iter()
            .find(|(word, _)| word.eq_ignore_ascii_case(text.trim()));
        if chosen.is_none() {
            let words: Vec<&str> = choices.iter().map(|(word, _)| *word).collect();
            self.add(format!("{name}={text:?}: expected {}", words.join(" or ")));
        }
        chosen.map(|(_, value)| *value)
    }
}
