//! What the registry and the backup tools both know of a disowned timeline: the name of its mark in
//! the archive, and the advice for a site that still writes it.

use std::fmt::Display;

use crate::Epoch;

/// The archive's directory of the marks.
pub const DIRECTORY: &str = "disowned";

/// Returns a timeline as the names of all objects in an archive have it. `record` is the start of
/// its record's hash, or a wildcard.
pub fn timeline_name(epoch: Epoch, record: impl Display) -> String {
    format!("{:08}-{record}", epoch.0)
}

/// Returns the name of the object that marks the timeline with this [name](timeline_name).
pub fn mark(timeline: impl Display) -> String {
    format!("{DIRECTORY}/{timeline}.age")
}

/// Returns what follows for a site whose timeline has this [`mark`], and the remedy.
pub fn advice(mark: &str) -> String {
    format!(
        "another site continues the chain, and a restore would skip the blocks made here. Stop one \
         of the two. To keep this one, then delete {mark} from the archive"
    )
}
