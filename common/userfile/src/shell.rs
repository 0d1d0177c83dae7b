//! Values within the commands that a message suggests.

/// Returns `text` as one argument of a shell command, quoted if necessary.
pub fn quoted(text: &str) -> String {
    let is_shell_safe = text
        .chars()
        .all(|c| c.is_alphanumeric() || "/._-".contains(c));
    if is_shell_safe {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}
