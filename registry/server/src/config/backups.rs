//! Settings of online backups.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use axolotl_registry::http::BackupConfig;
use axolotl_registry_core::features::backups::types::BackupRules;
use axolotl_service::{password, user_file};
use axolotl_settings::{
    ConfigurationFaults, SettingSources,
    marks::{InputFileMark, NonEmptyMark, SecurityMark},
    saved::SettingsOrigin,
    value,
};
use clap::Args;

use super::absolute;

/// Arguments about online backups.
#[derive(Debug, Args)]
pub struct OnlineBackupArgs {
    /// File whose first line is the password that encrypts the authority key and the store for `axolotl backup`. Needed unless
    /// that runs as the registry's user on its machine, and for BACKUP_URL.
    #[arg(long, env = "BACKUP_PASSWORD_FILE", value_name = "FILE")]
    #[arg(add = InputFileMark::File, add = SecurityMark, add = NonEmptyMark)]
    pub backup_password_file: Option<PathBuf>,
    /// Warn when there is no backup younger than this; `off` accepts any age [default: 36h or 1.5 times BACKUP_EVERY, whichever
    /// is longer, once there is a backup].
    #[arg(long = "backup-max-age", env = "BACKUP_MAX_AGE", value_name = "TIME")]
    #[arg(value_parser = value::expecting("a time from 1s, such as 36h, or off", parse_max_age))]
    #[arg(id = "backup_max_age")]
    pub overdue_backup_rules: Option<BackupRules>,
    /// File with the CAs (PEM) of nodes that serve JSON-RPC over TLS; backups are read from that port [default: the system's].
    #[arg(id = "ca_file", long = "ca-file", env = "CA_FILE", value_name = "FILE")]
    #[arg(add = InputFileMark::File, add = SecurityMark, add = NonEmptyMark)]
    pub node_rpc_ca_file: Option<PathBuf>,
}

impl OnlineBackupArgs {
    pub(super) fn read(
        &self,
        sources: &SettingSources,
        data_dir: &Path,
        faults: &mut ConfigurationFaults,
    ) -> BackupConfig {
        let file = self.backup_password_file.as_deref();
        faults.load("BACKUP_PASSWORD_FILE", file, |file| {
            anyhow::ensure!(
                !axolotl_settings::path::is_pipe(file),
                "it is read for each backup, so it cannot be a pipe"
            );
            Ok(password::read(file)?)
        });

        BackupConfig {
            encryption_password_file: file.map(absolute),
            node_ca_file: self.node_rpc_ca_file.as_deref().map(absolute),
            settings_origin: SettingsOrigin::of_registry(sources, data_dir),
        }
    }
}

fn parse_max_age(text: &str) -> Option<BackupRules> {
    if text.eq_ignore_ascii_case("off") {
        return Some(BackupRules::OFF);
    }
    let max_age = user_file::value::duration(text).ok()?;
    (max_age >= Duration::from_secs(1)).then_some(BackupRules {
        max_age,
        is_overdue_without_backup: true,
        ..BackupRules::DEFAULT
    })
}
