//! Parses a credentials file: assignments as in `~/.aws/credentials`, the console's CSV file, or the
//! output of `aws configure export-credentials`. Pure.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::{CredentialsError, KEY_ID, SECRET, TOKEN, Values};

const KEY_ID_COLUMN: &str = "Access key ID";
const SECRET_COLUMN: &str = "Secret access key";
/// The console writes commas. A spreadsheet saves the file with the separator of its locale.
const CSV_SEPARATORS: [char; 3] = [',', ';', '\t'];

/// The default output of `aws configure export-credentials`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ExportedCredentials {
    access_key_id: String,
    secret_access_key: String,
    session_token: Option<String>,
}

pub(super) fn parse(content: &str, profile: Option<&str>) -> Result<Values, CredentialsError> {
    if content.trim_start().starts_with('{') {
        return parse_json(content);
    }

    let lines: Vec<&str> = content
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
        .collect();
    let is_csv_header = |line: &&str| column(line.split(CSV_SEPARATORS), KEY_ID_COLUMN).is_some();

    match lines.iter().position(is_csv_header) {
        Some(header) => parse_csv(lines[header], &lines[header + 1..]),
        None => parse_assignments(&lines, profile),
    }
}

fn parse_json(content: &str) -> Result<Values, CredentialsError> {
    // The parser's error is dropped, because it may quote a secret.
    let exported: ExportedCredentials =
        serde_json::from_str(content).map_err(|_| CredentialsError::Form)?;

    Ok(Values::from(
        [
            (KEY_ID, exported.access_key_id),
            (SECRET, exported.secret_access_key),
            (TOKEN, exported.session_token.unwrap_or_default()),
        ]
        .map(|(name, value)| (name.to_owned(), value.into())),
    ))
}

fn parse_csv(header: &str, rows: &[&str]) -> Result<Values, CredentialsError> {
    let separator = header.matches(CSV_SEPARATORS).next();
    let separator = separator.ok_or(CredentialsError::Form)?;

    let mut rows = rows
        .iter()
        .map(|row| Vec::from_iter(row.split(separator).map(unquoted)))
        .filter(|cells| cells.iter().any(|cell| !cell.is_empty()));
    let (Some(cells), None) = (rows.next(), rows.next()) else {
        return Err(CredentialsError::Rows);
    };
    if cells.len() != header.split(separator).count() {
        return Err(CredentialsError::Rows);
    }

    [(KEY_ID, KEY_ID_COLUMN), (SECRET, SECRET_COLUMN)]
        .into_iter()
        .map(|(name, title)| {
            let index = column(header.split(separator), title).ok_or(CredentialsError::Form)?;
            Ok((name.to_owned(), cells[index].to_owned().into()))
        })
        .collect()
}

fn column<'a>(mut titles: impl Iterator<Item = &'a str>, wanted: &str) -> Option<usize> {
    titles.position(|title| unquoted(title).eq_ignore_ascii_case(wanted))
}

/// Reads the assignments before the first section, and those of the `wanted` profile. Without
/// `wanted`, uses the only profile, or `default` if there are several.
fn parse_assignments(lines: &[&str], wanted: Option<&str>) -> Result<Values, CredentialsError> {
    let mut values = Values::new();
    let mut profiles = BTreeMap::<&str, Values>::new();
    let mut section = &mut values;
    for line in lines.iter().filter(|line| !line.starts_with(';')) {
        if let Some((name, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            let name = unquoted(name.trim().trim_start_matches("profile "));
            section = profiles.entry(name).or_default();
        } else {
            let (name, value) = assignment(line).ok_or(CredentialsError::Form)?;
            section.insert(variable_name(name), value.to_owned().into());
        }
    }

    let only_profile = profiles
        .keys()
        .next()
        .copied()
        .filter(|_| profiles.len() == 1);
    let name = wanted.or(only_profile).unwrap_or("default");
    match profiles.remove(name) {
        Some(profile) => values.extend(profile),
        // Use the assignments outside of any section alone.
        None if profiles.is_empty() || (wanted.is_none() && !values.is_empty()) => {}
        None => {
            return Err(CredentialsError::Profile {
                wanted: name.to_owned(),
                found: profiles.into_keys().map(str::to_owned).collect(),
            });
        }
    }
    Ok(values)
}

/// Splits a line of a profile, or one that `export-credentials` writes for fish, sh, cmd or
/// PowerShell.
fn assignment(line: &str) -> Option<(&str, &str)> {
    let (name, value) = match line.strip_prefix("set -gx ") {
        Some(rest) => rest.split_once(' ')?,
        None => ["export ", "set ", "$Env:", "$env:"]
            .into_iter()
            .find_map(|prefix| line.strip_prefix(prefix))
            .unwrap_or(line)
            .split_once(['=', ':'])?,
    };

    // No value contains a space, so keep only the first word. This drops a trailing comment.
    let value = value.split_whitespace().next().unwrap_or_default();
    Some((name, unquoted(value)))
}

/// Returns the variable that a setting stands for: `region` in a profile is `AWS_REGION`.
fn variable_name(setting: &str) -> String {
    let name = setting.trim().to_uppercase();
    format!("AWS_{}", name.trim_start_matches("AWS_"))
}

fn unquoted(value: &str) -> &str {
    value.trim().trim_matches(['"', '\''])
}
