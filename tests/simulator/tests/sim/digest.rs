//! A digest of all effects of a run, which shows that a refactoring has changed no behaviour.
//!
//! With `AXOLOTL_SIM_DIGESTS=FILE`, each run appends its seed, its number of effects and their
//! digest to the file. Names of types, variants and fields are left out, so a rename changes no
//! digest.

use std::{
    fmt::Debug,
    fs::OpenOptions,
    hash::{DefaultHasher, Hash, Hasher},
    io::Write,
    mem::discriminant,
    path::PathBuf,
};

use super::net::Micros;

pub(crate) struct EffectDigest {
    /// Where the digest goes. Without a file nothing is computed, because formatting is slow.
    file: Option<PathBuf>,
    hasher: DefaultHasher,
    effects: u64,
}

impl EffectDigest {
    pub(crate) fn from_environment() -> Self {
        Self {
            file: std::env::var_os("AXOLOTL_SIM_DIGESTS").map(PathBuf::from),
            hasher: DefaultHasher::new(),
            effects: 0,
        }
    }

    /// Adds an effect that a node or registry performs. The effect must be an enum.
    pub(crate) fn add(&mut self, now: Micros, performer: usize, effect: &impl Debug) {
        if self.file.is_none() {
            return;
        }

        // Block bytes contain escaped quotation marks, which must not pass for the end of a string.
        let text = format!("{effect:?}")
            .replace(r"\\", r"\x5c")
            .replace(r#"\""#, r"\x22");
        (now, performer, discriminant(effect), values_in(&text)).hash(&mut self.hasher);
        self.effects += 1;
    }

    /// Adds bytes as they go to a disk or over the wire.
    pub(crate) fn add_bytes(&mut self, bytes: &[u8]) {
        if self.file.is_some() {
            self.hasher.write(bytes);
        }
    }

    pub(crate) fn write(&self, seed: u64) {
        let Some(path) = &self.file else {
            return;
        };

        // Runs end on several threads, and a single write keeps their lines apart.
        let line = format!("{seed} {} {:016x}\n", self.effects, self.hasher.finish());
        let file = OpenOptions::new().create(true).append(true).open(path);
        file.unwrap().write_all(line.as_bytes()).unwrap();
    }
}

/// Returns the strings, numbers, hashes and booleans in the `Debug` form of a value.
fn values_in(text: &str) -> Vec<&str> {
    let is_value = |word: &&str| {
        let is_number = word.starts_with(|c: char| c.is_ascii_digit());
        let is_hash = word.len() >= 8 && word.chars().all(|c| c.is_ascii_hexdigit());
        is_number || is_hash || ["true", "false", "None"].contains(word)
    };

    let mut values = Vec::new();
    for (index, part) in text.split('"').enumerate() {
        let is_quoted = index % 2 == 1;
        if is_quoted {
            values.push(part);
        } else {
            let words = part.split(|c: char| !c.is_alphanumeric() && c != '_');
            values.extend(words.filter(is_value));
        }
    }
    values
}
