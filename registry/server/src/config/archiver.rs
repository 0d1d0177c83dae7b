//! Settings of the continuous backup.

use std::{
    ffi::OsString,
    path::{Component, Path, PathBuf},
    time::Duration,
};

use anyhow::ensure;
use axolotl_registry_core::features::backups::types::BackupRules;
use axolotl_service::{backup_url::BackupUrl, user_file};
use axolotl_settings::{
    ConfigurationFaults, Role, SettingSources,
    marks::{InputFileMark, NonEmptyMark, SecurityMark},
    path::is_pipe,
    value,
};
use clap::Args;

use super::absolute;
use crate::archiver::ArchiverCommand;

/// The path of the running executable. It stays valid even if the program's file is replaced.
pub(crate) const OWN_IMAGE: &str = "/proc/self/exe";
/// Where the Compose file mounts the host's directory.
const COMPOSE_MOUNT: &str = "/backup";
/// Longest interval that `axolotl backup --every` takes.
const MAX_INTERVAL: Duration = Duration::from_hours(366 * 24);
/// Lower bound on the backup lag that is tolerated. Test timers divide the tolerated lag, but do
/// not speed up the archiver.
const MIN_LAG_LIMIT: Duration = Duration::from_secs(10);
/// The variables that the archiver gets. The registry's other variables could point the archiver at
/// another chain.
const INHERITED_VARIABLES: &[&str] = &[
    "AWS_ACCESS_KEY_ID",
    "AWS_CA_BUNDLE",
    "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
    "AWS_CONTAINER_CREDENTIALS_FULL_URI",
    "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
    "AWS_DEFAULT_REGION",
    "AWS_ENDPOINT",
    "AWS_ENDPOINT_URL",
    "AWS_ENDPOINT_URL_S3",
    "AWS_ENDPOINT_URL_STS",
    "AWS_PROFILE",
    "AWS_REGION",
    "AWS_ROLE_ARN",
    "AWS_ROLE_SESSION_NAME",
    "AWS_SECRET_ACCESS_KEY",
    "AWS_SESSION_TOKEN",
    "AWS_WEB_IDENTITY_TOKEN_FILE",
    "ALL_PROXY",
    "HTTPS_PROXY",
    "HTTP_PROXY",
    "NO_PROXY",
    "all_proxy",
    "http_proxy",
    "SSL_CERT_DIR",
    "SSL_CERT_FILE",
    "TMPDIR",
];

/// Arguments about the continuous backup.
#[derive(Debug, Args)]
pub struct ArchiverArgs {
    /// Back up continuously to this directory, or to `s3://bucket/prefix[?endpoint=URL&region=NAME]`. Needs BACKUP_PASSWORD_FILE.
    #[arg(long, env = "BACKUP_URL", value_name = "URL", add = NonEmptyMark)]
    pub backup_url: Option<String>,
    /// File with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY for BACKUP_URL [default: those variables].
    #[arg(long, env = "BACKUP_CREDENTIALS_FILE", value_name = "FILE")]
    #[arg(add = InputFileMark::File, add = SecurityMark, add = NonEmptyMark)]
    pub backup_credentials_file: Option<PathBuf>,
    /// Interval between the base snapshots in BACKUP_URL.
    #[arg(
        long = "backup-every",
        env = "BACKUP_EVERY",
        value_name = "TIME",
        default_value = "24h"
    )]
    #[arg(id = "backup_every", value_parser = value::time(Duration::from_secs(1)..=MAX_INTERVAL))]
    pub base_snapshot_interval: Duration,
    /// Number of base snapshots that are kept in BACKUP_URL.
    #[arg(
        long = "backup-keep",
        env = "BACKUP_KEEP",
        value_name = "N",
        default_value = "7"
    )]
    #[arg(id = "backup_keep", value_parser = value::at_least(1_usize))]
    pub base_snapshots_to_keep: usize,
}

impl ArchiverArgs {
    /// Returns the limits at which backups count as overdue or lagging. `given` is BACKUP_MAX_AGE.
    pub(super) fn rules(
        &self,
        given: Option<BackupRules>,
        is_declined: bool,
        timer_divisor: u32,
    ) -> BackupRules {
        // Once the operator has given up backups, the last one may grow old.
        let default = if is_declined && self.backup_url.is_none() {
            BackupRules::OFF
        } else {
            BackupRules::DEFAULT
        };
        let mut rules = given.unwrap_or(default);
        rules.is_required = !is_declined;
        rules.is_continuous = self.backup_url.is_some();
        rules.max_continuous_backup_lag =
            (rules.max_continuous_backup_lag / timer_divisor).max(MIN_LAG_LIMIT);
        if given.is_none() {
            rules.max_age = rules.max_age.max(self.base_snapshot_interval * 3 / 2);
        }
        rules
    }

    /// Returns the archiver's command, or `None` if BACKUP_URL is unset or cannot be used.
    pub(super) fn read(
        &self,
        sources: &SettingSources,
        password_file: Option<&Path>,
        data_dir: &Path,
        nodes_dir: &Path,
        faults: &mut ConfigurationFaults,
    ) -> Option<ArchiverCommand> {
        let credentials = self.backup_credentials_file.as_deref();
        faults.load("BACKUP_CREDENTIALS_FILE", credentials, |file| {
            ensure!(!is_pipe(file), "it is read again, so it cannot be a pipe");
            anyhow::Ok(user_file::read(file)?)
        });

        let text = self.backup_url.as_deref()?;
        if password_file.is_none() {
            faults.conflict(
                &["BACKUP_PASSWORD_FILE"],
                "BACKUP_URL needs BACKUP_PASSWORD_FILE, since the backup is encrypted; keep a copy of that password elsewhere",
            );
        }

        // The fault does not repeat the value, into which a key may have been pasted.
        let url = faults.check("BACKUP_URL", text.parse::<BackupUrl>())?;
        let url = resolve_url(url, sources.is_in_compose);
        if let BackupUrl::Directory(directory) = &url {
            let own_dirs = [("DATA_DIR", data_dir), ("NODES_DIR", nodes_dir)];
            let backup_dir = real_path(directory);
            let enclosing_dir = own_dirs
                .iter()
                .find(|(_, own_dir)| backup_dir.starts_with(real_path(own_dir)));
            if let Some((name, _)) = enclosing_dir {
                let why = format!(
                    "it is inside {name}, and would be lost with it; choose a directory on another disk"
                );
                faults.invalid("BACKUP_URL", directory.display(), why);
            }
        }

        let mut arguments: Vec<OsString> = vec![
            "backup".into(),
            url.to_string().into(),
            "--follow".into(),
            "--supervised".into(),
            "--data-dir".into(),
            data_dir.into(),
            "--password-file".into(),
            password_file?.into(),
            "--every".into(),
            format!("{}s", self.base_snapshot_interval.as_secs()).into(),
            "--keep".into(),
            self.base_snapshots_to_keep.to_string().into(),
        ];
        if sources.is_in_compose {
            arguments.push(format!("--mounted-from={text}").into());
        }
        if let Some(file) = credentials {
            arguments.push("--credentials-file".into());
            arguments.push(absolute(file).into());
        }

        let variable = |name: &&'static str| Some((*name, sources.get(Role::Registry, name)?.text));
        Some(ArchiverCommand {
            program: OWN_IMAGE.into(),
            arguments,
            environment: INHERITED_VARIABLES.iter().filter_map(variable).collect(),
        })
    }
}

/// Returns where this process finds the backup.
fn resolve_url(url: BackupUrl, is_in_compose: bool) -> BackupUrl {
    match url {
        BackupUrl::Directory(_) if is_in_compose => BackupUrl::Directory(COMPOSE_MOUNT.into()),
        BackupUrl::Directory(directory) => BackupUrl::Directory(absolute(&directory)),
        bucket => bucket,
    }
}

/// Returns an absolute path without links and `..`. Its last components need not exist.
fn real_path(path: &Path) -> PathBuf {
    path.components().fold(PathBuf::new(), |mut real, part| {
        if part == Component::ParentDir {
            real.pop();
        } else {
            real.push(part);
        }
        real.canonicalize().unwrap_or(real)
    })
}

#[cfg(test)]
mod tests;
