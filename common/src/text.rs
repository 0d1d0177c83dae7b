//! Sanitises untrusted text before it is shown to people. Otherwise a message from another machine
//! could overwrite a terminal's contents, or forge a line in a log.

use std::borrow::Cow;

use serde::{Deserialize, Deserializer};

/// Replaces a harmful character (Unicode's "REPLACEMENT CHARACTER").
const REPLACEMENT: char = '\u{fffd}';

/// Returns whether a character moves the cursor, begins a terminal's control sequence, or changes
/// the direction of the text around it (Unicode Standard Annex 9, explicit formatting characters).
fn is_harmful(c: char) -> bool {
    c.is_control() || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Returns the text on one line, with every harmful character replaced.
pub fn printable(text: &str) -> Cow<'_, str> {
    if !text.chars().any(is_harmful) {
        return text.into();
    }

    let sanitise = |c| match c {
        '\n' | '\r' | '\t' => ' ',
        c if is_harmful(c) => REPLACEMENT,
        c => c,
    };
    text.chars().map(sanitise).collect()
}

/// Deserialises a string and makes it [`printable`], for `#[serde(deserialize_with)]`.
///
/// # Errors
/// When the value is not a string.
pub fn read<'de, D: Deserializer<'de>>(d: D) -> Result<String, D::Error> {
    let text = <String as Deserialize>::deserialize(d)?;
    Ok(printable(&text).into_owned())
}

/// Deserialises an optional string and makes it [`printable`], for `#[serde(deserialize_with)]`.
///
/// # Errors
/// When the value is neither a string nor `null`.
pub fn read_option<'de, D: Deserializer<'de>>(d: D) -> Result<Option<String>, D::Error> {
    let text = <Option<String> as Deserialize>::deserialize(d)?;
    Ok(text.map(|text| printable(&text).into_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::registry_api::Notice;

    #[test]
    fn line_breaks_and_control_characters_in_a_received_message_are_replaced() {
        assert!(matches!(
            printable("no block for 9 s: tiếng Việt"),
            Cow::Borrowed(_)
        ));
        let message = "fine\n\u{1b}]0;owned\u{7}\u{1b}[2J\u{202e}txt";
        let json = serde_json::json!({ "code": "x", "message": message });
        let notice: Notice = serde_json::from_value(json).unwrap();
        assert_eq!(
            notice.message,
            "fine \u{fffd}]0;owned\u{fffd}\u{fffd}[2J\u{fffd}txt"
        );
    }
}
