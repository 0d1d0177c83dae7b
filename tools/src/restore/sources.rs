//! Finds the older blocks of a planned chain in everything that survives.
//!
//! A restart takes its state from one disk or backup, but its history from all of them. Each is a
//! *source*. A source that was left out could hold the only copy of a block, and the operator would
//! delete it after the restore.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use axolotl_chain::ChainEndSummary;
use axolotl_client::output;
use axolotl_common::{
    BlockCopies, BlockRanges, Height, TimelineAncestry, copies::shared_blocks, error_chain,
};
use axolotl_ledger::ChainSpec;

use super::{
    backup::{Backup, snapshot_holdings},
    plan::SurvivingDisk,
    planning::RestorePlan,
    survey::RestoreSurvey,
};
use crate::{backup::single::SingleBackupDir, snapshot::genesis_of};

/// Where a source is read.
#[derive(Clone)]
pub(super) enum HistorySourceLocation {
    /// The data of one of the site's nodes.
    SiteDisk { label: String },
    /// A data directory outside the site.
    Directory(PathBuf),
    /// A snapshot file, with the specification of the chain that is needed to read it.
    Snapshot(PathBuf, Arc<ChainSpec>),
    /// The archive that the command restores.
    SourceArchive,
    /// The archive of `BACKUP_URL`, if it differs from the one that the command restores.
    DestinationArchive,
}

impl HistorySourceLocation {
    fn of_disk(disk: &SurvivingDisk) -> Self {
        if disk.belongs_to_restored_site {
            Self::SiteDisk {
                label: disk.label_or_path.clone(),
            }
        } else {
            Self::Directory(PathBuf::from(&disk.label_or_path))
        }
    }
}

/// A disk or backup with blocks of the planned chain.
#[derive(Clone)]
pub(super) struct HistorySource {
    pub(super) location: HistorySourceLocation,
    pub(super) blocks: BlockRanges,
    /// Whether the more trusted sources have all of its blocks. It is still useful if one of those
    /// turns out to be damaged.
    pub(super) is_redundant: bool,
}

/// The sources of all blocks up to a plan's last one.
pub(super) struct HistorySources {
    /// The sources, the most trusted first.
    pub(super) sources: Vec<HistorySource>,
    /// Blocks that an archive should have, but whose packs are gone.
    blocks_in_missing_archive_packs: BlockRanges,
    /// The timelines that lead to the plan's last block.
    timelines: TimelineAncestry,
    /// The chain's first block.
    first_height: Height,
    /// The plan's last block.
    last_height: Height,
}

impl HistorySources {
    /// Collects the sources of a plan.
    pub(super) fn of(survey: &RestoreSurvey, plan: &RestorePlan) -> Self {
        let mut history = Self {
            sources: Vec::new(),
            blocks_in_missing_archive_packs: BlockRanges::default(),
            timelines: plan.last_kept_block.timelines.clone(),
            first_height: survey.origin().first_block(),
            last_height: plan.last_kept_block.height,
        };

        // Add the sources in order of trust, starting with the disk that supplies the state for a
        // restart. Backups come before the other disks, because a disk may have forked unnoticed.
        let state_disk = plan.state_disk();
        if let Some(disk) = state_disk {
            history.add_disk(disk);
        }
        if let Some(backup) = &survey.backup {
            history.add_backup(backup, HistorySourceLocation::SourceArchive);
        }
        if let Some(archive) = &survey.destination_archive {
            history.add_backup(archive, HistorySourceLocation::DestinationArchive);
        }
        for disk in survey
            .disks
            .iter()
            .chain(&survey.disks_from_earlier_restores)
        {
            if state_disk.is_none_or(|state_disk| state_disk.label_or_path != disk.label_or_path) {
                history.add_disk(disk);
            }
        }

        for path in &survey.other_snapshots {
            if let Err(error) = history.add_snapshot(path, survey) {
                let cause = error_chain(error.as_ref());
                output::note(&format!("warning: left out {}: {cause}", path.display()));
            }
        }

        // The height at which a forked disk left the chain is unknown, so such a disk only supplies
        // blocks that no other source has. That is safe: nodes refuse a block of the wrong branch.
        for disk in &survey.forked_disks {
            let missing = history.copies().missing(&history.shared_with_disk(disk));
            history.add(HistorySourceLocation::of_disk(disk), &missing);
        }
        history
    }

    /// Returns which blocks each source holds.
    fn copies(&self) -> BlockCopies<&HistorySourceLocation> {
        let sources = self.sources.iter();
        sources
            .map(|source| (&source.location, source.blocks.clone()))
            .collect()
    }

    /// Adds a source, unless none of its blocks is in the range of the planned chain.
    fn add(&mut self, location: HistorySourceLocation, blocks: &BlockRanges) {
        let blocks = blocks.intersection(&BlockRanges::of(self.first_height, self.last_height));
        if blocks.is_empty() {
            return;
        }
        let is_redundant = self.copies().missing(&blocks).is_empty();
        self.sources.push(HistorySource {
            location,
            blocks,
            is_redundant,
        });
    }

    /// Returns the planned chain's blocks in a copy that holds `oldest` up to `position`.
    fn shared_with(&self, oldest: Height, position: &ChainEndSummary) -> BlockRanges {
        let held = BlockRanges::of(oldest, position.height);
        shared_blocks(&self.timelines, &position.timelines, &held)
    }

    fn shared_with_disk(&self, disk: &SurvivingDisk) -> BlockRanges {
        self.shared_with(disk.state.held_blocks.oldest_block_height, disk.position())
    }

    fn add_disk(&mut self, disk: &SurvivingDisk) {
        self.add(
            HistorySourceLocation::of_disk(disk),
            &self.shared_with_disk(disk),
        );
    }

    /// Adds a backup. `archive_location` applies unless the backup is a snapshot file.
    fn add_backup(&mut self, backup: &Backup, archive_location: HistorySourceLocation) {
        let location = match backup.snapshot() {
            Some(path) => {
                HistorySourceLocation::Snapshot(path.to_owned(), Arc::clone(&backup.spec))
            }
            None => archive_location,
        };
        self.add(location, &backup.history(&self.timelines).holds());
        self.blocks_in_missing_archive_packs = self
            .blocks_in_missing_archive_packs
            .union(&backup.lost_packs(&self.timelines));
    }

    /// Adds a snapshot file that the command was not asked to restore, unless it is known to have
    /// no block that the other sources lack.
    fn add_snapshot(&mut self, path: &Path, survey: &RestoreSurvey) -> anyhow::Result<()> {
        let missing = self
            .copies()
            .missing(&BlockRanges::of(self.first_height, self.last_height));

        // A backup's manifest lists the snapshot's blocks, which saves opening the file.
        let backup_dir = path.parent().map(SingleBackupDir::at);
        let manifest = backup_dir.and_then(|backup| backup.manifest().ok());
        let adds_nothing = manifest
            .as_ref()
            .is_some_and(|manifest| manifest.blocks().intersection(&missing).is_empty());
        if missing.is_empty() || adds_nothing {
            return Ok(());
        }

        let spec = match &survey.backup {
            Some(backup) => Arc::clone(&backup.spec),
            None => genesis_of(&survey.genesis_file(path.parent())?)?.1,
        };

        // Manifests written by version 0.6 do not list the timelines, which show what blocks the
        // snapshot shares with the restored chain. With such a manifest, or with none, the
        // timelines must be read from the snapshot's state.
        let blocks = match manifest.and_then(|manifest| manifest.blocks_on(&self.timelines)) {
            Some(blocks) => blocks,
            None => {
                let holdings = snapshot_holdings(path, &spec)?;
                self.shared_with(holdings.oldest_block_height, &holdings.chain_end)
            }
        };
        self.add(
            HistorySourceLocation::Snapshot(path.to_owned(), spec),
            &blocks,
        );
        Ok(())
    }

    /// Returns the lowest block that can be restored: the sources have every block from there on.
    pub(super) fn oldest_block(&self) -> Height {
        let oldest = self.copies().oldest_restorable(self.last_height);
        oldest.unwrap_or(self.last_height).max(self.first_height)
    }

    /// Returns the blocks that survive below a gap, and cannot be restored until it is filled.
    pub(super) fn blocks_below_gap(&self) -> BlockRanges {
        let restorable = BlockRanges::of(self.oldest_block(), self.last_height);
        self.copies().held_blocks().without(&restorable)
    }

    /// Returns the blocks that an archive has lost, and that no other source has.
    pub(super) fn lost_from_archive(&self) -> BlockRanges {
        let planned = BlockRanges::of(self.first_height, self.last_height);
        self.copies()
            .missing(&self.blocks_in_missing_archive_packs.intersection(&planned))
    }

    /// Returns the lowest block that any source has, or should have. Blocks below it do not count
    /// as missing from the restored chain.
    pub(super) fn lowest_expected_block(&self) -> Height {
        let expected = self.blocks_below_gap().union(&self.lost_from_archive());
        expected.first().unwrap_or(self.oldest_block())
    }
}
