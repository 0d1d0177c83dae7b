//! Finds what survives of a chain: disks, backups and the registry's store.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, bail, ensure};
use axolotl_chain::Position;
use axolotl_client::output;
use axolotl_common::{CommitCertificate, Epoch, FrontierGap, Hash, Origin, error_chain};
use axolotl_registry::store::{self, Store};
use axolotl_registry_core::stored::Stored;
use axolotl_registry_server::restored_from;
use axolotl_settings::{Role, Sources};
use axolotl_storage::DataDir;

use super::{
    RestoreArgs,
    backup::{Backup, RegistryBackup},
    plan::{Disk, rank},
    site::{self, Site},
};
use crate::{
    backup::single::GENESIS,
    local::home::SUPERSEDED,
    registry::backup::load_copy,
    snapshot::disk,
    up::{Startup, keys::node_password, ready::needs_take_over},
};

/// What survives.
#[derive(Default)]
pub(super) struct Survey {
    pub(super) backup: Option<Backup>,
    /// The archive to which the restored chain will write, if it exists and is not `backup`.
    /// No plan continues from it, but its epochs and its old blocks count.
    pub(super) destination: Option<Backup>,
    /// Snapshot files that may have old blocks: earlier backups in the directory of `backup`, and
    /// the sources of the site's last restore.
    pub(super) other_snapshots: Vec<PathBuf>,
    /// The site's disks, and those of `--disk`.
    pub(super) disks: Vec<Disk>,
    /// Disks that earlier restores of this site have replaced or read.
    pub(super) superseded: Vec<Disk>,
    /// Disks on another branch than the archive. No plan continues from them.
    pub(super) forked: Vec<Disk>,
    /// Disks of the site that cannot be read, each with the cause.
    pub(super) unreadable: Vec<String>,
    /// Data directory of the site's registry, if that knows a chain.
    pub(super) registry: Option<PathBuf>,
    /// The store of that registry and that of the backup, in this order, as far as they exist.
    pub(super) stores: Vec<Stored>,
    /// Whether `RECOVERY_TRUST` is `byzantine`.
    pub(super) suspects_liars: bool,
}

/// Reads the store of the site's registry, whether or not that runs.
async fn own_store(
    directory: &Path,
    up: &Startup,
    sources: &Sources,
    work: &Path,
) -> anyhow::Result<Stored> {
    let Some(running) = site::operator(up, sources) else {
        return Store::inspect(&store::directory(directory), Store::load).context(
            "the site's registry cannot be read; if it is damaged, move its directory away",
        );
    };

    // Every copy of a store is marked as restored, although this registry may be the original.
    let mut stored = load_copy(&running.read("/backup").await?, &work.join("own-store"))?;
    if !needs_take_over(&running.status().await?) {
        stored.ledger.provenance = Default::default();
    }
    Ok(stored)
}

/// Inspects a data directory that the site will not start.
async fn outside_disk(path: &Path, up: &Startup) -> anyhow::Result<Disk> {
    // The directory of a node in a home has its data one level down.
    let path = Some(path.join("data"))
        .filter(|data| data.is_dir())
        .unwrap_or_else(|| path.to_owned());
    Ok(Disk {
        name: path.display().to_string(),
        is_in_site: false,
        flaw: None,
        state: disk::inspect(&path, &node_password(up)).await?,
    })
}

/// Returns the data directories in a site's `superseded/`, the newest first.
fn superseded_directories(site_directory: &Path) -> Vec<PathBuf> {
    let entries = |directory: PathBuf| {
        let listed = fs::read_dir(directory).into_iter().flatten().flatten();
        listed.map(|entry| entry.path())
    };

    let mut found = Vec::new();
    for restore in entries(site_directory.join(SUPERSEDED)) {
        let of_home = entries(restore.join("nodes")).map(|node| node.join("data"));
        let of_volumes = entries(restore);
        found.extend(of_home.chain(of_volumes));
    }
    found.retain(|path| DataDir::has_chain_in(path));
    found.sort_by(|a, b| b.cmp(a));
    found
}

impl Survey {
    pub(super) async fn take(
        site: &Site,
        registry: Option<PathBuf>,
        backup: Option<Backup>,
        (args, up): (&RestoreArgs, &Startup),
        sources: &Sources,
        work: &Path,
    ) -> anyhow::Result<Self> {
        let trust = up.plan.text(Role::Registry, "RECOVERY_TRUST");
        let mut survey = Self {
            suspects_liars: trust
                .is_some_and(|trust| trust.trim().eq_ignore_ascii_case("byzantine")),
            ..Self::default()
        };

        if let Some(directory) = registry {
            let stored = own_store(&directory, up, sources, work).await?;
            if stored.genesis.is_some() {
                survey.stores.push(stored);
                survey.registry = Some(directory);
            }
        }
        if let Some(backup) = backup {
            if let Some(saved) = &backup.registry {
                let stored = load_copy(&saved.contents.store, &work.join("saved-store"))?;
                survey.stores.push(stored);
            }
            survey.destination = backup.other_archive(args, up, sources);
            survey.other_snapshots = backup.earlier_snapshots();
            survey.backup = Some(backup);
        }

        for (name, state) in site.disks(up).await? {
            match state {
                Ok(state) => survey.disks.push(Disk {
                    name,
                    is_in_site: true,
                    flaw: None,
                    state,
                }),
                Err(error) => {
                    let cause = error_chain(error.as_ref());
                    survey.unreadable.push(format!("{name}: {cause}"));
                }
            }
        }
        for path in &args.disk {
            let disk = outside_disk(path, up).await;
            let disk = disk.with_context(|| format!("--disk {}", path.display()))?;
            survey.disks.push(disk);
        }

        let genesis = survey.check_one_chain()?;
        survey.add_earlier_sources(genesis, up).await?;
        Ok(survey)
    }

    /// Adds what earlier restores of this site have replaced or read. The history of the last one
    /// may still be incomplete, and then these hold the last copies of its old blocks.
    async fn add_earlier_sources(
        &mut self,
        genesis: Option<Hash>,
        up: &Startup,
    ) -> anyhow::Result<()> {
        let mut paths = superseded_directories(&up.site.directory()?);
        if let Some(registry) = &self.registry {
            match restored_from::read(registry) {
                Ok(listed) => paths.extend(listed),
                Err(error) => output::note(&format!("warning: {error:#}")),
            }
        }

        let mut seen: Vec<PathBuf> = self
            .backup
            .iter()
            .filter_map(Backup::snapshot)
            .map(Path::to_owned)
            .collect();
        seen.extend(self.other_snapshots.iter().cloned());
        for disk in self.disks.iter().filter(|disk| !disk.is_in_site) {
            seen.push(std::path::absolute(&disk.name)?);
        }

        for path in paths {
            if seen.contains(&path) || !path.exists() {
                continue;
            }
            seen.push(path.clone());
            if path.is_file() {
                self.other_snapshots.push(path);
                continue;
            }
            match outside_disk(&path, up).await {
                // The home may have held another chain before.
                Ok(disk) if genesis.is_some_and(|own| own != disk.position().genesis) => {}
                Ok(disk) => self.superseded.push(disk),
                Err(error) => {
                    let cause = error_chain(error.as_ref());
                    output::note(&format!("warning: left out {}: {cause}", path.display()));
                }
            }
        }
        Ok(())
    }

    /// Fails unless all copies have the same genesis; returns its hash, if there is a copy.
    fn check_one_chain(&self) -> anyhow::Result<Option<Hash>> {
        let mut chains: Vec<_> = self
            .backup
            .iter()
            .map(|backup| ("the backup", backup.spec.chain.genesis))
            .collect();
        for genesis in self
            .stores
            .iter()
            .filter_map(|stored| stored.genesis.as_ref())
        {
            chains.push(("the registry", genesis.read()?.hash()));
        }
        chains.extend(
            self.disks
                .iter()
                .map(|disk| (disk.name.as_str(), disk.position().genesis)),
        );
        if let Some((name, genesis)) = chains.iter().find(|(_, genesis)| *genesis != chains[0].1) {
            bail!(
                "{} belongs to another chain than {name} (genesis {}, not {genesis}); nothing was changed. Name this chain's \
                 backup, or restore into another --home",
                chains[0].0,
                chains[0].1
            );
        }
        Ok(chains.first().map(|(_, genesis)| *genesis))
    }

    /// Returns the chain's origin; 0 if no block survives.
    pub(super) fn origin(&self) -> Origin {
        let of_backup = self.backup.as_ref().map(|backup| backup.spec.origin());
        let of_disk = self.all_disks().next().map(|disk| disk.state.origin);
        of_backup.or(of_disk).unwrap_or_default()
    }

    fn all_disks(&self) -> impl Iterator<Item = &Disk> {
        self.disks
            .iter()
            .chain(&self.superseded)
            .chain(&self.forked)
    }

    /// Returns the archives and the backup that were found.
    pub(super) fn backups(&self) -> impl Iterator<Item = &Backup> {
        self.backup.iter().chain(&self.destination)
    }

    /// Returns the highest epoch that anything shows, on any timeline.
    pub(super) fn highest_epoch(&self) -> Epoch {
        let stores = self.stores.iter();
        let of_stores = stores.flat_map(|stored| stored.records.keys().copied());
        let of_disks = self.all_disks().map(|disk| disk.position().epoch);
        let of_backups = self.backups().map(Backup::highest_epoch);
        let epochs = of_stores.chain(of_disks).chain(of_backups);
        epochs.max().unwrap_or_default()
    }

    /// Returns a file with the genesis document. `directory` is one more place to look for it.
    pub(super) fn genesis_file(&self, directory: Option<&Path>) -> anyhow::Result<PathBuf> {
        let of_backup = self.backup.iter().map(|backup| backup.genesis.clone());
        let directories = directory.into_iter().chain(self.registry.as_deref());
        of_backup
            .chain(directories.map(|directory| directory.join(GENESIS)))
            .find(|file| file.exists())
            .context("the genesis document is lost; name a backup, or copy genesis.json into the node's data directory")
    }

    /// Returns the highest certificate that a store holds for the timeline of `end`.
    pub(super) fn certified(&self, end: &Position) -> Option<&CommitCertificate> {
        let stored = self
            .stores
            .iter()
            .filter_map(|stored| stored.certified.as_ref());
        stored
            .filter(|one| one.timeline == rank(end).0)
            .map(|one| &one.certificate)
            .max_by_key(|one| (one.epoch, one.height))
    }

    pub(super) fn registry_backup(&self) -> Option<&RegistryBackup> {
        self.backup.as_ref()?.registry.as_ref()
    }

    /// Returns the store of the site's registry.
    pub(super) fn own_store(&self) -> Option<&Stored> {
        self.stores.first().filter(|_| self.registry.is_some())
    }

    /// Returns the store whose tokens, bars and sizes a restart from `end` keeps.
    pub(super) fn store_to_keep(&self, end: &Position) -> Option<&Stored> {
        // The site's own store may be from before an earlier restore. The backup's is then newer.
        let timeline = rank(end).0;
        let mut stores = self.stores.iter();
        let current = stores.find(|stored| knows_timeline(stored, timeline));
        current.or(self.stores.first())
    }

    /// Whether the site has the registry that the nodes obey.
    pub(super) fn has_own_registry(&self) -> bool {
        self.own_store()
            .is_some_and(|stored| !stored.ledger.provenance.is_unconfirmed())
    }

    /// Moves the disks that have forked from the archive to `forked`. `archived_end` is the
    /// archive's last block on the timeline that is restored.
    ///
    /// The archive's branch was acknowledged first, so it is kept. Giving up a longer one takes
    /// `--height`, unless an earlier restore has already given it up.
    pub(super) fn set_forked_aside(
        &mut self,
        archived_end: Option<&Position>,
        has_chosen_height: bool,
    ) -> anyhow::Result<()> {
        let Some(archive) = self.backup.as_ref().filter(|backup| backup.is_archive()) else {
            return Ok(());
        };

        // Above the archive's end nothing can be compared, but a node that has seen the archived
        // certificate has recorded its conflict.
        let is_longer = |disk: &Disk| {
            let position = disk.position();
            archived_end.is_some_and(|end| {
                position.timelines == end.timelines && position.height > end.height
            })
        };
        let has_conflict = self.all_disks().any(|disk| {
            is_longer(disk) && disk.state.log.as_ref().is_some_and(|log| log.has_conflict)
        });
        let is_forked = |disk: &Disk| {
            let position = disk.position();
            let differs_at_end = archived_end.is_some_and(|end| {
                position.timelines == end.timelines
                    && end.frontier().compare(&position.frontier()) == FrontierGap::Fork
            });
            let is_known = differs_at_end || (has_conflict && is_longer(disk));
            anyhow::Ok(is_known || archive.contradicts(position)?)
        };

        for disk in std::mem::take(&mut self.disks) {
            if !is_forked(&disk)? {
                self.disks.push(disk);
                continue;
            }
            if let Some(end) = archived_end.filter(|_| is_longer(&disk) && !has_chosen_height) {
                bail!(
                    "the chain has forked, and {} has the longer branch. To give it up and continue the archive's, add --height {}. To keep it, see \
                     \"The chain has forked\" in docs/disasters.md",
                    disk.name,
                    end.height
                );
            }
            self.forked.push(disk);
        }

        for disk in std::mem::take(&mut self.superseded) {
            if !is_forked(&disk)? {
                self.superseded.push(disk);
            }
        }
        Ok(())
    }

    /// Refuses to give up blocks that a disk may still hold.
    pub(super) fn check_readable(&self) -> anyhow::Result<()> {
        ensure!(
            self.unreadable.is_empty(),
            "these nodes may hold later blocks, and cannot be read. Correct that, or move their data away to give it up:\n  {}",
            self.unreadable.join("\n  ")
        );
        Ok(())
    }
}

/// Whether a store has reached a timeline. One from before a restore cannot learn its validators.
pub(super) fn knows_timeline(stored: &Stored, timeline: Epoch) -> bool {
    stored.epoch.in_force >= timeline || stored.records.contains_key(&timeline)
}
