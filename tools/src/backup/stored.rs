//! Opens an archive that `axolotl backup` has stored. Single backups are in [`super::singles`].

use std::{
    io::IsTerminal,
    ops::RangeInclusive,
    path::{Path, PathBuf},
    sync::Arc,
};

use anyhow::{Context, ensure};
use axolotl_archive::{
    Archive, ArchiveCatalog, ArchiveError, ArchiveStore, ArchiveVerifier, ArchivedTimeline,
    BucketCredentials, CredentialsError,
};
use axolotl_client::{
    output::{self, UsageError},
    password::PasswordArgs,
};
use axolotl_common::{BlockRanges, Epoch, Height};
use axolotl_files::At;
use axolotl_ledger::ChainSpec;
use axolotl_service::{backup_url::BackupUrl, password::Password};
use axolotl_settings::{Role, SettingFinding, SettingProblem, SettingSources, Values};
use clap::Args;

use super::single::CLEAR;
use crate::snapshot::genesis_of;

/// The secrets of a backup.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct AccessArgs {
    /// File whose first line is the password of the backup. If the registry has a BACKUP_PASSWORD_FILE, it must be the same.
    #[arg(long, env = "BACKUP_PASSWORD_FILE", value_name = "FILE")]
    pub(crate) password_file: Option<PathBuf>,
    /// For s3://: file with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY [default: those variables].
    #[arg(long, env = "BACKUP_CREDENTIALS_FILE", value_name = "FILE")]
    pub(crate) credentials_file: Option<PathBuf>,
}

impl AccessArgs {
    /// Reads the password from its file, or prompts for it on the terminal.
    pub(crate) fn password(&self) -> anyhow::Result<Password> {
        ensure!(
            self.password_file.is_some() || std::io::stdin().is_terminal(),
            UsageError(NEEDS_PASSWORD.to_owned())
        );

        PasswordArgs {
            password_file: self.password_file.clone(),
            password_fd: None,
        }
        .existing("the backup")
    }

    /// Reads the credentials for `url`. The credentials file is used only for a bucket.
    pub(super) fn credentials(
        &self,
        url: &BackupUrl,
        sources: &SettingSources,
    ) -> Result<BucketCredentials, ArchiveError> {
        let file = self
            .credentials_file
            .as_deref()
            .filter(|_| matches!(url, BackupUrl::Bucket(_)));
        Ok(read_credentials(file, sources)?)
    }
}

/// Reads credentials with the settings that the registry gives its archiver.
fn read_credentials(
    file: Option<&Path>,
    sources: &SettingSources,
) -> Result<BucketCredentials, CredentialsError> {
    BucketCredentials::read(file, &|name| Some(sources.get(Role::Registry, name)?.text))
}

/// Returns why the archiver of a registry with these values could not use its credentials file.
pub fn credentials_fault(values: &Values, sources: &SettingSources) -> Option<String> {
    const FILE: &str = "BACKUP_CREDENTIALS_FILE";
    let BackupUrl::Bucket(bucket) = values.get("BACKUP_URL")?.text.parse().ok()? else {
        return None;
    };

    // Check only a regular file. The registry itself reports a pipe or a missing file.
    let file = Some(Path::new(&values.get(FILE)?.text)).filter(|file| file.is_file())?;
    let checked = read_credentials(Some(file), sources).and_then(|found| found.check(&bucket));
    Some(format!("{FILE}={}: {}", file.display(), checked.err()?))
}

/// Returns a warning if neither a file nor environment variables provide a bucket's credentials.
/// This is not fatal, because a service may get its credentials elsewhere.
pub(crate) fn missing_credentials_warning(
    values: &Values,
    sources: &SettingSources,
) -> Option<SettingFinding> {
    const URL: &str = "BACKUP_URL";
    let url = values
        .get(URL)
        .filter(|_| !values.contains_key("BACKUP_CREDENTIALS_FILE"))?;
    let BackupUrl::Bucket(bucket) = url.text.parse().ok()? else {
        return None;
    };

    let checked = read_credentials(None, sources).and_then(|found| found.check(&bucket));
    Some(SettingFinding {
        setting_name: URL.to_owned(),
        source: url.source.clone(),
        problem: SettingProblem::Entry {
            why: checked.err()?.to_string(),
        },
        is_fatal: false,
    })
}

pub(super) fn note_retry(error: &ArchiveError) {
    output::note(&format!("warning: {error}; retrying"));
}

pub(super) const NEEDS_PASSWORD: &str =
    "the backup is encrypted; name the file with its password as --password-file";

/// Parses a backup's location from a command-line argument.
pub(crate) fn url_of(argument: &Path) -> Result<BackupUrl, UsageError> {
    BackupUrl::from_argument(argument)
        .map_err(|why| UsageError(format!("the backup's location: {why}")))
}

/// Returns the directory that a URL names, unless it names an archive.
pub(crate) fn plain_directory(url: &BackupUrl) -> Option<&Path> {
    match url {
        BackupUrl::Directory(path) if !Archive::is_in(path) => Some(path),
        _ => None,
    }
}

/// An archive, and what it held when it was opened.
pub(crate) struct ListedArchive {
    pub(crate) archive: Arc<Archive>,
    pub(crate) catalog: ArchiveCatalog,
    pub(crate) timelines: Vec<ArchivedTimeline>,
    /// The objects that were found missing or damaged.
    pub(crate) lost_objects: Vec<ArchiveError>,
}

impl ListedArchive {
    /// Opens an archive and lists its contents. Prints a warning for each request that is retried.
    pub(crate) fn open(
        url: &BackupUrl,
        access: &AccessArgs,
        password: &Password,
        sources: &SettingSources,
    ) -> anyhow::Result<Self> {
        let open = || {
            let store = ArchiveStore::open(url, &access.credentials(url, sources)?)?;
            Self::list(store.on_retry(note_retry), password)
        };
        open().with_context(|| url.to_string())
    }

    /// Opens an archive like [`Self::open`], but fails within seconds if the storage is down. Use
    /// this where the archive is optional.
    pub(crate) fn open_if_reachable(
        url: &BackupUrl,
        access: &AccessArgs,
        password: &Password,
        sources: &SettingSources,
    ) -> anyhow::Result<Self> {
        let open = || {
            let store = ArchiveStore::append(url, &access.credentials(url, sources)?)?;
            Self::list(store, password)
        };
        open().with_context(|| url.to_string())
    }

    fn list(store: ArchiveStore, password: &Password) -> Result<Self, ArchiveError> {
        let archive = Archive::open(store, password)?;
        let mut lost = Vec::new();
        let mut catalog = archive.catalog(&mut lost)?;
        Ok(Self {
            timelines: archive.branches(&mut catalog, &mut lost)?,
            archive: Arc::new(archive),
            catalog,
            lost_objects: lost,
        })
    }

    /// Returns the highest epoch in any of the archive's timelines.
    pub(crate) fn highest_epoch(&self) -> Epoch {
        let first_epochs = self.timelines.iter().map(|branch| branch.id.first_epoch);
        let last_epochs = self
            .timelines
            .iter()
            .filter_map(|branch| branch.newest_readable_block.as_ref())
            .map(|newest| newest.next_block_epoch);
        first_epochs.chain(last_epochs).max().unwrap_or_default()
    }

    /// Writes the archive's genesis to a file, and returns the chain's specification.
    pub(crate) fn write_genesis(&self, path: &Path) -> anyhow::Result<Arc<ChainSpec>> {
        self.archive
            .copy_genesis(&mut axolotl_files::create_private_file(path).at("create", path)?)?
            .at("write", path)?;

        let (_, spec) = genesis_of(path)?;
        ensure!(
            spec.chain.genesis_hash == self.archive.genesis(),
            "the archive's genesis is that of another chain"
        );
        Ok(spec)
    }

    /// Runs a verifier, and shows its progress.
    pub(crate) fn verify<T>(
        &mut self,
        spec: &Arc<ChainSpec>,
        check: impl FnOnce(&mut ArchiveVerifier<'_>) -> T,
    ) -> T {
        let spinner = output::spinner("verifying").with_finish(CLEAR);
        let progress = |height| spinner.set_message(format!("verifying up to block {height}"));
        check(&mut ArchiveVerifier {
            archive: &self.archive,
            spec,
            catalog: &mut self.catalog,
            lost_object_errors: &mut self.lost_objects,
            on_progress: &progress,
        })
    }

    /// Returns the heights at which a timeline can be restored, including the heights that it
    /// shares with its parent.
    pub(crate) fn restorable_ranges(
        &self,
        branch: &ArchivedTimeline,
    ) -> Vec<RangeInclusive<Height>> {
        branch
            .newest_readable_block
            .iter()
            .flat_map(|newest| self.catalog.restorable_ranges(&newest.timelines))
            .collect()
    }
}

/// Explains that the packs (archive objects with old blocks) that held `blocks` are lost.
pub(super) fn lost_packs_advice(blocks: &BlockRanges) -> String {
    format!(
        "the packs with {blocks} are lost. The archiver writes them again if a node has those blocks; otherwise bring them back \
         from a copy of the archive, or run `axolotl backup verify --accept-lost-history`"
    )
}

/// Explains why block `wanted` cannot be restored. `good` is the last restorable height, if any.
pub(crate) fn explain_unrestorable_block(good: Option<Height>, wanted: Height) -> String {
    match good {
        Some(good) => format!(
            "block {wanted} cannot be restored, since block {} is missing or damaged. The last good height is {good}; restore it with \
             --height {good}",
            good.next()
        ),
        None => {
            format!("block {wanted} cannot be restored, since no intact base snapshot precedes it")
        }
    }
}
