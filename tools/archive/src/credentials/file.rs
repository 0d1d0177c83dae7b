//! Parses a credentials file, in the forms that the AWS CLI and the AWS console write. Pure.

use std::collections::BTreeMap;

use serde_json::Value;

use super::{CredentialsError, KEY_ID, SECRET, TOKEN, Values};

/// Settings that identify a kind of file that has no usable access key, each with the description
/// of that kind for error messages.
const OTHER_FORMS: [(&str, &str); 8] = [
    ("AWS_SSO_SESSION", "an SSO profile"),
    ("AWS_SSO_START_URL", "an SSO profile"),
    ("AWS_ROLE_ARN", "a profile that assumes a role"),
    (
        "AWS_CREDENTIAL_PROCESS",
        "a profile with credential_process",
    ),
    ("AWS_ACCESS_KEY", "an s3cmd configuration"),
    ("AWS_KIND", "a Kubernetes manifest"),
    ("AWS_PRIVATE_KEY", "a Google service account key"),
    ("AWS_PASSWORD", "a sign-in password"),
];

/// Returns the values in a file, and a description of the file's form. An error message uses the
/// description if the values include no access key.
pub(super) fn parse(
    content: &str,
    profile: Option<&str>,
) -> Result<(Values, &'static str), CredentialsError> {
    let lines: Vec<&str> = content
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty() && !line.starts_with(['#', ';']))
        .collect();

    let (values, form) = match lines.first() {
        None => (Values::new(), "empty"),
        Some(line) if line.starts_with("-----BEGIN") => (Values::new(), "a PEM file"),
        Some(line) if line.starts_with("PK\u{3}") => (Values::new(), "a spreadsheet or ZIP file"),
        Some(line) if line.starts_with("{\\rtf") => (Values::new(), "an RTF document"),
        Some(line) if line.starts_with('{') => match serde_json::from_str(content) {
            Ok(document) => (parse_json(&document), "JSON without AccessKeyId"),
            Err(_) => (Values::new(), "invalid JSON"),
        },
        // Read line by line, JSON would lose its escapes and nesting.
        Some(_) if content.contains('{') && lines.iter().any(|line| has_json_key(line)) => {
            (Values::new(), "JSON with other text before it")
        }
        Some(_) => match parse_csv(&lines)? {
            Some(values) => (values, "CSV without an access key"),
            None => (parse_profile(&lines, profile)?, "text that does not set it"),
        },
    };

    let other = OTHER_FORMS
        .iter()
        .find(|(name, _)| values.contains_key(*name));
    Ok((values, other.map_or(form, |(_, form)| *form)))
}

/// Returns whether a line has the access key as a member of a JSON object.
fn has_json_key(line: &str) -> bool {
    line.split(['{', ','])
        .filter_map(|member| member.trim_start().split_once(':'))
        .any(|(name, _)| name.starts_with('"') && variable_name(name) == KEY_ID)
}

/// Returns the variable that a setting, field or column stands for.
fn variable_name(name: &str) -> String {
    let name = unquoted(name).to_uppercase();
    let name = name.trim_start_matches("AWS_");
    match name.replace([' ', '_'], "").as_str() {
        "ACCESSKEYID" => KEY_ID.to_owned(),
        "SECRETACCESSKEY" => SECRET.to_owned(),
        "SESSIONTOKEN" => TOKEN.to_owned(),
        _ => format!("AWS_{name}"),
    }
}

fn unquoted(value: &str) -> &str {
    value.trim().trim_matches(['"', '\''])
}

/// Reads the output of `aws configure export-credentials`, `aws sts` or `aws iam
/// create-access-key`.
fn parse_json(document: &Value) -> Values {
    let inner = document.get("Credentials").or(document.get("AccessKey"));
    let fields = inner.unwrap_or(document).as_object().into_iter().flatten();
    fields
        .filter_map(|(name, value)| Some((variable_name(name), value.as_str()?.to_owned().into())))
        .collect()
}

/// Reads the CSV file from the AWS console, which a spreadsheet may have saved with another
/// separator. Returns `None` if the lines are not such a table.
fn parse_csv(lines: &[&str]) -> Result<Option<Values>, CredentialsError> {
    for separator in [',', ';', '\t'] {
        let is_header = |line: &str| {
            line.contains(separator)
                && !line.contains(['=', ':'])
                && line
                    .split(separator)
                    .map(variable_name)
                    .any(|name| name == KEY_ID || name == "AWS_PASSWORD")
        };
        let mut rows = lines
            .iter()
            .skip_while(|line| !is_header(line))
            .filter(|line| line.split(separator).any(|cell| !unquoted(cell).is_empty()));
        let Some(header) = rows.next() else { continue };

        let names = header.split(separator);
        let cells = rows.next().unwrap_or(header).split(separator);
        let has_extra_row = rows.next().is_some();
        let has_only_header = cells.clone().eq(names.clone());
        let has_wrong_width = cells.clone().count() != names.clone().count();
        if has_extra_row || has_only_header || has_wrong_width {
            return Err(CredentialsError::Rows);
        }

        let pairs = names
            .zip(cells)
            .map(|(name, cell)| (variable_name(name), unquoted(cell).to_owned().into()));
        return Ok(Some(pairs.collect()));
    }
    Ok(None)
}

/// Reads the assignments before the first section, and those of the `wanted` profile. Without
/// `wanted`, uses the only profile, or `default` if there are several.
fn parse_profile(lines: &[&str], wanted: Option<&str>) -> Result<Values, CredentialsError> {
    let mut values = Values::new();
    let mut profiles = BTreeMap::<&str, Values>::new();
    let mut section = &mut values;
    for line in lines {
        let section_name = line
            .strip_prefix('[')
            .and_then(|rest| rest.split(']').next());
        match section_name {
            Some(name) => {
                section = profiles
                    .entry(unquoted(name.trim().trim_start_matches("profile ")))
                    .or_default();
            }
            None => section.extend(
                assignment(line)
                    .map(|(name, value)| (variable_name(name), value.to_owned().into())),
            ),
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

/// Splits a line of an INI or env file, or of a script for sh, fish, PowerShell or cmd.
fn assignment(line: &str) -> Option<(&str, &str)> {
    let after = |prefix: &str| {
        let (start, rest) = line.split_at_checked(prefix.len())?;
        start.eq_ignore_ascii_case(prefix).then_some(rest)
    };
    let (name, value) = match after("set -gx ").or(after("setx ")) {
        Some(rest) => rest.split_once(' ')?,
        None => ["export ", "set ", "$env:"]
            .into_iter()
            .find_map(after)
            .unwrap_or(line)
            .split_once(['=', ':'])?,
    };

    // No value contains a space, so keep only the first word. This drops a trailing comment.
    let value = value.split_whitespace().next().unwrap_or_default();
    // A separator after the closing quote is no part of the value.
    let quoted = value
        .strip_suffix([',', ';'])
        .filter(|rest| rest.ends_with(['"', '\'']));
    Some((name, unquoted(quoted.unwrap_or(value))))
}
