//! Opens and reads the backup that a restore starts from. There are three kinds:
//!
//! - An *archive* is a continuous backup. It has snapshots, called *bases*, and the blocks above
//!   them, possibly of several timelines.
//! - A *single backup* is a directory with one snapshot, the genesis and the registry's backup.
//! - A *bare snapshot* is a file from `axolotl snapshot export`, with a separate genesis file.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    sync::Arc,
};

use anyhow::{Context, bail, ensure};
use axolotl_archive::{Archive, ArchiveError, ArchivedTimeline, RestoreRoute, compare};
use axolotl_chain::{
    Chain, ChainEndSummary, HeldBlocks, TimelineAncestry, older_blocks_in, stored::StoredHistory,
    verify_history, verify_state,
};
use axolotl_client::output::{self, UsageError};
use axolotl_common::{BlockRanges, Epoch, Height, KeyPair, copies::shared_blocks, registry_backup};
use axolotl_files::At;
use axolotl_ledger::ChainSpec;
use axolotl_registry::backup::Contents;
use axolotl_service::backup_url::BackupUrl;
use axolotl_settings::{Role, SettingSources, saved::SavedSettings};
use tokio::time::Instant;

use super::RestoreArgs;
use crate::{
    backup::{
        growth::growing_timelines,
        single::{CHAIN, CLEAR, GENESIS, REGISTRY},
        stored::{AccessArgs, ListedArchive, newest_backup_in, plain_directory, url_of},
        target::all_backups_in,
    },
    history::{
        archive::ArchivedBlocks,
        snapshot::{SnapshotBlockReader, file_stream},
    },
    snapshot::{genesis_of, read_file},
    up::StartupOptions,
};

/// An opened backup of any kind.
pub(super) struct Backup {
    pub(super) url: BackupUrl,
    pub(super) spec: Arc<ChainSpec>,
    /// File with the genesis document.
    pub(super) genesis_file: PathBuf,
    /// The registry's backup. A bare snapshot has none. An archive is accepted without one if the
    /// site's own registry survives.
    pub(super) registry_backup: Option<RegistryBackup>,
    blocks: BackupBlocks,
    /// When the backup's contents were listed. An archive's growth is measured from this time.
    contents_listed_at: Instant,
}

/// The registry's part of a backup.
pub(super) struct RegistryBackup {
    /// The file as it is stored, encrypted with the backup's password.
    pub(super) encrypted_file: Vec<u8>,
    pub(super) contents: Contents,
    /// The authority key, if the backup includes it.
    pub(super) authority_key: Option<KeyPair>,
}

/// Where a backup has the chain's state and blocks.
enum BackupBlocks {
    Archive(Box<ListedArchive>),
    /// The snapshot file of a single backup, or a bare snapshot.
    Single {
        snapshot: PathBuf,
        holdings: Box<HeldBlocks>,
    },
}

/// A verified part of a backup: a snapshot, and the blocks that lead from it to block `chain_end`.
pub(super) struct VerifiedBackupSpan {
    pub(super) chain_end: ChainEndSummary,
    /// The archive's base and segments. `None` for a snapshot file, whose state is that of `chain_end`.
    archive_snapshot_and_segments: Option<RestoreRoute>,
}

/// Verifies the state in a snapshot file, and returns which blocks the file has.
pub(super) fn snapshot_holdings(
    snapshot: &Path,
    spec: &Arc<ChainSpec>,
) -> anyhow::Result<HeldBlocks> {
    // The snapshot's last record says how many blocks the file holds below the block of its state,
    // so those blocks need not be read now.
    let recorded_count = File::open(snapshot).ok().and_then(older_blocks_in);
    let (older_blocks, history) = read_file(snapshot, |file| match recorded_count {
        Some(count) if count > 0 => Ok((count, verify_state(spec, file)?)),
        // The last record is damaged, or counts no older block. Verifying the whole file reports
        // the damage, if there is any.
        _ => {
            let (contents, history) = verify_history(spec, file)?;
            Ok((contents.older_block_count, history))
        }
    })?;

    let oldest = Height(history.height().0.saturating_sub(older_blocks));
    Ok(HeldBlocks {
        oldest_block_height: oldest.max(spec.origin().first_block()),
        chain_end: history.position(),
    })
}

/// Parses the location of a backup, and makes a directory's path absolute.
fn absolute_url(source: &Path) -> anyhow::Result<BackupUrl> {
    Ok(match url_of(source)? {
        BackupUrl::Directory(path) => BackupUrl::Directory(std::path::absolute(path)?),
        bucket => bucket,
    })
}

impl Backup {
    /// Opens the backup that the `SOURCE` argument names, or else the archive at `BACKUP_URL`.
    /// Returns `None` if there is neither.
    ///
    /// `site_settings` are those that the site's surviving registry was started with. They supply
    /// the backup settings that the caller does not give.
    pub(super) fn find(
        args: &RestoreArgs,
        startup: &StartupOptions,
        site_settings: Option<&SavedSettings>,
        sources: &SettingSources,
        work: &Path,
    ) -> anyhow::Result<Option<Self>> {
        let setting = |name| {
            startup
                .role_settings
                .text(Role::Registry, name)
                .or_else(|| Some(&site_settings?.get(Role::Registry, name)?.value))
                .map(PathBuf::from)
        };
        let flag_or_setting = |flag: &Option<PathBuf>, name| flag.clone().or_else(|| setting(name));
        let flags = &args.backup_credentials;
        let access = AccessArgs {
            password_file: flag_or_setting(&flags.password_file, "BACKUP_PASSWORD_FILE"),
            credentials_file: flag_or_setting(&flags.credentials_file, "BACKUP_CREDENTIALS_FILE"),
        };
        let Some(source) = flag_or_setting(&args.backup_or_snapshot_location, "BACKUP_URL") else {
            return Ok(None);
        };

        if let Some(genesis) = &args.genesis_file {
            ensure!(
                source.is_file(),
                UsageError(format!(
                    "{}: not a regular file; --genesis is only for a file that `axolotl snapshot export` wrote",
                    source.display()
                ))
            );
            return Self::of_snapshot(&source, genesis).map(Some);
        }

        ensure!(
            !args
                .backup_or_snapshot_location
                .as_deref()
                .is_some_and(Path::is_file),
            UsageError(format!(
                "{} is a file; name the directory of a backup, or add --genesis if it is a snapshot",
                source.display()
            ))
        );

        let opened = Self::open(&source, &access, site_settings.is_some(), sources, work);
        if args.backup_or_snapshot_location.is_some() {
            return opened.map(Some);
        }

        // The operator named no backup, so the restore can go on if `BACKUP_URL` has no archive.
        match opened {
            Ok(backup) => Ok(Some(backup)),
            Err(error) if matches!(error.downcast_ref(), Some(ArchiveError::NoArchive)) => {
                output::note(&format!("warning: BACKUP_URL: {error:#}"));
                Ok(None)
            }
            Err(error) => {
                Err(error
                    .context("BACKUP_URL (`axolotl up` and `axolotl recover` work without it)"))
            }
        }
    }

    /// Opens a bare snapshot, and verifies its state.
    fn of_snapshot(snapshot: &Path, genesis: &Path) -> anyhow::Result<Self> {
        let (_, spec) = genesis_of(genesis)?;
        let holdings = Box::new(snapshot_holdings(snapshot, &spec)?);
        let snapshot = std::path::absolute(snapshot)?;
        Ok(Self {
            url: BackupUrl::Directory(snapshot.clone()),
            spec,
            genesis_file: genesis.to_owned(),
            registry_backup: None,
            blocks: BackupBlocks::Single { snapshot, holdings },
            contents_listed_at: Instant::now(),
        })
    }

    /// Opens a single backup or an archive, and decrypts the registry's backup in it. An archive's
    /// genesis is written to `work`.
    fn open(
        source: &Path,
        access: &AccessArgs,
        site_has_registry: bool,
        sources: &SettingSources,
        work: &Path,
    ) -> anyhow::Result<Self> {
        let url = absolute_url(source)?;
        let single = plain_directory(&url).map(newest_backup_in).transpose()?;
        let password = access.password()?;
        let name = || url.to_string();
        let decrypt = |file: Vec<u8>| {
            let (authority_key, json) =
                registry_backup::decrypt(&password, &file).with_context(name)?;
            let contents = serde_json::from_slice::<Contents>(&json).with_context(name)?;
            anyhow::Ok(RegistryBackup {
                encrypted_file: file,
                contents,
                authority_key,
            })
        };

        if let Some(single) = single {
            let registry = single.file(REGISTRY);
            let genesis = single.file(GENESIS);
            let snapshot = single.file(CHAIN);
            let registry = Some(decrypt(fs::read(&registry).at("read", &registry)?)?);
            return Ok(Self {
                url,
                registry_backup: registry,
                ..Self::of_snapshot(&snapshot, &genesis)?
            });
        }

        let listed = ListedArchive::open(&url, access, &password, sources)?;
        let registry = match listed.archive.registry() {
            Ok(file) => Some(decrypt(file)?),
            Err(error) if site_has_registry && error.lost_object().is_some() => {
                output::note(&format!(
                    "warning: {url}: {error}; the site's own registry is used"
                ));
                None
            }
            Err(error @ ArchiveError::Damaged { .. }) => bail!(
                "{url}: {error}. Delete it to use the registry's previous backup, which may have older settings"
            ),
            Err(error) => bail!("{url}: the registry's backup: {error}"),
        };

        let genesis_file = work.join(GENESIS);
        Ok(Self {
            registry_backup: registry,
            spec: listed.write_genesis(&genesis_file).with_context(name)?,
            url,
            genesis_file,
            blocks: BackupBlocks::Archive(listed.into()),
            contents_listed_at: Instant::now(),
        })
    }

    /// Opens the archive to which the restored chain will write, unless that is this backup.
    ///
    /// If that archive cannot be read or belongs to another chain, this warns and returns `None`,
    /// so that the restore can go on.
    pub(super) fn open_destination_archive(
        &self,
        args: &RestoreArgs,
        startup: &StartupOptions,
        sources: &SettingSources,
    ) -> Option<Self> {
        let setting = |name| startup.role_settings.text(Role::Registry, name);
        let destination = setting("BACKUP_URL").filter(|url| !self.is_archive_at(url))?;

        // The password and credentials flags are meant for the backup that is being restored. For
        // this other archive, the chain's settings take precedence over them.
        let setting_or_flag =
            |name, flag: &Option<PathBuf>| setting(name).map(PathBuf::from).or(flag.clone());
        let flags = &args.backup_credentials;
        let password_file = setting_or_flag("BACKUP_PASSWORD_FILE", &flags.password_file)?;
        let access = AccessArgs {
            password_file: Some(password_file),
            credentials_file: setting_or_flag("BACKUP_CREDENTIALS_FILE", &flags.credentials_file),
        };

        let open = || {
            let url = absolute_url(Path::new(destination))?;
            let listed =
                ListedArchive::open_if_reachable(&url, &access, &access.password()?, sources)?;
            ensure!(
                listed.archive.genesis() == self.spec.chain.genesis_hash,
                "{url} is the archive of another chain"
            );
            Ok(Self {
                url,
                spec: Arc::clone(&self.spec),
                genesis_file: self.genesis_file.clone(),
                registry_backup: None,
                blocks: BackupBlocks::Archive(listed.into()),
                contents_listed_at: Instant::now(),
            })
        };
        match open() {
            Ok(archive) => Some(archive),
            Err(error) if matches!(error.downcast_ref(), Some(ArchiveError::NoArchive)) => None,
            Err(error) => {
                output::note(&format!(
                    "warning: BACKUP_URL: {error:#}; this plan knows nothing of its timelines"
                ));
                None
            }
        }
    }

    /// Returns the snapshot files of the chain's other single backups in the directory that the
    /// operator named, the newest first.
    pub(super) fn earlier_snapshots(&self) -> Vec<PathBuf> {
        let (BackupUrl::Directory(directory), Some(own_snapshot)) = (&self.url, self.snapshot())
        else {
            return Vec::new();
        };
        let manifests = all_backups_in(directory).into_iter().rev();
        manifests
            .filter(|manifest| manifest.genesis_hash == self.spec.chain.genesis_hash)
            .map(|manifest| directory.join(manifest.directory_name).join(CHAIN))
            .filter(|snapshot| snapshot != own_snapshot)
            .collect()
    }

    /// Returns the chain's settings, if the registry saved them with its backup.
    pub(super) fn settings(&self) -> Option<&SavedSettings> {
        self.registry_backup.as_ref()?.contents.settings.as_ref()
    }

    pub(super) fn is_archive(&self) -> bool {
        matches!(self.blocks, BackupBlocks::Archive(_))
    }

    /// Returns the archive, if the backup has one.
    pub(super) fn archive(&self) -> Option<&Arc<Archive>> {
        match &self.blocks {
            BackupBlocks::Archive(listed) => Some(&listed.archive),
            BackupBlocks::Single { .. } => None,
        }
    }

    /// Returns the backup's snapshot file, or `None` for an archive.
    pub(super) fn snapshot(&self) -> Option<&Path> {
        match &self.blocks {
            BackupBlocks::Archive(_) => None,
            BackupBlocks::Single { snapshot, .. } => Some(snapshot),
        }
    }

    /// Returns whether this is the archive to which a registry with this `BACKUP_URL` writes.
    pub(super) fn is_archive_at(&self, url: &str) -> bool {
        self.is_archive()
            && absolute_url(Path::new(url)).is_ok_and(|url| url.to_string() == self.url.to_string())
    }

    /// Returns the backup's timelines, the latest last.
    pub(super) fn branches(&self) -> Vec<ArchivedTimeline> {
        match &self.blocks {
            BackupBlocks::Archive(listed) => listed.timelines.clone(),
            BackupBlocks::Single { holdings, .. } => {
                let position: &ChainEndSummary = &holdings.chain_end;
                vec![ArchivedTimeline {
                    id: position.timelines.current().into(),
                    highest_listed_height: position.height,
                    newest_readable_block: Some(position.clone()),
                    is_disowned: false,
                }]
            }
        }
    }

    /// Returns whether this is an archive that has a different block at the height of `copy`, the
    /// last block of another copy of the chain.
    pub(super) fn contradicts(&self, copy: &ChainEndSummary) -> anyhow::Result<bool> {
        let BackupBlocks::Archive(listed) = &self.blocks else {
            return Ok(false);
        };
        match compare(&listed.archive, copy) {
            Err(ArchiveError::Forked(_)) => Ok(true),
            compared => Ok(compared.map(|()| false)?),
        }
    }

    /// Returns the highest epoch that occurs in the backup.
    pub(super) fn highest_epoch(&self) -> Epoch {
        match &self.blocks {
            BackupBlocks::Archive(listed) => listed.highest_epoch(),
            BackupBlocks::Single { holdings, .. } => holdings.chain_end.next_block_epoch,
        }
    }

    /// Verifies and returns the span that ends nearest to `target`, but not above it, on the chain
    /// with these timelines.
    pub(super) fn verify_span(
        &mut self,
        timelines: &TimelineAncestry,
        target: Height,
    ) -> anyhow::Result<Option<VerifiedBackupSpan>> {
        Ok(match &mut self.blocks {
            BackupBlocks::Archive(listed) => {
                let verified = listed
                    .verify(&self.spec, |verifier| verifier.route(timelines, target))
                    .with_context(|| self.url.to_string())?;
                for error in listed.lost_objects.drain(..) {
                    output::note(&format!("warning: {error}"));
                }
                verified.map(|(route, end)| VerifiedBackupSpan {
                    chain_end: end,
                    archive_snapshot_and_segments: Some(route),
                })
            }
            BackupBlocks::Single { holdings, .. } => {
                let position = &holdings.chain_end;
                let is_usable = position.height <= target
                    && timelines.includes_state_of(&position.timelines, position.height);
                is_usable.then(|| VerifiedBackupSpan {
                    chain_end: position.clone(),
                    archive_snapshot_and_segments: None,
                })
            }
        })
    }

    /// Returns a reader of the backup's blocks that belong to the chain with these timelines. The
    /// blocks are not verified.
    pub(super) fn history(&self, timelines: &TimelineAncestry) -> Box<dyn StoredHistory> {
        let spec = Arc::clone(&self.spec);
        match &self.blocks {
            BackupBlocks::Archive(listed) => Box::new(ArchivedBlocks::new(
                Arc::clone(&listed.archive),
                spec,
                &listed.catalog,
                timelines,
            )),
            BackupBlocks::Single { snapshot, holdings } => {
                let held = BlockRanges::of(holdings.oldest_block_height, holdings.chain_end.height);
                let shared = shared_blocks(timelines, &holdings.chain_end.timelines, &held);
                Box::new(SnapshotBlockReader::new(
                    file_stream(snapshot.clone(), spec),
                    shared,
                ))
            }
        }
    }

    /// Returns the blocks whose packs the archive has lost, on the chain with these timelines.
    pub(super) fn lost_packs(&self, timelines: &TimelineAncestry) -> BlockRanges {
        match &self.blocks {
            BackupBlocks::Archive(listed) => listed.catalog.lost_packs(timelines),
            BackupBlocks::Single { .. } => BlockRanges::default(),
        }
    }

    /// Imports the snapshot at which a span starts into a new chain.
    pub(super) fn load_base(&self, span: &VerifiedBackupSpan, chain: &Chain) -> anyhow::Result<()> {
        match (&self.blocks, &span.archive_snapshot_and_segments) {
            (BackupBlocks::Archive(listed), Some(route)) => {
                listed
                    .archive
                    .read_base(&route.base_snapshot, |snapshot| {
                        chain.snapshots().import_state(snapshot)
                    })??;
                Ok(())
            }
            (BackupBlocks::Single { snapshot, .. }, _) => {
                read_file(snapshot, |file| Ok(chain.snapshots().import_state(file)?)).map(drop)
            }
            (BackupBlocks::Archive(_), None) => bail!("the blocks are not of this archive"),
        }
    }

    /// Executes the blocks of a span on a chain that [`Self::load_base`] has prepared.
    pub(super) fn replay(&self, span: &VerifiedBackupSpan, chain: &Chain) -> anyhow::Result<()> {
        let (BackupBlocks::Archive(listed), Some(route)) =
            (&self.blocks, &span.archive_snapshot_and_segments)
        else {
            return Ok(());
        };
        let bar = output::long_bar(route.segments_with_last_height.len() as u64).with_finish(CLEAR);
        bar.wrap_iter(listed.archive.blocks(route))
            .try_for_each(|blocks| Ok(chain.importer().replay(&blocks?)?))
    }

    /// Fails if the archive has grown since it was opened, which shows that the old site still
    /// runs. Waits long enough for a running archiver to add blocks.
    pub(super) async fn ensure_not_growing(&self) -> anyhow::Result<()> {
        let BackupBlocks::Archive(listed) = &self.blocks else {
            return Ok(());
        };
        let growing = growing_timelines(
            &listed.archive,
            &self.spec,
            &listed.timelines,
            self.contents_listed_at,
        )
        .await
        .with_context(|| self.url.to_string())?;
        ensure!(
            growing.is_empty(),
            "{} still grows, so the old site runs, and a restore would fork its chain; stop that site first",
            self.url
        );
        Ok(())
    }
}
