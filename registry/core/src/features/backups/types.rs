//! What the registry knows of the backups that `axolotl backup` takes.

use std::time::Duration;

use axolotl_common::registry_api::{BackupArchiveIdentity, BackupSummary};
use serde::{Deserialize, Serialize};

/// The newest verified backup of each kind, and the archives in use.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewestBackups {
    /// The newest backup that includes the older blocks.
    pub full: Option<StoredBackup>,
    /// The newest backup that leaves out the older blocks.
    pub state_only: Option<StoredBackup>,
    /// The archives that have worked, the newest last.
    #[serde(rename = "archives", default, skip_serializing_if = "Vec::is_empty")]
    pub archives_that_worked: Vec<BackupArchiveIdentity>,
}

/// A verified backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredBackup {
    /// When the backup was started, by the registry's wall clock, in milliseconds since 1970.
    pub started_ms: u64,
    /// What the backup holds.
    pub summary: BackupSummary,
}

/// When a backup is overdue or lags.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BackupRules {
    /// The age above which the newest backup is overdue.
    pub max_age: Duration,
    /// Whether a backup is also overdue if the chain has none at all.
    pub is_overdue_without_backup: bool,
    /// Whether a real chain must have a backup.
    pub is_required: bool,
    /// Whether the registry runs an archiver, so that lag counts even without a report.
    pub is_continuous: bool,
    /// How long a continuous backup may be behind, or keep failing, without a warning.
    pub max_continuous_backup_lag: Duration,
}

impl BackupRules {
    /// Suits daily backups, and raises no warning for a chain that is never backed up.
    pub const DEFAULT: Self = Self {
        max_age: Duration::from_hours(36),
        is_overdue_without_backup: false,
        is_required: false,
        is_continuous: false,
        max_continuous_backup_lag: Duration::from_secs(30),
    };
    /// No backup is ever overdue.
    pub const OFF: Self = Self {
        max_age: Duration::MAX,
        ..Self::DEFAULT
    };
}
