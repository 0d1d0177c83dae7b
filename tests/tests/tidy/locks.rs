//! No lock is kept for longer than its line.

use crate::{reasons::places, report};

/// Whether a line makes a field of a literal from what a `watch` channel holds. The channel stays locked until the
/// literal is complete: a later field that reads it again waits for ever behind a writer that waits for the first.
fn locks_in_literal(code: &str) -> bool {
    let is_name = |name: &str| name.chars().all(|c| c.is_ascii_lowercase() || c == '_');
    let field = code.trim().split_once(": ");
    field.is_some_and(|(name, value)| is_name(name) && value.contains(".borrow()"))
}

#[test]
fn no_struct_literal_keeps_a_watch_channel_locked() {
    assert!(locks_in_literal(
        "    syncing: self.status().borrow().syncing,"
    ));
    assert!(!locks_in_literal(
        "    let syncing: bool = status.borrow().syncing;"
    ));
    let faults = places(locks_in_literal, &[]);
    report(
        "a field read from a channel within a literal (read it before)",
        &faults,
    );
}
