//! Files of settings: TOML, or `KEY=VALUE` lines as shells, systemd and Compose read them.

use std::{
    io,
    path::{Path, PathBuf},
};

use toml::de::{DeTable, DeValue};

use crate::catalogue::Role;

/// The maximum size of a settings file: a hundred times what all settings take.
const MAX_BYTES: u64 = 1 << 20;
/// Starts a line of TOML that is read like any other, but is a comment to release 0.7. That release
/// refuses a file with an unknown key, which would prevent a rollback.
pub const SINCE_0_8: &str = "#since-0.8 ";

/// A settings file that cannot be read or parsed.
#[derive(Debug, thiserror::Error)]
#[error("{}: {fault}", path.display())]
pub struct SettingsFileError {
    pub path: PathBuf,
    pub fault: SettingsFileFault,
}

/// What is wrong with a file. No fault quotes a value, which may be a secret.
#[derive(Debug, thiserror::Error)]
pub enum SettingsFileFault {
    /// The file cannot be read.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The file is not valid TOML, or has a value of an unsupported type.
    #[error("line {line}: {detail}")]
    Toml {
        line: usize,
        /// The parser's explanation.
        detail: String,
    },
    /// A table is not that of a role.
    #[error("unknown table [{name}]; the tables are [registry], [gateway] and [node]")]
    Table { name: String },
    /// Two keys in one table are different spellings of the same setting.
    #[error("{name} is set twice; keep one")]
    Twice { name: String },
    /// A line of an env file is not an assignment.
    #[error("line {line}: expected KEY=VALUE")]
    Line { line: usize },
    /// A file whose name does not say its form is valid in neither.
    #[error("{as_env}; or, if the file is TOML, {as_toml}")]
    Neither {
        as_env: Box<Self>,
        as_toml: Box<Self>,
    },
}

/// A setting in a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SettingsFileEntry {
    /// The role whose table contains the entry. `None` at the top level, where the entry applies to
    /// every role that has the setting.
    pub enclosing_role_table: Option<Role>,
    /// The name of the setting's variable.
    pub variable_name: String,
    /// The value, as a variable would hold it.
    pub value: String,
    /// The entry's line number, if the value is empty and the file is TOML.
    pub(crate) empty_value_line_number: Option<usize>,
}

/// The settings of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SettingsFile {
    /// The file's path, or that of the original if a copy was read.
    pub path: PathBuf,
    pub text: String,
    /// The settings in the file.
    pub entries: Vec<SettingsFileEntry>,
}

impl SettingsFile {
    /// Reads a TOML or env file. The ending `.toml` or `.env` determines the format. With any other
    /// name, valid TOML is read as TOML, and everything else as an env file.
    ///
    /// # Errors
    /// When the file cannot be read or parsed.
    pub fn read(path: &Path) -> Result<Self, SettingsFileError> {
        Self::read_as(path, path)
    }

    /// Reads the file at `copy` as if it were at `origin`. See [`Self::read`].
    ///
    /// # Errors
    /// As [`Self::read`].
    pub fn read_as(copy: &Path, origin: &Path) -> Result<Self, SettingsFileError> {
        let read = || {
            Self::parse(
                std::path::absolute(origin)?,
                axolotl_userfile::read_up_to(copy, MAX_BYTES)?,
            )
        };
        read().map_err(|fault| SettingsFileError {
            path: copy.to_owned(),
            fault,
        })
    }

    /// Parses the text of the file at `path`.
    pub(crate) fn parse(path: PathBuf, text: String) -> Result<Self, SettingsFileFault> {
        let is_toml = path
            .extension()
            .is_some_and(|extension| extension.eq_ignore_ascii_case("toml"));
        let is_env = path.as_os_str().as_encoded_bytes().ends_with(b".env");

        let entries = match (is_toml, is_env) {
            (true, _) => toml_entries(&text)?,
            (_, true) => env_entries(&text)?,
            _ => entries_of_either_form(&text)?,
        };
        Ok(Self {
            path,
            text,
            entries,
        })
    }

    /// Returns the value of a setting in a table, or at the top level. The last entry wins, and an
    /// empty value counts as unset.
    pub(crate) fn get(&self, table: Option<Role>, name: &str) -> Option<&str> {
        let entry = self
            .entries
            .iter()
            .rfind(|entry| entry.enclosing_role_table == table && entry.variable_name == name)?;
        Some(entry.value.as_str()).filter(|value| !value.is_empty())
    }
}

/// Reads a file whose name does not say its form.
fn entries_of_either_form(text: &str) -> Result<Vec<SettingsFileEntry>, SettingsFileFault> {
    let is_among = |entry: &SettingsFileEntry, others: &[SettingsFileEntry]| {
        let mut others = others.iter();
        others.any(|other| other.variable_name == entry.variable_name && other.value == entry.value)
    };

    match (toml_entries(text), env_entries(text)) {
        // `KEY=""` is valid in both forms, and only in an env file does it unset any setting.
        (Ok(toml), Ok(env)) if toml.iter().all(|entry| is_among(entry, &env)) => Ok(env),
        (Err(SettingsFileFault::Toml { .. }), Ok(env)) => Ok(env),
        (Err(toml @ SettingsFileFault::Toml { .. }), Err(env)) => Err(SettingsFileFault::Neither {
            as_env: Box::new(env),
            as_toml: Box::new(toml),
        }),
        (toml, _) => toml,
    }
}

fn toml_entries(text: &str) -> Result<Vec<SettingsFileEntry>, SettingsFileFault> {
    let uncommented: String = text
        .split_inclusive('\n')
        .map(|line| line.strip_prefix(SINCE_0_8).unwrap_or(line))
        .collect();
    let text = uncommented.as_str();

    let line_ends: Vec<usize> = text.match_indices('\n').map(|(offset, _)| offset).collect();
    let line_of = |offset: usize| line_ends.partition_point(|end| *end < offset) + 1;
    let fault = |offset: usize, detail: &str| SettingsFileFault::Toml {
        line: line_of(offset),
        detail: detail.to_owned(),
    };

    let top = DeTable::parse(text)
        .map_err(|error| fault(error.span().map_or(0, |span| span.start), error.message()))?;

    let mut entries: Vec<SettingsFileEntry> = Vec::new();
    let mut tables = vec![(None, top.get_ref())];
    while let Some((table, fields)) = tables.pop() {
        for (key, value) in fields {
            let key = key.get_ref().as_ref();

            // A table at the top level holds the settings of one role.
            if let (None, DeValue::Table(inner)) = (table, value.get_ref()) {
                let role = Role::SERVICES
                    .into_iter()
                    .find(|role| role.name().eq_ignore_ascii_case(key));
                let name = key.to_owned();
                tables.push((Some(role.ok_or(SettingsFileFault::Table { name })?), inner));
                continue;
            }

            let name = key.to_uppercase().replace('-', "_");
            let is_duplicate = entries
                .iter()
                .any(|entry| entry.enclosing_role_table == table && entry.variable_name == name);
            if is_duplicate {
                return Err(SettingsFileFault::Twice { name });
            }

            let offset = value.span().start;
            let unsupported_type = || {
                fault(
                    offset,
                    "expected a string, a number, true, false or a list of these",
                )
            };
            let value = text_of(value.get_ref()).ok_or_else(unsupported_type)?;
            let empty_value_line = value.is_empty().then(|| line_of(offset));
            entries.push(SettingsFileEntry {
                enclosing_role_table: table,
                variable_name: name,
                value,
                empty_value_line_number: empty_value_line,
            });
        }
    }
    Ok(entries)
}

/// Returns a TOML value as a variable would hold it, or `None` if its type is not supported.
fn text_of(value: &DeValue<'_>) -> Option<String> {
    Some(match value {
        DeValue::String(text) => text.to_string(),
        DeValue::Integer(number) => i128::from_str_radix(number.as_str(), number.radix())
            .ok()?
            .to_string(),
        DeValue::Float(number) => number.as_str().to_owned(),
        DeValue::Boolean(boolean) => boolean.to_string(),
        DeValue::Array(items) => {
            let items: Option<Vec<String>> =
                items.iter().map(|item| text_of(item.get_ref())).collect();
            items?.join(",")
        }
        DeValue::Datetime(_) | DeValue::Table(_) => return None,
    })
}

fn env_entries(text: &str) -> Result<Vec<SettingsFileEntry>, SettingsFileFault> {
    let mut entries = Vec::new();
    for (line, content) in (1..).zip(text.lines().map(str::trim)) {
        if content.is_empty() || content.starts_with(['#', ';']) {
            continue;
        }

        let content = content.trim_prefix("export ");
        let (name, value) = content
            .split_once('=')
            .ok_or(SettingsFileFault::Line { line })?;
        entries.push(SettingsFileEntry {
            enclosing_role_table: None,
            variable_name: name.trim().to_owned(),
            value: env_value(value).to_owned(),
            empty_value_line_number: None,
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
    let comment_start = [" #", "\t#"]
        .into_iter()
        .filter_map(|mark| text.find(mark))
        .min();
    quoted.unwrap_or_else(|| text[..comment_start.unwrap_or(text.len())].trim())
}

#[cfg(test)]
mod tests;
