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

use super::{backup::Backup, plan::SurvivingDisk, planning::RestorePlan, survey::RestoreSurvey};
use crate::{backup::singles::SnapshotFile, snapshot::genesis_of};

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

    /// Returns the planned chain's blocks that no source has so far.
    fn missing_blocks(&self) -> BlockRanges {
        self.copies()
            .missing(&BlockRanges::of(self.first_height, self.last_height))
    }

    /// Adds a backup's archive as `archive_location`, and then its snapshot files.
    fn add_backup(&mut self, backup: &Backup, archive_location: HistorySourceLocation) {
        if let Some(archived) = backup.archived_history(&self.timelines) {
            self.add(archive_location, &archived.holds());
        }
        self.blocks_in_missing_archive_packs = self
            .blocks_in_missing_archive_packs
            .union(&backup.lost_packs(&self.timelines));

        // A directory may have years of daily backups. The best one stands in for a damaged source,
        // and the others count only if they add a block.
        for (index, file) in backup.snapshots.iter().rev().enumerate() {
            let blocks = self.shared_with(file.held_blocks.oldest_block_height, file.end());
            if index == 0 || !blocks.intersection(&self.missing_blocks()).is_empty() {
                let spec = Arc::clone(&backup.spec);
                self.add(
                    HistorySourceLocation::Snapshot(file.path.clone(), spec),
                    &blocks,
                );
            }
        }
    }

    /// Adds a snapshot file that the command was not asked to restore, if blocks are missing.
    fn add_snapshot(&mut self, path: &Path, survey: &RestoreSurvey) -> anyhow::Result<()> {
        if self.missing_blocks().is_empty() {
            return Ok(());
        }

        let spec = match &survey.backup {
            Some(backup) => Arc::clone(&backup.spec),
            None => genesis_of(&survey.genesis_file(path.parent())?)?.1,
        };
        let file = SnapshotFile::open(path, &spec)?;
        let blocks = self.shared_with(file.held_blocks.oldest_block_height, file.end());
        self.add(HistorySourceLocation::Snapshot(file.path, spec), &blocks);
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
