//! Formats an error together with its causes.

use std::error::Error;

/// Returns an error and its causes in one line. Leaves out a cause that the text already contains,
/// because many errors include their cause in their own message.
pub fn error_chain(error: &(dyn Error + 'static)) -> String {
    let mut text = error.to_string();
    let mut next = error.source();
    while let Some(cause) = next {
        let message = cause.to_string();
        if !text.contains(&message) {
            text.push_str(": ");
            text.push_str(&message);
        }
        next = cause.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, thiserror::Error)]
    enum Fault {
        #[error("cannot open it: {0}")]
        Named(#[source] std::fmt::Error),
        #[error("cannot open it")]
        Silent(#[source] std::fmt::Error),
    }

    #[test]
    fn a_cause_appears_once_whether_or_not_the_error_message_includes_it() {
        let cause = std::fmt::Error.to_string();
        let words = format!("cannot open it: {cause}");
        for fault in [
            Fault::Named(std::fmt::Error),
            Fault::Silent(std::fmt::Error),
        ] {
            assert_eq!(error_chain(&fault), words);
        }
    }
}
