//! Decides what a restore does about the old history, and describes that. This module is pure.

use axolotl_client::output::quoted;
use axolotl_common::Height;
use serde::Serialize;

/// What a restore has found of the old history.
pub(super) struct OldHistorySituation {
    pub(super) last_block: Height,
    /// The location of an archive with old blocks up to the last one, and the first of them.
    pub(super) archive: Option<(String, Height)>,
    /// Whether `HISTORY_URL` serves the old history, and needs nothing from this command.
    pub(super) should_keep_source: bool,
    /// Whether this command can make a gateway serve a copy that it writes.
    pub(super) can_serve_copy: bool,
    /// Whether the chain does without its old history.
    pub(super) is_given_up: bool,
}

/// What becomes of the old history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum OldHistoryState {
    /// `HISTORY_URL` has survived.
    Keep,
    /// The command writes the archive's copy for the site's gateway.
    Restore,
    /// The operator must write that copy on the gateways' machines.
    Step,
    /// The backup lacks the old history, and no source is known to have survived.
    Missing,
}

/// The part of a restore's report that is about the old history.
#[derive(Debug, Serialize)]
pub(in crate::restore) struct OldHistoryPlan {
    pub(super) state: OldHistoryState,
    /// The first block of the archive's copy, if there is one.
    archived_from: Option<Height>,
    pub(in crate::restore) message: String,
}

impl OldHistorySituation {
    /// Returns `None` if there is nothing to do or to say.
    pub(super) fn plan(&self) -> Option<OldHistoryPlan> {
        let last = self.last_block;
        let (state, message) = match &self.archive {
            _ if self.should_keep_source => (
                OldHistoryState::Keep,
                "HISTORY_URL has survived, and is kept".to_owned(),
            ),
            Some((_, first)) if self.can_serve_copy => (
                OldHistoryState::Restore,
                format!("blocks {first} to {last} return from the backup once the chain runs"),
            ),
            Some((url, first)) => (
                OldHistoryState::Step,
                format!(
                    "blocks {first} to {last} are in the backup, but this command does not bring them back. If a gateway's \
                     HISTORY_URL is lost, run `axolotl restore {} --password-file FILE --old-history DIR` on its machine, as its \
                     user, and set HISTORY_URL to DIR. The chain need not wait for that",
                    quoted(url)
                ),
            ),
            None if self.is_given_up => return None,
            None => (
                OldHistoryState::Missing,
                format!(
                    "the backup lacks the blocks up to {last}. Calls for them and for unknown hashes fail, unless HISTORY_URL names \
                     a surviving copy or old node (docs/migration.md)"
                ),
            ),
        };

        Some(OldHistoryPlan {
            state,
            archived_from: self.archive.as_ref().map(|(_, first)| *first),
            message,
        })
    }
}

impl OldHistoryPlan {
    /// Returns whether the old history is the operator's task after the restore.
    pub(in crate::restore) fn is_left_to_operator(&self) -> bool {
        matches!(self.state, OldHistoryState::Step | OldHistoryState::Missing)
    }
}
