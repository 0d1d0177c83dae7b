//! The outcome of the last backups, as `axolotl backup` reports it. It is shown, and affects no decision.

use std::fmt;

use axolotl_common::registry_api::{BackupStatus, BackupSuccess};
use serde::Serialize;
use strum::{IntoStaticStr, VariantNames};

use crate::{
    MAX_TEXT_LEN,
    types::{
        backup::{BackupRules, StoredBackup},
        effect::Output,
        stored::Write,
        text::rfc3339,
    },
};

/// A warning about backups.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, IntoStaticStr, VariantNames)]
#[serde(tag = "code", content = "data", rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum BackupWarning {
    /// The newest backup is too old, or there is none.
    BackupOverdue {
        /// When the newest one was started, RFC 3339.
        newest: Option<String>,
    },
    /// The last attempt failed.
    BackupFailed {
        /// The command's error.
        cause: String,
    },
}

impl fmt::Display for BackupWarning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::BackupOverdue { newest: None } => {
                f.write_str("the chain has no backup; run `axolotl backup`")
            }
            Self::BackupOverdue { newest: Some(time) } => write!(
                f,
                "the newest backup, from {time}, is older than BACKUP_MAX_AGE; run `axolotl backup`, and check its schedule"
            ),
            Self::BackupFailed { cause } => write!(f, "the last backup failed: {cause}"),
        }
    }
}

/// The newest backup, which is durable, and the failure since, which is not.
#[derive(Clone, Debug)]
pub(crate) struct Backups {
    newest: Option<StoredBackup>,
    failure: Option<String>,
}

impl Backups {
    pub(crate) fn restored(newest: Option<StoredBackup>) -> Self {
        let failure = None;
        Self { newest, failure }
    }

    /// Records a verified backup. Its age counts from its start, since it holds the chain as of then.
    pub(crate) fn succeeded(&mut self, report: BackupSuccess, out: &mut Output) {
        self.failure = None;
        let now_ms = out.at.wall_ms;
        let started_ms = now_ms.saturating_sub(report.took_ms);
        // A slow backup may end after a later one. A time in the future comes from a clock that was set back since.
        let is_newer = |known: &StoredBackup| (started_ms + 1..=now_ms).contains(&known.started_ms);
        if !self.newest.as_ref().is_some_and(is_newer) {
            let summary = report.backup;
            let newest = StoredBackup {
                started_ms,
                summary,
            };
            out.persist(Write::Backup(newest.clone()));
            self.newest = Some(newest);
        }
    }

    /// Records a failed attempt.
    pub(crate) fn failed(&mut self, mut cause: String) {
        cause.truncate(cause.floor_char_boundary(MAX_TEXT_LEN));
        self.failure = Some(cause);
    }

    /// Returns the newest backup as `/status` shows it.
    pub(crate) fn shown(&self) -> Option<BackupStatus> {
        self.newest.as_ref().map(|newest| BackupStatus {
            time: rfc3339(newest.started_ms),
            summary: newest.summary.clone(),
        })
    }

    /// Returns the warnings at this wall-clock time.
    pub(crate) fn warnings(&self, rules: BackupRules, now_ms: u64) -> Vec<BackupWarning> {
        let is_overdue = self.newest.as_ref().map_or(rules.is_required, |newest| {
            u128::from(now_ms.saturating_sub(newest.started_ms)) > rules.max_age.as_millis()
        });
        let overdue = is_overdue.then(|| BackupWarning::BackupOverdue {
            newest: self.shown().map(|newest| newest.time),
        });
        let failed = self.failure.clone();
        let failed = failed.map(|cause| BackupWarning::BackupFailed { cause });
        overdue.into_iter().chain(failed).collect()
    }
}

#[cfg(test)]
mod tests;
