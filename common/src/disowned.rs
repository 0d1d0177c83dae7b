//! Names and advice about disowned timelines, shared by the registry and the backup tools.
//!
//! A timeline is *disowned* when an operator has given it up in a backup archive, so that restores
//! skip it. The archive records this in an object called the timeline's *mark*.

use std::fmt::Display;

use crate::Epoch;

/// The directory of an archive that holds the marks.
pub const DIRECTORY: &str = "disowned";

/// Returns the name of a timeline, as it appears in the names of an archive's objects. `record` is
/// a prefix of the hash of the timeline's first record, or a wildcard.
pub fn timeline_name(epoch: Epoch, record: impl Display) -> String {
    format!("{:08}-{record}", epoch.0)
}

/// Returns the name of the object that marks a timeline as disowned. `timeline` is the result of
/// [`timeline_name`].
pub fn mark(timeline: impl Display) -> String {
    format!("{DIRECTORY}/{timeline}.age")
}

/// Returns the consequence and the remedy for a site that still writes the timeline with this
/// [`mark`].
pub fn advice(mark: &str) -> String {
    format!(
        "another site continues the chain, and a restore would skip the blocks made here. Stop one \
         of the two. To keep this one, then delete {mark} from the archive"
    )
}
