//! Finds the older blocks of a planned chain in everything that survives.
//!
//! One disk or backup gives a restart its state, but every one of them feeds its history. A source
//! that was left out could hold a last copy, and the operator would delete it after the restore.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use axolotl_chain::Position;
use axolotl_client::output;
use axolotl_common::{BlockRanges, Copies, Height, Timelines, copies::shared_blocks, error_chain};
use axolotl_ledger::ChainSpec;

use super::{
    backup::{Backup, snapshot_holdings},
    plan::Disk,
    planning::Plan,
    survey::Survey,
};
use crate::{backup::single::Single, snapshot::genesis_of};

/// Where a source is read.
#[derive(Clone)]
pub(super) enum Location {
    /// The data of one of the site's nodes.
    SiteDisk {
        label: String,
    },
    /// A data directory outside the site.
    Directory(PathBuf),
    Snapshot(PathBuf, Arc<ChainSpec>),
    /// The archive that the command restores.
    SourceArchive,
    /// The archive of `BACKUP_URL`, where that is another one.
    DestinationArchive,
}

impl Location {
    fn of_disk(disk: &Disk) -> Self {
        if disk.is_in_site {
            Self::SiteDisk {
                label: disk.name.clone(),
            }
        } else {
            Self::Directory(PathBuf::from(&disk.name))
        }
    }
}

/// A disk or backup with blocks of the planned chain.
#[derive(Clone)]
pub(super) struct Source {
    pub(super) location: Location,
    pub(super) blocks: BlockRanges,
    /// Whether it only repeats what the sources before it have. It still makes up for their damage.
    pub(super) is_redundant: bool,
}

/// The blocks up to a plan's last one, and who holds them.
pub(super) struct HistorySources {
    /// The most trusted first.
    pub(super) sources: Vec<Source>,
    /// Blocks that an archive should have, but whose packs are gone.
    lost_packs: BlockRanges,
    line: Timelines,
    /// The chain's first block, and the plan's last.
    first: Height,
    end: Height,
}

impl HistorySources {
    /// Collects the sources of a plan.
    pub(super) fn of(survey: &Survey, plan: &Plan) -> Self {
        let mut history = Self {
            sources: Vec::new(),
            lost_packs: BlockRanges::default(),
            line: plan.end.timelines.clone(),
            first: survey.origin().first_block(),
            end: plan.end.height,
        };

        // Backups come before the other disks, because a disk may have forked unnoticed.
        let state_disk = plan.state_disk();
        if let Some(disk) = state_disk {
            history.add_disk(disk);
        }
        if let Some(backup) = &survey.backup {
            history.add_backup(backup, Location::SourceArchive);
        }
        if let Some(archive) = &survey.destination {
            history.add_backup(archive, Location::DestinationArchive);
        }
        for disk in survey.disks.iter().chain(&survey.superseded) {
            if state_disk.is_none_or(|state_disk| state_disk.name != disk.name) {
                history.add_disk(disk);
            }
        }

        for path in &survey.other_snapshots {
            if let Err(error) = history.add_snapshot(path, survey) {
                let cause = error_chain(error.as_ref());
                output::note(&format!("warning: left out {}: {cause}", path.display()));
            }
        }

        // Nobody knows where a forked disk left the chain, so it only adds what no other source has.
        // The nodes refuse a block of the wrong branch.
        for disk in &survey.forked {
            let missing = history.copies().missing(&history.shared_with_disk(disk));
            history.add(Location::of_disk(disk), &missing);
        }
        history
    }

    fn copies(&self) -> Copies<&Location> {
        let sources = self.sources.iter();
        sources
            .map(|source| (&source.location, source.blocks.clone()))
            .collect()
    }

    fn add(&mut self, location: Location, blocks: &BlockRanges) {
        let blocks = blocks.intersection(&BlockRanges::of(self.first, self.end));
        if blocks.is_empty() {
            return;
        }
        let is_redundant = self.copies().missing(&blocks).is_empty();
        self.sources.push(Source {
            location,
            blocks,
            is_redundant,
        });
    }

    /// Returns the planned chain's blocks in a copy that has all from `oldest` up to a position.
    fn shared_with(&self, oldest: Height, position: &Position) -> BlockRanges {
        let held = BlockRanges::of(oldest, position.height);
        shared_blocks(&self.line, &position.timelines, &held)
    }

    fn shared_with_disk(&self, disk: &Disk) -> BlockRanges {
        self.shared_with(disk.state.holdings.oldest_block, disk.position())
    }

    fn add_disk(&mut self, disk: &Disk) {
        self.add(Location::of_disk(disk), &self.shared_with_disk(disk));
    }

    fn add_backup(&mut self, backup: &Backup, archive: Location) {
        let location = match backup.snapshot() {
            Some(path) => Location::Snapshot(path.to_owned(), Arc::clone(&backup.spec)),
            None => archive,
        };
        self.add(location, &backup.history(&self.line).holds());
        self.lost_packs = self.lost_packs.union(&backup.lost_packs(&self.line));
    }

    /// Adds a snapshot file that the command was not asked to restore, if it has missing blocks.
    fn add_snapshot(&mut self, path: &Path, survey: &Survey) -> anyhow::Result<()> {
        let missing = self
            .copies()
            .missing(&BlockRanges::of(self.first, self.end));
        let manifest = path.parent().map(Single::at);
        let manifest = manifest.and_then(|single| single.manifest().ok());
        let listed = manifest.as_ref().map(|manifest| manifest.blocks());
        let adds_nothing = listed.is_some_and(|listed| listed.intersection(&missing).is_empty());
        if missing.is_empty() || adds_nothing {
            return Ok(());
        }

        let spec = match &survey.backup {
            Some(backup) => Arc::clone(&backup.spec),
            None => genesis_of(&survey.genesis_file(path.parent())?)?.1,
        };
        // Only the state shows the timelines of a snapshot without a manifest, or with one of 0.6.
        let blocks = match manifest.and_then(|manifest| manifest.blocks_on(&self.line)) {
            Some(blocks) => blocks,
            None => {
                let holdings = snapshot_holdings(path, &spec)?;
                self.shared_with(holdings.oldest_block, &holdings.position)
            }
        };
        self.add(Location::Snapshot(path.to_owned(), spec), &blocks);
        Ok(())
    }

    /// Returns the lowest block that comes back.
    pub(super) fn oldest_block(&self) -> Height {
        let oldest = self.copies().oldest_restorable(self.end);
        oldest.unwrap_or(self.end).max(self.first)
    }

    /// Returns the blocks that survive below a gap, and cannot come back until that is filled.
    pub(super) fn stranded(&self) -> BlockRanges {
        let restorable = BlockRanges::of(self.oldest_block(), self.end);
        self.copies().held_blocks().without(&restorable)
    }

    /// Returns the blocks that an archive has lost, and that no other source has.
    pub(super) fn lost_from_archive(&self) -> BlockRanges {
        let planned = BlockRanges::of(self.first, self.end);
        self.copies()
            .missing(&self.lost_packs.intersection(&planned))
    }

    /// Returns the lowest block that any source has, or should have. The restored chain misses
    /// nothing below it.
    pub(super) fn floor(&self) -> Height {
        let expected = self.stranded().union(&self.lost_from_archive());
        expected.first().unwrap_or(self.oldest_block())
    }
}
