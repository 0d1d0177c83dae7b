//! The backup that a restore reads: an archive, a single one, or a bare snapshot.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    sync::Arc,
};

use anyhow::{Context, bail, ensure};
use axolotl_archive::{ArchiveError, Branch, Route, compare};
use axolotl_chain::{
    Chain, Holdings, Position, Timelines, older_blocks_in, stored::StoredHistory, verify_history,
    verify_state,
};
use axolotl_client::output::{self, Usage};
use axolotl_common::{BlockRanges, Epoch, Height, KeyPair, copies::shared_blocks, registry_backup};
use axolotl_files::At;
use axolotl_ledger::ChainSpec;
use axolotl_registry::backup::Contents;
use axolotl_service::backup_url::BackupUrl;
use axolotl_settings::{Role, Sources, saved::SavedSettings};
use tokio::time::Instant;

use super::RestoreArgs;
use crate::{
    backup::{
        single::{CHAIN, CLEAR, GENESIS, REGISTRY},
        stored::{AccessArgs, Listed, growing_timelines, plain_directory, single_in, url_of},
        target::all_in,
    },
    history::{
        archive::ArchivedBlocks,
        snapshot::{SnapshotBlocks, file_stream},
    },
    snapshot::{genesis_of, read_file},
    up::Startup,
};

/// A backup whose password is known.
pub(super) struct Backup {
    pub(super) url: BackupUrl,
    pub(super) spec: Arc<ChainSpec>,
    /// File with the genesis document.
    pub(super) genesis: PathBuf,
    /// A bare snapshot has none. An archive may lack it if the site's own registry survives.
    pub(super) registry: Option<RegistryBackup>,
    blocks: Blocks,
    listed_at: Instant,
}

/// The registry's part of a backup.
pub(super) struct RegistryBackup {
    pub(super) encrypted: Vec<u8>,
    pub(super) contents: Contents,
    pub(super) key: Option<KeyPair>,
}

enum Blocks {
    Archive(Box<Listed>),
    Single {
        snapshot: PathBuf,
        holdings: Box<Holdings>,
    },
}

/// The verified way from a backup's state to one of its blocks.
pub(super) struct Span {
    pub(super) end: Position,
    route: Option<Route>,
}

/// Verifies the state in a snapshot file, and returns which blocks the file has.
pub(super) fn snapshot_holdings(
    snapshot: &Path,
    spec: &Arc<ChainSpec>,
) -> anyhow::Result<Holdings> {
    let counted = File::open(snapshot).ok().and_then(older_blocks_in);
    let (older, history) = read_file(snapshot, |file| match counted {
        Some(older) if older > 0 => Ok((older, verify_state(spec, file)?)),
        // The whole file shows what is wrong with its end.
        _ => {
            let (contents, history) = verify_history(spec, file)?;
            Ok((contents.older_blocks, history))
        }
    })?;

    let oldest = Height(history.height().0.saturating_sub(older));
    Ok(Holdings {
        oldest_block: oldest.max(spec.origin().first_block()),
        position: history.position(),
    })
}

fn absolute_url(source: &Path) -> anyhow::Result<BackupUrl> {
    Ok(match url_of(source)? {
        BackupUrl::Directory(path) => BackupUrl::Directory(std::path::absolute(path)?),
        bucket => bucket,
    })
}

impl Backup {
    /// Opens SOURCE, or else the archive of the site's settings. `own` are those that its registry was started with.
    pub(super) fn find(
        args: &RestoreArgs,
        up: &Startup,
        own: Option<&SavedSettings>,
        sources: &Sources,
        work: &Path,
    ) -> anyhow::Result<Option<Self>> {
        let setting = |name| {
            up.plan
                .text(Role::Registry, name)
                .or_else(|| Some(&own?.get(Role::Registry, name)?.value))
                .map(PathBuf::from)
        };
        let access = AccessArgs {
            password_file: args
                .access
                .password_file
                .clone()
                .or_else(|| setting("BACKUP_PASSWORD_FILE")),
            credentials_file: args
                .access
                .credentials_file
                .clone()
                .or_else(|| setting("BACKUP_CREDENTIALS_FILE")),
        };
        let Some(source) = args.source.clone().or_else(|| setting("BACKUP_URL")) else {
            return Ok(None);
        };
        if let Some(genesis) = &args.genesis {
            ensure!(
                source.is_file(),
                Usage(format!(
                    "{}: not a regular file; --genesis is only for a file that `axolotl snapshot export` wrote",
                    source.display()
                ))
            );
            return Self::of_snapshot(&source, genesis).map(Some);
        }
        ensure!(
            !args.source.as_deref().is_some_and(Path::is_file),
            Usage(format!(
                "{} is a file; name the directory of a backup, or add --genesis if it is a snapshot",
                source.display()
            ))
        );
        match Self::open(&source, &access, own.is_some(), sources, work) {
            Err(error)
                if args.source.is_none()
                    && matches!(error.downcast_ref(), Some(ArchiveError::NoArchive)) =>
            {
                output::note(&format!("warning: BACKUP_URL: {error:#}"));
                Ok(None)
            }
            Err(error) if args.source.is_none() => {
                Err(error
                    .context("BACKUP_URL (`axolotl up` and `axolotl recover` work without it)"))
            }
            opened => opened.map(Some),
        }
    }

    /// Verifies the state in a snapshot file.
    fn of_snapshot(snapshot: &Path, genesis: &Path) -> anyhow::Result<Self> {
        let (_, spec) = genesis_of(genesis)?;
        let holdings = Box::new(snapshot_holdings(snapshot, &spec)?);
        let snapshot = std::path::absolute(snapshot)?;
        Ok(Self {
            url: BackupUrl::Directory(snapshot.clone()),
            spec,
            genesis: genesis.to_owned(),
            registry: None,
            blocks: Blocks::Single { snapshot, holdings },
            listed_at: Instant::now(),
        })
    }

    fn open(
        source: &Path,
        access: &AccessArgs,
        site_has_registry: bool,
        sources: &Sources,
        work: &Path,
    ) -> anyhow::Result<Self> {
        let url = absolute_url(source)?;
        let single = plain_directory(&url).map(single_in).transpose()?;
        let (password, name) = (access.password()?, || url.to_string());
        let decrypt = |file: Vec<u8>| {
            let (key, json) = registry_backup::decrypt(&password, &file).with_context(name)?;
            let contents = serde_json::from_slice::<Contents>(&json).with_context(name)?;
            anyhow::Ok(RegistryBackup {
                encrypted: file,
                contents,
                key,
            })
        };
        if let Some(single) = single {
            let [registry, genesis, snapshot] =
                [REGISTRY, GENESIS, CHAIN].map(|name| single.file(name));
            let registry = Some(decrypt(fs::read(&registry).at("read", &registry)?)?);
            return Ok(Self {
                url,
                registry,
                ..Self::of_snapshot(&snapshot, &genesis)?
            });
        }
        let listed = Listed::open(&url, access, &password, sources)?;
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

        let genesis = work.join(GENESIS);
        Ok(Self {
            registry,
            spec: listed.genesis(&genesis).with_context(name)?,
            url,
            genesis,
            blocks: Blocks::Archive(listed.into()),
            listed_at: Instant::now(),
        })
    }

    /// Opens the archive to which the restored chain will write, unless that is this backup.
    ///
    /// An archive that cannot be read, or is another chain's, stops no restore.
    pub(super) fn other_archive(
        &self,
        args: &RestoreArgs,
        up: &Startup,
        sources: &Sources,
    ) -> Option<Self> {
        let setting = |name| up.plan.text(Role::Registry, name);
        let place = setting("BACKUP_URL").filter(|place| !self.is_at(place))?;
        let file = |name, flag: &Option<PathBuf>| setting(name).map(PathBuf::from).or(flag.clone());
        let access = AccessArgs {
            password_file: Some(file("BACKUP_PASSWORD_FILE", &args.access.password_file)?),
            credentials_file: file("BACKUP_CREDENTIALS_FILE", &args.access.credentials_file),
        };

        let open = || {
            let url = absolute_url(Path::new(place))?;
            let listed = Listed::open_if_reachable(&url, &access, &access.password()?, sources)?;
            ensure!(
                listed.archive.genesis() == self.spec.chain.genesis,
                "{url} is the archive of another chain"
            );
            Ok(Self {
                url,
                spec: Arc::clone(&self.spec),
                genesis: self.genesis.clone(),
                registry: None,
                blocks: Blocks::Archive(listed.into()),
                listed_at: Instant::now(),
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

    /// Returns the snapshots of the other backups in the directory that was named, the newest first.
    pub(super) fn earlier_snapshots(&self) -> Vec<PathBuf> {
        let (BackupUrl::Directory(directory), Some(own)) = (&self.url, self.snapshot()) else {
            return Vec::new();
        };
        let manifests = all_in(directory).into_iter().rev();
        manifests
            .filter(|manifest| manifest.genesis_hash == self.spec.chain.genesis)
            .map(|manifest| directory.join(manifest.name).join(CHAIN))
            .filter(|snapshot| snapshot != own)
            .collect()
    }

    pub(super) fn settings(&self) -> Option<&SavedSettings> {
        self.registry.as_ref()?.contents.settings.as_ref()
    }

    pub(super) fn is_archive(&self) -> bool {
        matches!(self.blocks, Blocks::Archive(_))
    }

    /// Returns its snapshot file, unless it is an archive.
    pub(super) fn snapshot(&self) -> Option<&Path> {
        match &self.blocks {
            Blocks::Archive(_) => None,
            Blocks::Single { snapshot, .. } => Some(snapshot),
        }
    }

    /// Whether it is the archive to which a registry with this `BACKUP_URL` writes.
    pub(super) fn is_at(&self, url: &str) -> bool {
        self.is_archive()
            && absolute_url(Path::new(url)).is_ok_and(|url| url.to_string() == self.url.to_string())
    }

    /// Returns its timelines, the latest last.
    pub(super) fn branches(&self) -> Vec<Branch> {
        match &self.blocks {
            Blocks::Archive(listed) => listed.branches.clone(),
            Blocks::Single { holdings, .. } => {
                let position: &Position = &holdings.position;
                vec![Branch {
                    id: position.timelines.current().into(),
                    end: position.height,
                    newest: Some(position.clone()),
                    is_disowned: false,
                }]
            }
        }
    }

    /// Whether it is an archive with another block at a copy's last height.
    pub(super) fn contradicts(&self, copy: &Position) -> anyhow::Result<bool> {
        let Blocks::Archive(listed) = &self.blocks else {
            return Ok(false);
        };
        match compare(&listed.archive, copy) {
            Err(ArchiveError::Forked(_)) => Ok(true),
            compared => Ok(compared.map(|()| false)?),
        }
    }

    /// Returns the highest epoch that it shows.
    pub(super) fn highest_epoch(&self) -> Epoch {
        match &self.blocks {
            Blocks::Archive(listed) => listed.highest_epoch(),
            Blocks::Single { holdings, .. } => holdings.position.epoch,
        }
    }

    /// Verifies and returns the blocks of a chain that come nearest to `target`.
    pub(super) fn span(
        &mut self,
        line: &Timelines,
        target: Height,
    ) -> anyhow::Result<Option<Span>> {
        Ok(match &mut self.blocks {
            Blocks::Archive(listed) => {
                let found = listed
                    .verify(&self.spec, |verifier| verifier.route(line, target))
                    .with_context(|| self.url.to_string())?;
                listed
                    .lost
                    .drain(..)
                    .for_each(|error| output::note(&format!("warning: {error}")));
                found.map(|(route, end)| Span {
                    end,
                    route: Some(route),
                })
            }
            Blocks::Single { holdings, .. } => {
                let Position {
                    timelines, height, ..
                } = &holdings.position;
                (*height <= target && line.includes_state_of(timelines, *height)).then(|| Span {
                    end: holdings.position.clone(),
                    route: None,
                })
            }
        })
    }

    /// Returns the blocks that it has of the chain on `line`, unverified.
    pub(super) fn history(&self, line: &Timelines) -> Box<dyn StoredHistory> {
        let spec = Arc::clone(&self.spec);
        match &self.blocks {
            Blocks::Archive(listed) => Box::new(ArchivedBlocks::new(
                Arc::clone(&listed.archive),
                spec,
                &listed.catalog,
                line,
            )),
            Blocks::Single { snapshot, holdings } => {
                let held = BlockRanges::of(holdings.oldest_block, holdings.position.height);
                let holds = shared_blocks(line, &holdings.position.timelines, &held);
                Box::new(SnapshotBlocks::new(
                    file_stream(snapshot.clone(), spec),
                    holds,
                ))
            }
        }
    }

    /// Returns the blocks of the chain on `line` whose packs it has lost.
    pub(super) fn lost_packs(&self, line: &Timelines) -> BlockRanges {
        match &self.blocks {
            Blocks::Archive(listed) => listed.catalog.lost_packs(line),
            Blocks::Single { .. } => BlockRanges::default(),
        }
    }

    /// Loads the state of a span's base into a new chain.
    pub(super) fn load_base(&self, span: &Span, chain: &Chain) -> anyhow::Result<()> {
        match (&self.blocks, &span.route) {
            (Blocks::Archive(listed), Some(route)) => {
                listed.archive.read_base(&route.base, |snapshot| {
                    chain.snapshots().import_state(snapshot)
                })??;
                Ok(())
            }
            (Blocks::Single { snapshot, .. }, _) => {
                read_file(snapshot, |file| Ok(chain.snapshots().import_state(file)?)).map(drop)
            }
            (Blocks::Archive(_), None) => bail!("the blocks are not of this archive"),
        }
    }

    /// Executes the blocks of a span above its base.
    pub(super) fn replay(&self, span: &Span, chain: &Chain) -> anyhow::Result<()> {
        let (Blocks::Archive(listed), Some(route)) = (&self.blocks, &span.route) else {
            return Ok(());
        };
        let bar = output::long_bar(route.legs.len() as u64).with_finish(CLEAR);
        bar.wrap_iter(listed.archive.blocks(route))
            .try_for_each(|blocks| Ok(chain.importer().replay(&blocks?)?))
    }

    /// Fails if somebody has archived blocks since the backup was opened. Waits long enough for a running archiver to do so.
    pub(super) async fn ensure_still(&self) -> anyhow::Result<()> {
        let Blocks::Archive(listed) = &self.blocks else {
            return Ok(());
        };
        let ends = listed.branches.iter().map(|branch| (branch.id, branch.end));
        let growing =
            growing_timelines(&listed.archive, &self.spec, &ends.collect(), self.listed_at)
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
