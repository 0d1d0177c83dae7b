//! Finds what survives of a chain: disks, backups and the registry's store.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, bail, ensure};
use axolotl_chain::ChainEndSummary;
use axolotl_client::output;
use axolotl_common::{CommitCertificate, Epoch, FrontierGap, Hash, Origin, error_chain};
use axolotl_registry::store::{self, Store};
use axolotl_registry_core::stored::StoreContents;
use axolotl_registry_server::restored_from;
use axolotl_settings::{Role, SettingSources};
use axolotl_storage::DataDir;

use super::{
    RestoreArgs,
    backup::{Backup, RegistryBackup},
    plan::SurvivingDisk,
    site::{self, LockedSite},
};
use crate::{
    backup::single::GENESIS,
    local::home::SUPERSEDED,
    registry::backup::load_copy,
    snapshot::disk,
    up::{StartupOptions, keys::node_password, ready::needs_take_over},
};

/// Everything that survives of a chain, in the site and outside it.
#[derive(Default)]
pub(super) struct RestoreSurvey {
    /// The archive and single backups, or the snapshot file, that the command restores from.
    pub(super) backup: Option<Backup>,
    /// The archive to which the restored chain will write, if it exists and is not `backup`.
    /// No plan continues from it, but its epochs and its old blocks count.
    pub(super) destination_archive: Option<Backup>,
    /// Snapshot files that the site's last restore has read, and that may have old blocks.
    pub(super) other_snapshots: Vec<PathBuf>,
    /// The site's disks, and those of `--disk`.
    pub(super) disks: Vec<SurvivingDisk>,
    /// Disks that earlier restores of this site have replaced or read.
    pub(super) disks_from_earlier_restores: Vec<SurvivingDisk>,
    /// Disks whose blocks contradict the archive. No plan continues from them.
    pub(super) forked_disks: Vec<SurvivingDisk>,
    /// The site's disks that cannot be read, each as "label: cause".
    pub(super) unreadable_disks: Vec<String>,
    /// Data directory of the site's registry, if its store has a genesis.
    pub(super) registry_dir: Option<PathBuf>,
    /// The store of the site's registry and then that of the backup, as far as they exist.
    pub(super) registry_stores: Vec<StoreContents>,
    /// Whether `RECOVERY_TRUST` is `byzantine`.
    pub(super) assumes_byzantine_survivors: bool,
}

/// Reads the store of the site's registry, whether or not the registry runs.
async fn read_site_store(
    registry_dir: &Path,
    startup: &StartupOptions,
    sources: &SettingSources,
    work_dir: &Path,
) -> anyhow::Result<StoreContents> {
    let Some(client) = site::registry_client(startup, sources) else {
        return Store::inspect(&store::directory(registry_dir), Store::load).context(
            "the site's registry cannot be read; if it is damaged, move its directory away",
        );
    };

    // The database of a running registry is read through its `/backup` endpoint, and loading a
    // backup always marks the database as restored. Clear that mark, unless the registry really was
    // restored and is still waiting to take control of the nodes.
    let mut stored = load_copy(&client.read("/backup").await?, &work_dir.join("own-store"))?;
    if !needs_take_over(&client.status().await?) {
        stored.ballot_state.store_provenance = Default::default();
    }
    Ok(stored)
}

/// Inspects a data directory that the site will not start.
async fn inspect_outside_disk(
    path: &Path,
    startup: &StartupOptions,
) -> anyhow::Result<SurvivingDisk> {
    // The operator may have named `HOME/nodes/NODE`, whose data is in the subdirectory `data`.
    let nested = path.join("data");
    let path = if nested.is_dir() {
        nested
    } else {
        path.to_owned()
    };

    Ok(SurvivingDisk {
        label_or_path: path.display().to_string(),
        belongs_to_restored_site: false,
        flaw: None,
        state: disk::inspect(&path, &node_password(startup)).await?,
    })
}

/// Returns the data directories in a site's `superseded/`, the newest first.
fn superseded_directories(site_directory: &Path) -> Vec<PathBuf> {
    let entries = |directory: PathBuf| {
        let listed = fs::read_dir(directory).into_iter().flatten().flatten();
        listed.map(|entry| entry.path())
    };

    // Each earlier restore has moved the data that it replaced into a subdirectory. That has either
    // `nodes/NODE/data` (local processes) or one entry per Docker volume.
    let mut data_dirs = Vec::new();
    for restore_dir in entries(site_directory.join(SUPERSEDED)) {
        let home_layout = entries(restore_dir.join("nodes")).map(|node| node.join("data"));
        let volume_layout = entries(restore_dir);
        data_dirs.extend(home_layout.chain(volume_layout));
    }

    data_dirs.retain(|path| DataDir::has_chain_in(path));
    data_dirs.sort_by(|a, b| b.cmp(a));
    data_dirs
}

impl RestoreSurvey {
    /// Inspects the site's registry and disks, the backup, and the disks of `--disk`. Fails if they
    /// belong to different chains.
    pub(super) async fn take(
        site: &LockedSite,
        registry_dir: Option<PathBuf>,
        backup: Option<Backup>,
        (args, startup): (&RestoreArgs, &StartupOptions),
        sources: &SettingSources,
        work_dir: &Path,
    ) -> anyhow::Result<Self> {
        let trust = startup.role_settings.text(Role::Registry, "RECOVERY_TRUST");
        let mut survey = Self {
            assumes_byzantine_survivors: trust
                .is_some_and(|trust| trust.trim().eq_ignore_ascii_case("byzantine")),
            ..Self::default()
        };

        // Add the local registry's database before the one from the backup, because `own_store`
        // returns the first entry.
        if let Some(directory) = registry_dir {
            let stored = read_site_store(&directory, startup, sources, work_dir).await?;
            if stored.genesis.is_some() {
                survey.registry_stores.push(stored);
                survey.registry_dir = Some(directory);
            }
        }
        if let Some(backup) = backup {
            if let Some(saved) = &backup.registry_backup {
                let stored = load_copy(&saved.contents.store, &work_dir.join("saved-store"))?;
                survey.registry_stores.push(stored);
            }
            survey.destination_archive = backup.open_destination_archive(args, startup, sources);
            survey.backup = Some(backup);
        }

        // If a local node's disk is unreadable, only record that, since the plan may not need the
        // disk. An unreadable disk that the operator has named with `--disk` is an error.
        for (name, state) in site.disks(startup).await? {
            match state {
                Ok(state) => survey.disks.push(SurvivingDisk {
                    label_or_path: name,
                    belongs_to_restored_site: true,
                    flaw: None,
                    state,
                }),
                Err(error) => {
                    let cause = error_chain(error.as_ref());
                    survey.unreadable_disks.push(format!("{name}: {cause}"));
                }
            }
        }
        for path in &args.surviving_data_dirs {
            let disk = inspect_outside_disk(path, startup)
                .await
                .with_context(|| format!("--disk {}", path.display()))?;
            survey.disks.push(disk);
        }

        let genesis = survey.ensure_same_genesis()?;
        survey.add_earlier_sources(genesis, startup).await?;
        Ok(survey)
    }

    /// Adds the disks and snapshots that earlier restores of this site have replaced or read. If
    /// the last restore has not delivered all its history, they hold the only copies of old blocks.
    async fn add_earlier_sources(
        &mut self,
        genesis: Option<Hash>,
        startup: &StartupOptions,
    ) -> anyhow::Result<()> {
        let mut paths = superseded_directories(&startup.site.directory()?);
        if let Some(registry) = &self.registry_dir {
            match restored_from::read(registry) {
                Ok(listed) => paths.extend(listed),
                Err(error) => output::note(&format!("warning: {error:#}")),
            }
        }

        let mut surveyed_paths: Vec<PathBuf> = self
            .backup
            .iter()
            .flat_map(|backup| &backup.snapshots)
            .map(|file| file.path.clone())
            .collect();
        for disk in self
            .disks
            .iter()
            .filter(|disk| !disk.belongs_to_restored_site)
        {
            surveyed_paths.push(std::path::absolute(&disk.label_or_path)?);
        }

        for path in paths {
            if surveyed_paths.contains(&path) || !path.exists() {
                continue;
            }
            surveyed_paths.push(path.clone());

            if path.is_file() {
                self.other_snapshots.push(path);
                continue;
            }
            match inspect_outside_disk(&path, startup).await {
                // Skip a disk with another genesis: the same home directory may have been used for
                // a different chain before.
                Ok(disk)
                    if genesis.is_some_and(|genesis| genesis != disk.position().genesis_hash) => {}
                Ok(disk) => self.disks_from_earlier_restores.push(disk),
                Err(error) => {
                    let cause = error_chain(error.as_ref());
                    output::note(&format!("warning: left out {}: {cause}", path.display()));
                }
            }
        }
        Ok(())
    }

    /// Fails unless all copies have the same genesis; returns its hash, if there is a copy.
    fn ensure_same_genesis(&self) -> anyhow::Result<Option<Hash>> {
        let mut chains: Vec<_> = self
            .backup
            .iter()
            .map(|backup| ("the backup", backup.spec.chain.genesis_hash))
            .collect();
        for genesis in self
            .registry_stores
            .iter()
            .filter_map(|stored| stored.genesis.as_ref())
        {
            chains.push(("the registry", genesis.read()?.hash()));
        }
        chains.extend(
            self.disks
                .iter()
                .map(|disk| (disk.label_or_path.as_str(), disk.position().genesis_hash)),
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
        let of_disk = self
            .all_disks()
            .next()
            .map(|disk| disk.state.genesis_height);
        of_backup.or(of_disk).unwrap_or_default()
    }

    fn all_disks(&self) -> impl Iterator<Item = &SurvivingDisk> {
        self.disks
            .iter()
            .chain(&self.disks_from_earlier_restores)
            .chain(&self.forked_disks)
    }

    /// Returns the backup and the destination archive, as far as they exist.
    pub(super) fn backups(&self) -> impl Iterator<Item = &Backup> {
        self.backup.iter().chain(&self.destination_archive)
    }

    /// Returns the highest epoch in any store, disk or backup, on any timeline.
    pub(super) fn highest_epoch(&self) -> Epoch {
        let stores = self.registry_stores.iter();
        let of_stores = stores.flat_map(|stored| stored.epoch_records.keys().copied());
        let of_disks = self
            .all_disks()
            .map(|disk| disk.position().next_block_epoch);
        let of_backups = self.backups().map(Backup::highest_epoch);
        let epochs = of_stores.chain(of_disks).chain(of_backups);
        epochs.max().unwrap_or_default()
    }

    /// Returns a file with the genesis document. Looks in the backup, then in `directory`, and then
    /// in the registry's data directory.
    pub(super) fn genesis_file(&self, directory: Option<&Path>) -> anyhow::Result<PathBuf> {
        let of_backup = self.backup.iter().map(|backup| backup.genesis_file.clone());
        let directories = directory.into_iter().chain(self.registry_dir.as_deref());
        of_backup
            .chain(directories.map(|directory| directory.join(GENESIS)))
            .find(|file| file.exists())
            .context("the genesis document is lost; name a backup, or copy genesis.json into the node's data directory")
    }

    /// Returns the highest certificate that a store holds for the timeline of `end`.
    pub(super) fn highest_certificate(&self, end: &ChainEndSummary) -> Option<&CommitCertificate> {
        self.registry_stores
            .iter()
            .filter_map(|stored| stored.highest_certificate.as_ref())
            .filter(|certified| {
                certified.timeline_first_epoch == end.timelines.current().first_epoch
            })
            .map(|certified| &certified.certificate)
            .max_by_key(|certificate| (certificate.epoch, certificate.height))
    }

    pub(super) fn registry_backup(&self) -> Option<&RegistryBackup> {
        self.backup.as_ref()?.registry_backup.as_ref()
    }

    /// Returns the registry's `TLS_PORT` in the backup. The nodes look for the registry there.
    pub(super) fn former_tls_port(&self) -> Option<String> {
        let saved = self.backup.as_ref()?.settings()?;
        Some(saved.get(Role::Registry, "TLS_PORT")?.value.clone())
    }

    /// Returns the store of the site's registry.
    pub(super) fn own_store(&self) -> Option<&StoreContents> {
        self.registry_stores
            .first()
            .filter(|_| self.registry_dir.is_some())
    }

    /// Returns the store whose tokens, barred keys and node counts a restart from `end` keeps.
    pub(super) fn store_to_keep(&self, end: &ChainEndSummary) -> Option<&StoreContents> {
        // Prefer a database that knows the timeline being restored. The local registry's may date
        // from before the restore that started this timeline, and the backup's is then newer.
        let timeline = end.timelines.current().first_epoch;
        let mut stores = self.registry_stores.iter();
        let current = stores.find(|stored| knows_timeline(stored, timeline));
        current.or(self.registry_stores.first())
    }

    /// Returns whether the site has the registry that the nodes obey, as opposed to none or to a
    /// restored one that still awaits its takeover.
    pub(super) fn has_own_registry(&self) -> bool {
        self.own_store()
            .is_some_and(|stored| !stored.ballot_state.store_provenance.is_unconfirmed())
    }

    /// Moves the disks that have forked from the archive to `forked_disks`. `archived_end` is the
    /// archive's last block on the timeline that is restored.
    ///
    /// The archive's branch was acknowledged to clients first, so it is kept. Giving up a longer
    /// branch takes `--height`, unless an earlier restore has already given that branch up.
    pub(super) fn set_forked_disks_aside(
        &mut self,
        archived_end: Option<&ChainEndSummary>,
        has_chosen_height: bool,
    ) -> anyhow::Result<()> {
        let Some(archive) = self.backup.as_ref().filter(|backup| backup.is_archive()) else {
            return Ok(());
        };

        // If a disk's head is above the archive's last block, the archive has no block to compare
        // that head with. But a node that has seen a commit certificate from the archive's branch
        // has logged the conflict. If one such disk has logged a conflict, treat all disks that are
        // ahead of the archive as forked.
        let is_longer = |disk: &SurvivingDisk| {
            let position = disk.position();
            archived_end.is_some_and(|end| {
                position.timelines == end.timelines && position.height > end.height
            })
        };
        let longer_disk_has_conflict = self.all_disks().any(|disk| {
            is_longer(disk)
                && disk
                    .state
                    .consensus_log
                    .as_ref()
                    .is_some_and(|log| log.has_conflict)
        });
        let is_forked = |disk: &SurvivingDisk| {
            let position = disk.position();
            let differs_at_end = archived_end.is_some_and(|end| {
                position.timelines == end.timelines
                    && end.frontier().compare(&position.frontier()) == FrontierGap::Fork
            });
            let is_evident_fork = differs_at_end || (longer_disk_has_conflict && is_longer(disk));
            anyhow::Ok(is_evident_fork || archive.contradicts(position)?)
        };

        for disk in std::mem::take(&mut self.disks) {
            if !is_forked(&disk)? {
                self.disks.push(disk);
                continue;
            }
            if let Some(end) = archived_end
                && is_longer(&disk)
                && !has_chosen_height
            {
                bail!(
                    "the chain has forked, and {} has the longer branch. To give it up and continue the archive's, add --height {}. To keep it, see \
                     \"The chain has forked\" in docs/disasters.md",
                    disk.label_or_path,
                    end.height
                );
            }
            self.forked_disks.push(disk);
        }

        // Drop forked disks that an earlier restore has replaced or read. That restore has already
        // abandoned their branch, so the operator need not confirm it again.
        for disk in std::mem::take(&mut self.disks_from_earlier_restores) {
            if !is_forked(&disk)? {
                self.disks_from_earlier_restores.push(disk);
            }
        }
        Ok(())
    }

    /// Fails if a disk of the site is unreadable: it may hold blocks that the plan would give up.
    pub(super) fn ensure_all_disks_readable(&self) -> anyhow::Result<()> {
        ensure!(
            self.unreadable_disks.is_empty(),
            "these nodes may hold later blocks, and cannot be read. Correct that, or move their data away to give it up:\n  {}",
            self.unreadable_disks.join("\n  ")
        );
        Ok(())
    }
}

/// Returns whether a registry's store has reached a timeline. A store that predates the restore
/// which started the timeline cannot learn who its validators are.
pub(super) fn knows_timeline(stored: &StoreContents, timeline: Epoch) -> bool {
    stored.epoch_state.epoch_in_force >= timeline || stored.epoch_records.contains_key(&timeline)
}
