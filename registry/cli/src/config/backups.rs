//! Settings of online backups.

use std::{path::PathBuf, time::Duration};

use axolotl_registry::http::BackupConfig;
use axolotl_registry_core::types::backup::BackupRules;
use axolotl_service::password;
use clap::Args;

use super::{Faults, absolute};

/// Arguments about online backups, as they were written.
#[derive(Debug, Args)]
pub struct OnlineBackupArgs {
    /// File whose first line is the password that encrypts the authority key and the store for `axolotl backup`. Needed unless
    /// that runs as the registry's user on its machine.
    #[arg(long, env = "BACKUP_PASSWORD_FILE", value_name = "FILE")]
    pub backup_password_file: Option<PathBuf>,
    /// Warn when there is no backup younger than this; `off` never warns [default: 36h, once there is a backup].
    #[arg(long, env = "BACKUP_MAX_AGE", value_name = "TIME")]
    pub backup_max_age: Option<String>,
    /// File with the CAs (PEM) of nodes that serve JSON-RPC over TLS; backups are read from that port [default: the system's].
    #[arg(long, env = "CA_FILE", value_name = "FILE")]
    pub ca_file: Option<PathBuf>,
}

impl OnlineBackupArgs {
    pub(super) fn read(&self, faults: &mut Faults) -> BackupConfig {
        let file = self.backup_password_file.as_deref();
        if let Some((file, Err(fault))) = file.map(|file| (file, password::read(file))) {
            faults.add(format!("BACKUP_PASSWORD_FILE={}: {fault}", file.display()));
        }
        BackupConfig {
            password_file: file.map(absolute),
            ca_file: self.ca_file.as_deref().map(absolute),
        }
    }

    pub(super) fn read_rules(&self, faults: &mut Faults) -> Option<BackupRules> {
        Some(match self.backup_max_age.as_deref() {
            None => BackupRules::DEFAULT,
            Some(off) if off.trim().eq_ignore_ascii_case("off") => BackupRules::OFF,
            Some(age) => BackupRules {
                max_age: faults.duration("BACKUP_MAX_AGE", age, Duration::from_secs(1))?,
                is_required: true,
            },
        })
    }
}
