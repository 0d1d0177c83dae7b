//! Files of settings: TOML, or `KEY=VALUE` lines as shells, systemd and Compose read them.

use std::{
    io,
    path::{Path, PathBuf},
};

use toml::de::{DeTable, DeValue};

use crate::catalogue::Role;

/// Largest file, bytes: a hundred times what all settings take.
const MAX_BYTES: u64 = 1 << 20;

/// Why a file holds no settings.
#[derive(Debug, thiserror::Error)]
#[error("{}: {fault}", path.display())]
pub struct FileError {
    /// The file.
    pub path: PathBuf,
    /// Cause.
    pub fault: FileFault,
}

/// What is wrong with a file. No fault quotes a value, which may be a secret.
#[derive(Debug, thiserror::Error)]
pub enum FileFault {
    /// It cannot be read.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// It is not TOML.
    #[error("line {line}: {detail}")]
    Toml {
        /// Line number.
        line: usize,
        /// The parser's explanation.
        detail: String,
    },
    /// A table is not that of a role.
    #[error("unknown table [{name}]; the tables are [registry], [gateway] and [node]")]
    Table {
        /// Its name.
        name: String,
    },
    /// Two spellings of a key.
    #[error("{name} is set twice; keep one")]
    Twice {
        /// The setting.
        name: String,
    },
    /// A line of an env file is not an assignment.
    #[error("line {line}: expected KEY=VALUE")]
    Line {
        /// Line number.
        line: usize,
    },
}

/// A setting in a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The role in whose table it stands; `None` at the top level, where it applies to every role that has it.
    pub table: Option<Role>,
    /// Name of its variable.
    pub name: String,
    /// Its value, as a variable would hold it.
    pub value: String,
    /// Its line, if it is an empty value in a TOML file.
    pub(crate) empty_at: Option<usize>,
}

/// The settings of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SettingsFile {
    /// Where it was read.
    pub path: PathBuf,
    /// Its text.
    pub text: String,
    /// Its settings.
    pub entries: Vec<Entry>,
}

impl SettingsFile {
    /// Reads a file: TOML or an env file, by the ending `.toml` or `.env`, and else by its text.
    ///
    /// # Errors
    /// When it cannot be read or parsed.
    pub fn read(path: &Path) -> Result<Self, FileError> {
        Self::read_as(path, path)
    }

    /// As [`Self::read`], from a copy of the file at `origin`.
    ///
    /// # Errors
    /// As [`Self::read`].
    pub fn read_as(copy: &Path, origin: &Path) -> Result<Self, FileError> {
        let read = || {
            Self::parse(
                std::path::absolute(origin)?,
                axolotl_userfile::read_up_to(copy, MAX_BYTES)?,
            )
        };
        read().map_err(|fault| FileError {
            path: copy.to_owned(),
            fault,
        })
    }

    /// Parses the text of the file at `path`.
    pub(crate) fn parse(path: PathBuf, text: String) -> Result<Self, FileFault> {
        let is_toml = path
            .extension()
            .is_some_and(|end| end.eq_ignore_ascii_case("toml"));
        let is_env = path.as_os_str().as_encoded_bytes().ends_with(b".env");
        let entries = if is_toml || (!is_env && looks_like_toml(&text)) {
            toml_entries(&text)?
        } else {
            env_entries(&text)?
        };
        Ok(Self {
            path,
            text,
            entries,
        })
    }

    /// Returns the value of a setting in a table, or at the top level. The last one counts, and an empty one is none.
    pub(crate) fn get(&self, table: Option<Role>, name: &str) -> Option<&str> {
        let entry = self
            .entries
            .iter()
            .rfind(|entry| entry.table == table && entry.name == name)?;
        Some(entry.value.as_str()).filter(|value| !value.is_empty())
    }
}

/// Whether a text has a table, a line such as `key = …`, or only lower-case keys. Variables are in upper case.
fn looks_like_toml(text: &str) -> bool {
    let mut lines = text.lines().map(str::trim_start);
    let is_key = |line: &str| {
        line.starts_with(char::is_lowercase) && line.contains(" =") && !line.starts_with("export ")
    };
    let has_only_keys = || {
        DeTable::parse(text).is_ok_and(|top| {
            top.get_ref()
                .keys()
                .all(|key| key.get_ref().starts_with(char::is_lowercase))
        })
    };
    lines.any(|line| line.starts_with('[') || is_key(line)) || has_only_keys()
}

fn toml_entries(text: &str) -> Result<Vec<Entry>, FileFault> {
    let line_ends: Vec<usize> = text.match_indices('\n').map(|(at, _)| at).collect();
    let line_of = |at: usize| line_ends.partition_point(|end| *end < at) + 1;
    let fault = |at: usize, detail: &str| FileFault::Toml {
        line: line_of(at),
        detail: detail.to_owned(),
    };
    let top = DeTable::parse(text)
        .map_err(|error| fault(error.span().map_or(0, |span| span.start), error.message()))?;
    let mut entries: Vec<Entry> = Vec::new();
    let mut tables = vec![(None, top.get_ref())];
    while let Some((table, fields)) = tables.pop() {
        for (key, value) in fields {
            let key = key.get_ref().as_ref();
            if let (None, DeValue::Table(inner)) = (table, value.get_ref()) {
                let role = Role::SERVICES
                    .into_iter()
                    .find(|role| role.name().eq_ignore_ascii_case(key));
                let name = key.to_owned();
                tables.push((Some(role.ok_or(FileFault::Table { name })?), inner));
                continue;
            }
            let name = key.to_uppercase().replace('-', "_");
            if entries
                .iter()
                .any(|entry| entry.table == table && entry.name == name)
            {
                return Err(FileFault::Twice { name });
            }
            let at = value.span().start;
            let expected = || {
                fault(
                    at,
                    "expected a string, a number, true, false or a list of these",
                )
            };
            let value = text_of(value.get_ref()).ok_or_else(expected)?;
            let empty_at = value.is_empty().then(|| line_of(at));
            entries.push(Entry {
                table,
                name,
                value,
                empty_at,
            });
        }
    }
    Ok(entries)
}

fn text_of(value: &DeValue<'_>) -> Option<String> {
    Some(match value {
        DeValue::String(text) => text.to_string(),
        DeValue::Integer(number) => i128::from_str_radix(number.as_str(), number.radix())
            .ok()?
            .to_string(),
        DeValue::Float(number) => number.as_str().to_owned(),
        DeValue::Boolean(truth) => truth.to_string(),
        DeValue::Array(items) => {
            let items: Option<Vec<String>> =
                items.iter().map(|item| text_of(item.get_ref())).collect();
            items?.join(",")
        }
        DeValue::Datetime(_) | DeValue::Table(_) => return None,
    })
}

fn env_entries(text: &str) -> Result<Vec<Entry>, FileFault> {
    let mut entries = Vec::new();
    for (line, content) in (1..).zip(text.lines().map(str::trim)) {
        if content.is_empty() || content.starts_with(['#', ';']) {
            continue;
        }
        let content = content.strip_prefix("export ").unwrap_or(content);
        let (name, value) = content.split_once('=').ok_or(FileFault::Line { line })?;
        entries.push(Entry {
            table: None,
            name: name.trim().to_owned(),
            value: env_value(value).to_owned(),
            empty_at: None,
        });
    }
    Ok(entries)
}

/// Returns a value without its quotes, or without a comment after it.
fn env_value(text: &str) -> &str {
    let quoted = ['"', '\''].into_iter().find_map(|quote| {
        let (inside, rest) = text.trim_start().strip_prefix(quote)?.split_once(quote)?;
        (rest.is_empty() || rest.trim_start().starts_with('#')).then_some(inside)
    });
    let comment = [" #", "\t#"]
        .into_iter()
        .filter_map(|mark| text.find(mark))
        .min();
    quoted.unwrap_or_else(|| text[..comment.unwrap_or(text.len())].trim())
}

#[cfg(test)]
mod tests;
