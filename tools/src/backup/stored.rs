//! Opens what `axolotl backup` has stored: an archive, one backup, or a directory of those.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::IsTerminal,
    ops::RangeInclusive,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use anyhow::{Context, ensure};
use axolotl_archive::{
    Archive, ArchiveError, Branch, Catalog, Credentials, CredentialsError, Store, TimelineId,
    Verifier,
};
use axolotl_client::{
    output::{self, Usage},
    password::PasswordArgs,
};
use axolotl_common::{BlockRanges, Epoch, Height};
use axolotl_files::At;
use axolotl_ledger::ChainSpec;
use axolotl_service::{backup_url::BackupUrl, password::Password};
use axolotl_settings::{Finding, Problem, Role, Sources, Values};
use clap::Args;
use tokio::time::{Instant, sleep_until};

use super::{
    follow::SEGMENT_INTERVAL,
    single::{CLEAR, MANIFEST, Single},
    target,
};
use crate::snapshot::genesis_of;

/// Longest wait for the next block of another site that is idle.
pub(super) const MAX_BLOCK_WAIT: Duration = Duration::from_secs(60);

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
    /// Reads the password, or asks for it.
    pub(crate) fn password(&self) -> anyhow::Result<Password> {
        ensure!(
            self.password_file.is_some() || std::io::stdin().is_terminal(),
            Usage(NEEDS_PASSWORD.to_owned())
        );
        PasswordArgs {
            password_file: self.password_file.clone(),
            password_fd: None,
        }
        .existing("the backup")
    }

    pub(super) fn credentials(
        &self,
        url: &BackupUrl,
        sources: &Sources,
    ) -> Result<Credentials, ArchiveError> {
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
    sources: &Sources,
) -> Result<Credentials, CredentialsError> {
    Credentials::read(file, &|name| Some(sources.get(Role::Registry, name)?.text))
}

/// Returns why the archiver of a registry with these values could not use its credentials file.
pub fn credentials_fault(values: &Values, sources: &Sources) -> Option<String> {
    const FILE: &str = "BACKUP_CREDENTIALS_FILE";
    let BackupUrl::Bucket(bucket) = values.get("BACKUP_URL")?.text.parse().ok()? else {
        return None;
    };
    // The registry reports a pipe or a missing file itself.
    let file = Some(Path::new(&values.get(FILE)?.text)).filter(|file| file.is_file())?;
    let checked = read_credentials(Some(file), sources).and_then(|found| found.check(&bucket));
    Some(format!("{FILE}={}: {}", file.display(), checked.err()?))
}

/// Returns a warning if a bucket has neither a credentials file nor variables. It is no fault: a service may get those elsewhere.
pub(crate) fn missing_key(values: &Values, sources: &Sources) -> Option<Finding> {
    const URL: &str = "BACKUP_URL";
    let url = values
        .get(URL)
        .filter(|_| !values.contains_key("BACKUP_CREDENTIALS_FILE"))?;
    let BackupUrl::Bucket(bucket) = url.text.parse().ok()? else {
        return None;
    };
    let checked = read_credentials(None, sources).and_then(|found| found.check(&bucket));
    Some(Finding {
        name: URL.to_owned(),
        source: url.source.clone(),
        problem: Problem::Entry {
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

/// Reads a place from the command line.
pub(crate) fn url_of(argument: &Path) -> Result<BackupUrl, Usage> {
    BackupUrl::of_argument(argument).map_err(|why| Usage(format!("the backup's location: {why}")))
}

/// Returns the directory that a URL names, unless it names an archive.
pub(crate) fn plain_directory(url: &BackupUrl) -> Option<&Path> {
    match url {
        BackupUrl::Directory(path) if !Archive::is_in(path) => Some(path),
        _ => None,
    }
}

/// Returns the backup that a directory is, or else the newest in it.
pub(crate) fn single_in(directory: &Path) -> anyhow::Result<Single> {
    if directory.join(MANIFEST).exists() {
        return Ok(Single::at(directory));
    }
    let (mut all, path) = (target::all_in(directory), directory.display());
    if !matches!(directory.try_exists(), Ok(false)) {
        fs::read_dir(directory).at("list", directory)?;
    }

    ensure!(
        all.iter()
            .all(|one| one.genesis_hash == all[0].genesis_hash),
        "{path} has backups of several chains; name one backup"
    );
    let newest = all
        .pop()
        .ok_or(ArchiveError::NoArchive)
        .with_context(|| path.to_string())?;
    Ok(Single::at(&directory.join(newest.name)))
}

/// An archive, and what it held when it was opened.
pub(crate) struct Listed {
    pub(crate) archive: Arc<Archive>,
    pub(crate) catalog: Catalog,
    pub(crate) branches: Vec<Branch>,
    /// The objects that were found missing or damaged.
    pub(crate) lost: Vec<ArchiveError>,
}

impl Listed {
    pub(crate) fn open(
        url: &BackupUrl,
        access: &AccessArgs,
        password: &Password,
        sources: &Sources,
    ) -> anyhow::Result<Self> {
        let open = || {
            let store = Store::open(url, &access.credentials(url, sources)?)?;
            Self::list(store.on_retry(note_retry), password)
        };
        open().with_context(|| url.to_string())
    }

    /// As [`Self::open`], for an archive that is not needed. An outage fails it within seconds.
    pub(crate) fn open_if_reachable(
        url: &BackupUrl,
        access: &AccessArgs,
        password: &Password,
        sources: &Sources,
    ) -> anyhow::Result<Self> {
        let open = || {
            Self::list(
                Store::append(url, &access.credentials(url, sources)?)?,
                password,
            )
        };
        open().with_context(|| url.to_string())
    }

    fn list(store: Store, password: &Password) -> Result<Self, ArchiveError> {
        let archive = Archive::open(store, password)?;
        let mut lost = Vec::new();
        let mut catalog = archive.catalog(&mut lost)?;
        Ok(Self {
            branches: archive.branches(&mut catalog, &mut lost)?,
            archive: Arc::new(archive),
            catalog,
            lost,
        })
    }

    /// Returns the highest epoch that its timelines show.
    pub(crate) fn highest_epoch(&self) -> Epoch {
        let numbers = self.branches.iter().map(|branch| branch.id.epoch);
        let ends = self.branches.iter().filter_map(|one| one.newest.as_ref());
        let epochs = numbers.chain(ends.map(|end| end.epoch));
        epochs.max().unwrap_or_default()
    }

    /// Writes the genesis to a file, and returns its chain.
    pub(crate) fn genesis(&self, path: &Path) -> anyhow::Result<Arc<ChainSpec>> {
        self.archive
            .copy_genesis(&mut File::create(path).at("create", path)?)?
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
        check: impl FnOnce(&mut Verifier<'_>) -> T,
    ) -> T {
        let spinner = output::spinner("verifying").with_finish(CLEAR);
        let progress = |height| spinner.set_message(format!("verifying up to block {height}"));
        check(&mut Verifier {
            archive: &self.archive,
            spec,
            catalog: &mut self.catalog,
            lost: &mut self.lost,
            progress: &progress,
        })
    }

    /// Returns the heights of a timeline that can be restored, those that it shares with its parent included.
    pub(crate) fn ranges(&self, branch: &Branch) -> Vec<RangeInclusive<Height>> {
        branch
            .newest
            .iter()
            .flat_map(|newest| self.catalog.ranges(&newest.timelines))
            .collect()
    }
}

/// Returns the timelines that have passed their `ends`, which were listed at `listed_at`: some site
/// still writes them. Waits long enough for a running archiver to store a block.
pub(crate) async fn growing_timelines(
    archive: &Archive,
    spec: &ChainSpec,
    ends: &BTreeMap<TimelineId, Height>,
    listed_at: Instant,
) -> Result<Vec<TimelineId>, ArchiveError> {
    let block_interval = Duration::from_millis(spec.genesis_params().empty_block_interval_ms);
    let deadline = listed_at + block_interval.min(MAX_BLOCK_WAIT) + 2 * SEGMENT_INTERVAL;
    if block_interval > MAX_BLOCK_WAIT && Instant::now() < deadline {
        output::note(
            "warning: this chain makes blocks too rarely for its archive to show whether the old site runs; check that yourself",
        );
    }
    sleep_until(deadline).await;

    let mut current = archive.outline()?.ends();
    current.retain(|timeline, end| ends.get(timeline) < Some(&*end));
    Ok(current.into_keys().collect())
}

/// Explains that the packs with some blocks are gone.
pub(super) fn lost_packs_advice(blocks: &BlockRanges) -> String {
    format!(
        "the packs with {blocks} are lost. The archiver writes them again if a node has those blocks; otherwise bring them back \
         from a copy of the archive, or run `axolotl backup verify --accept-lost-history`"
    )
}

/// Explains why only `good` can be restored, and not `wanted`.
pub(crate) fn shortfall(good: Option<Height>, wanted: Height) -> String {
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
