//! Finds what survives of a chain, and what that allows.

use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use axolotl_archive::Branch;
use axolotl_chain::{Holdings, Position};
use axolotl_client::output;
use axolotl_common::{CommitCertificate, Epoch, Frontier, Gap, Height, Origin, error_chain};
use axolotl_registry::store::{self, Store, StoreCopy};
use axolotl_registry_core::stored::Stored;
use axolotl_settings::{Role, Sources};

use super::{
    RestoreArgs,
    backup::{Backup, RegistryBackup, Span},
    plan::{self, Disk, Procedure, rank},
    site::{self, Site},
};
use crate::{
    backup::stored::shortfall,
    snapshot::disk,
    up::{Startup, keys::node_password, ready::needs_take_over},
};

/// What survives.
pub(super) struct Survey {
    pub(super) backup: Option<Backup>,
    pub(super) disks: Vec<Disk>,
    /// Disks on another branch than the archive. No plan uses them.
    pub(super) forked: Vec<Disk>,
    /// Disks of the site that cannot be read, each with the cause.
    pub(super) unreadable: Vec<String>,
    /// Data directory of the site's registry, if that knows a chain.
    pub(super) registry: Option<PathBuf>,
    /// The store of that registry and that of the backup, in this order, as far as they exist.
    pub(super) stores: Vec<Stored>,
    /// Whether `RECOVERY_TRUST` is `byzantine`.
    suspects_liars: bool,
}

/// What a restore will do.
pub(super) struct Plan {
    pub(super) procedure: Procedure,
    /// The last block that is sure to be kept.
    pub(super) end: Position,
    /// Of a restart: the blocks from the backup, …
    pub(super) span: Option<Span>,
    /// … the disk that has the rest, …
    pub(super) disk: Option<Disk>,
    /// … and the new epoch.
    pub(super) epoch: Option<Epoch>,
}

impl Plan {
    /// Of a restart: what the source with the oldest blocks holds.
    pub(super) fn holdings(&self) -> Option<&Holdings> {
        let of_disk = self.disk.as_ref().map(|disk| &disk.state.holdings);
        self.span.as_ref().map(|span| &span.holdings).or(of_disk)
    }

    /// Of a restart: the lowest block that comes back.
    pub(super) fn oldest_block(&self, origin: Origin) -> Height {
        let oldest = self.holdings().map(|holdings| holdings.oldest_block);
        oldest.unwrap_or_default().max(origin.first_block())
    }
}

/// Reads a copy of a store.
fn load(copy: &StoreCopy, directory: &Path) -> anyhow::Result<Stored> {
    Store::restore(directory, copy)?;
    Ok(Store::open(directory)?.load()?)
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
        let own = match (&registry, site::operator(up, sources)) {
            (Some(_), Some(running)) => {
                let mut stored = load(&running.read("/backup").await?, &work.join("own-store"))?;
                // Every copy counts as restored.
                if !needs_take_over(&running.status().await?) {
                    stored.ledger.provenance = Default::default();
                }
                Some(stored)
            }
            (Some(directory), None) => {
                let read = Store::inspect(&store::directory(directory), Store::load);
                Some(read.context(
                    "the site's registry cannot be read; if it is damaged, move its directory away",
                )?)
            }
            (None, _) => None,
        };
        let own = own.filter(|stored| stored.genesis.is_some());
        let saved = backup
            .as_ref()
            .and_then(|backup| backup.registry.as_ref())
            .map(|saved| load(&saved.contents.store, &work.join("saved-store")))
            .transpose()?;
        let (mut disks, mut unreadable) = (Vec::new(), Vec::new());
        for (name, state) in site.disks(up).await? {
            match state {
                Ok(state) => disks.push(Disk {
                    name,
                    is_in_site: true,
                    flaw: None,
                    state,
                }),
                Err(error) => unreadable.push(format!("{name}: {}", error_chain(error.as_ref()))),
            }
        }
        for path in &args.disk {
            // The directory of a node in a home has its data one level down.
            let path = Some(path.join("data"))
                .filter(|data| data.is_dir())
                .unwrap_or_else(|| path.clone());
            let name = path.display().to_string();
            let state = disk::inspect(&path, &node_password(up))
                .await
                .with_context(|| format!("--disk {name}"))?;
            disks.push(Disk {
                name,
                is_in_site: false,
                flaw: None,
                state,
            });
        }
        let trust = up.plan.text(Role::Registry, "RECOVERY_TRUST");
        let survey = Self {
            suspects_liars: trust
                .is_some_and(|trust| trust.trim().eq_ignore_ascii_case("byzantine")),
            backup,
            forked: Vec::new(),
            disks,
            unreadable,
            registry: registry.filter(|_| own.is_some()),
            stores: own.into_iter().chain(saved).collect(),
        };
        survey.check_one_chain()?;
        Ok(survey)
    }

    fn check_one_chain(&self) -> anyhow::Result<()> {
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
        Ok(())
    }

    /// Returns the chain's origin; 0 if no block survives.
    pub(super) fn origin(&self) -> Origin {
        let of_backup = self.backup.as_ref().map(|backup| backup.spec.origin());
        let of_disk = self.disks.first().map(|disk| disk.state.origin);
        of_backup.or(of_disk).unwrap_or_default()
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

    /// Whether the site has the registry that the nodes obey.
    pub(super) fn has_own_registry(&self) -> bool {
        self.registry.is_some() && !self.stores[0].ledger.provenance.is_unconfirmed()
    }

    /// Chooses the procedure, and verifies the part of the backup that it needs.
    pub(super) fn plan(&mut self, args: &RestoreArgs) -> anyhow::Result<Plan> {
        let mut branches = self
            .backup
            .as_ref()
            .map(Backup::branches)
            .unwrap_or_default();
        branches.retain(|branch| !branch.is_disowned || args.timeline == Some(branch.id.epoch.0));
        self.set_forked_aside(&branches, args)?;
        let mut copies: Vec<Position> = branches
            .iter()
            .filter_map(|branch| branch.newest.clone())
            .collect();
        copies.extend(self.disks.iter().map(|disk| disk.position().clone()));
        copies.sort_by_key(rank);
        let Some(latest) = copies.last() else {
            self.check_readable()?;
            ensure!(
                self.backup.is_none(),
                "the backup has no intact base snapshot; `axolotl backup verify` says more"
            );
            bail!(
                "nothing survives here; name a backup as SOURCE, the chain with --home or --docker, or a node's data with --disk"
            );
        };
        let timeline = args.timeline.map_or_else(
            || {
                branches
                    .iter()
                    .map(|branch| branch.id.epoch)
                    .fold(rank(latest).0, Epoch::max)
            },
            Epoch,
        );
        let on_timeline = || copies.iter().filter(|copy| rank(copy).0 == timeline);
        let best = on_timeline().next_back().with_context(|| {
            format!("no block of timeline {timeline} can be read; choose one from `axolotl backup list` with --timeline")
        })?;
        ensure!(
            on_timeline().all(|copy| copy.timelines == best.timelines),
            "the chain was restarted twice as timeline {timeline}; move the disks or archived objects of the abandoned restart away"
        );
        let differs = on_timeline().find(|copy| {
            on_timeline().any(|other| other.frontier().compare(&copy.frontier()) == Gap::Fork)
        });
        if let Some(copy) = differs {
            bail!(
                "two copies have different blocks at height {}, so the chain was started from old copies of its disks; move those that do not count away",
                copy.height
            );
        }
        let ends = branches
            .iter()
            .filter(|branch| branch.id == best.timelines.current().into())
            .map(|branch| branch.end);
        let known = ends.fold(best.height, Height::max);
        let certified = self.certified(best).cloned();
        plan::cross_check(&mut self.disks, best, certified.as_ref());
        // Sound survivors may hold the last certified block as a lock only.
        let needed = match certified.as_ref().map(Frontier::from) {
            Some(proven) if proven.compare(&best.frontier()) == Gap::Epoch => {
                known.max(proven.height)
            }
            Some(proven) => known.max(Height(proven.height.0.saturating_sub(1))),
            None => known,
        };
        // A store from before an earlier restore cannot learn its validators, so no recovery would ever start.
        let is_outdated = |stored: &Stored| {
            stored.epoch.in_force < timeline && !stored.records.contains_key(&timeline)
        };
        let has_old_registry = self.registry.is_some() && is_outdated(&self.stores[0]);
        if has_old_registry {
            // The backup's store has the later tokens and bars.
            self.stores.sort_by_key(is_outdated);
        }
        let procedure = match has_old_registry
            || args.height.is_some()
            || args.timeline.is_some()
            || args.unpack.is_some()
            || args.no_start
            || self
                .forked
                .iter()
                .any(|disk| disk.is_in_site && disk.has_seat_at(disk.position()))
        {
            true => Procedure::Restart,
            false => match plan::choose(&self.disks, best, needed, self.has_own_registry()) {
                // The registry may then want more survivors, and forces nothing if it does not.
                Procedure::Recovery if self.suspects_liars => Procedure::ForcedRecovery,
                procedure => procedure,
            },
        };
        if let Some(disk) = plan::repairable(&self.disks, best).filter(|_| {
            procedure.may_lose_blocks()
                && args.height.is_none()
                && args.timeline.is_none()
                && args.unpack.is_none()
        }) {
            bail!(
                "{} holds later blocks behind a damaged one that another node has. Run `axolotl up`, so that the nodes repair each other; or give those blocks up with --height {}",
                disk.name,
                best.height
            );
        }
        match procedure.may_lose_blocks() {
            true => self.check_readable()?,
            false => self
                .unreadable
                .iter()
                .for_each(|disk| output::note(&format!("warning: left out {disk}"))),
        }
        if procedure != Procedure::Restart {
            return Ok(Plan {
                procedure,
                end: best.clone(),
                span: None,
                disk: None,
                epoch: None,
            });
        }
        let target = args.height.map_or(known, Height);
        ensure!(
            target <= known,
            "--height {target}: the last block is {known}"
        );
        let mut plan = self.restart(best, target)?;
        let of_stores = self
            .stores
            .iter()
            .flat_map(|stored| stored.records.keys().copied());
        let epochs = copies
            .iter()
            .map(|copy| copy.epoch)
            .chain(self.forked.iter().map(|disk| disk.position().epoch))
            .chain(of_stores)
            .chain(self.backup.as_ref().map(Backup::highest_epoch));
        let free = plan::restart_epoch(&plan.end, latest, epochs.max().unwrap_or_default())?;
        plan.epoch = Some(args.epoch.map_or(free, Epoch));
        Ok(plan)
    }

    /// Moves the disks that have forked from the archive to `forked`. The archive's branch was acknowledged first, so it is kept; but
    /// giving up a longer one takes `--height`.
    fn set_forked_aside(&mut self, branches: &[Branch], args: &RestoreArgs) -> anyhow::Result<()> {
        let Some(backup) = self.backup.as_ref().filter(|backup| backup.is_archive()) else {
            return Ok(());
        };
        let Some(end) = branches.last().and_then(|branch| branch.newest.as_ref()) else {
            return Ok(());
        };
        // Above the archive's end nothing can be compared, but a node that has seen the archived certificate has recorded its conflict.
        let is_longer = |disk: &Disk| {
            disk.position().timelines == end.timelines && disk.position().height > end.height
        };
        let has_conflict = self.disks.iter().any(|disk| {
            is_longer(disk) && disk.state.log.as_ref().is_some_and(|log| log.has_conflict)
        });
        for disk in std::mem::take(&mut self.disks) {
            let is_forked = (has_conflict && is_longer(&disk))
                || end.frontier().compare(&disk.position().frontier()) == Gap::Fork
                || backup.contradicts(disk.position())?;
            ensure!(
                !is_forked || !is_longer(&disk) || args.height.is_some(),
                "the chain has forked, and {} has the longer branch. To give it up and continue the archive's, add --height {}. To keep it, see \
                 \"The chain has forked\" in docs/disasters.md",
                disk.name,
                end.height
            );
            match is_forked {
                true => self.forked.push(disk),
                false => self.disks.push(disk),
            }
        }
        Ok(())
    }

    /// Refuses to give up blocks that a disk may still hold.
    fn check_readable(&self) -> anyhow::Result<()> {
        ensure!(
            self.unreadable.is_empty(),
            "these nodes may hold later blocks, and cannot be read. Correct that, or move their data away to give it up:\n  {}",
            self.unreadable.join("\n  ")
        );
        Ok(())
    }

    /// Finds the sources of a restart from block `target` of the chain that ends at `best`, with as much history as there is.
    fn restart(&mut self, best: &Position, target: Height) -> anyhow::Result<Plan> {
        let (line, origin) = (&best.timelines, self.origin());
        ensure!(
            target >= origin.height(),
            "--height {target}: this chain begins at block {origin}, and its backups hold nothing of the chain that it continues; \
             choose a height from `axolotl backup list`"
        );
        let usable = || {
            self.disks
                .iter()
                .filter(|disk| line.includes(&disk.position().timelines, disk.position().height))
        };
        let disk = usable().filter(|disk| disk.position().height == target);
        let disk = disk
            .min_by_key(|disk| {
                (
                    std::cmp::Reverse(disk.position().epoch),
                    disk.state.holdings.oldest_block,
                )
            })
            .cloned();
        let oldest = disk.as_ref().map(|disk| disk.state.holdings.oldest_block);
        let is_whole = oldest.is_some_and(|oldest| origin.holds_all(oldest));
        let span = match self.backup.as_mut().filter(|_| !is_whole) {
            Some(backup) => backup.span(line, target)?,
            None => None,
        };
        let reached = span.as_ref().map(|span| span.holdings.position.height);
        let (end, span) = match (&disk, span) {
            (Some(disk), span) => {
                let adds_history = |span: &Span| {
                    Some(span.holdings.oldest_block) < oldest && reached.map(Height::next) >= oldest
                };
                (disk.position().clone(), span.filter(adds_history))
            }
            (None, Some(span)) if reached == Some(target) => {
                (span.holdings.position.clone(), Some(span))
            }
            (None, _) => {
                ensure!(
                    self.backup.is_some(),
                    "--height needs a backup as SOURCE, unless a disk ends at that block"
                );
                let of_disks = usable()
                    .map(|disk| disk.position().height)
                    .filter(|height| *height < target);
                bail!(shortfall(of_disks.chain(reached).max(), target));
            }
        };
        Ok(Plan {
            procedure: Procedure::Restart,
            end,
            span,
            disk,
            epoch: None,
        })
    }
}

#[cfg(test)]
mod tests;
