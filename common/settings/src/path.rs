//! Expands `~` and `$NAME` in paths where no shell has done so: in a file, in quotes or after
//! `--flag=`.

use std::{fs, os::unix::fs::FileTypeExt, path::Path};

/// Why a path is not expanded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PathProblem {
    /// The literal path holds data. Releases up to 0.3 did not expand paths, so a stored chain may
    /// lie there.
    #[error(
        "is taken literally, because {path} holds data; move that away to have the path expanded"
    )]
    Literal { path: String },
    /// The path uses an unset variable. A shell would insert nothing, and so name another
    /// directory.
    #[error("uses ${name}, which is not set; set it, or write the full path")]
    Unset { name: String },
    /// The path uses syntax that only a shell can expand.
    #[error("uses shell syntax other than ~/, $NAME and ${{NAME}}; write the full path")]
    Unsupported,
}

/// Returns whether a file is a pipe, which can be read only once.
pub fn is_pipe(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|file| file.file_type().is_fifo())
}

/// Returns whether a setting takes a URL or a directory, and this value is a directory.
pub fn is_directory_for_url(name: &str, value: &str) -> bool {
    name == "BACKUP_URL" && !value.trim().is_empty() && !value.contains("://")
}

/// Returns the path that `text` means, and the problem if the text is not expanded.
///
/// `base` is the directory of the settings file that contains the text. Without a base, a shell has
/// already seen the text, so it is expanded only if it starts with `~` or `$`. Otherwise any `$` is
/// part of a file name.
pub(crate) fn resolve(
    text: &str,
    base: Option<&Path>,
    variable: &dyn Fn(&str) -> Option<String>,
) -> (String, Option<PathProblem>) {
    if base.is_none() && !text.starts_with(['~', '$']) {
        return (text.to_owned(), None);
    }

    let to_absolute = |path: &str| {
        let path = base.unwrap_or(Path::new("")).join(path);
        std::path::absolute(&path)
            .unwrap_or(path)
            .to_string_lossy()
            .into_owned()
    };

    let literal = to_absolute(text);
    match expand(text, variable) {
        Ok(expanded) if expanded == text => (literal, None),
        _ if holds_data(literal.as_ref()) => (
            literal.clone(),
            Some(PathProblem::Literal { path: literal }),
        ),
        Ok(expanded) => (to_absolute(&expanded), None),
        Err(problem) => (literal, Some(problem)),
    }
}

/// Returns whether a path is a file, or a directory that is not empty.
fn holds_data(path: &Path) -> bool {
    fs::read_dir(path).map_or_else(|_| path.exists(), |mut entries| entries.next().is_some())
}

fn expand(text: &str, variable: &dyn Fn(&str) -> Option<String>) -> Result<String, PathProblem> {
    if !text.starts_with('~') && !text.contains('$') {
        return Ok(text.to_owned());
    }

    // Drop the quotes that a shell would remove, as in `"$HOME"/node`.
    let text = &*text.replace('"', "");
    let value_of = |name: &str| {
        variable(name).ok_or_else(|| PathProblem::Unset {
            name: name.to_owned(),
        })
    };
    let is_name_char = |c: char| c.is_ascii_alphanumeric() || c == '_';

    let (mut path, mut rest) = match text.strip_prefix('~') {
        Some(rest) if rest.is_empty() || rest.starts_with('/') => (value_of("HOME")?, rest),
        Some(_) => return Err(PathProblem::Unsupported),
        None => (String::new(), text),
    };

    while let Some((before, after)) = rest.split_once('$') {
        path.push_str(before);
        let name;
        (name, rest) = match after.chars().next() {
            Some('{') => after[1..]
                .split_once('}')
                .filter(|(name, _)| !name.is_empty() && name.chars().all(is_name_char))
                .ok_or(PathProblem::Unsupported)?,
            Some('(') => return Err(PathProblem::Unsupported),
            _ => after.split_at(after.find(|c| !is_name_char(c)).unwrap_or(after.len())),
        };
        if name.is_empty() {
            path.push('$');
        } else {
            path.push_str(&value_of(name)?);
        }
    }
    Ok(path + rest)
}

#[cfg(test)]
mod tests;
