//! Decides which single backups `--keep` may remove. This module does no I/O.

use std::num::NonZeroUsize;

use axolotl_common::{BlockCopies, BlockRanges};

use crate::backup::single::Manifest;

/// The flags `--keep` and `--force`.
#[derive(Clone, Copy, Debug)]
pub(in crate::backup) struct BackupRetention {
    pub(in crate::backup) backups_to_keep: NonZeroUsize,
    /// Whether the last copy of an old block may be removed.
    pub(in crate::backup) may_remove_last_copy: bool,
}

/// Why a backup stays although it is not among the newest.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum ReasonToKeepBackup {
    #[error("it has later blocks than the new backup")]
    LaterBlocks,
    #[error("no other backup here has {0}")]
    LastCopy(BlockRanges),
}

impl BackupRetention {
    /// Returns the backups beyond the newest `backups_to_keep`, each with the reason to keep it, if any.
    ///
    /// `new` always stays, even if another backup has a later timestamp. `others` are the remaining
    /// backups of the same chain and kind, newest first. Only a backup that `is_intact` counts as a
    /// copy of its blocks.
    pub(super) fn surplus<'a>(
        self,
        new: &Manifest,
        others: &'a [Manifest],
        is_intact: impl Fn(&Manifest) -> bool,
    ) -> Vec<(&'a Manifest, Option<ReasonToKeepBackup>)> {
        // A backup whose timelines are unknown may be on another branch of the chain, so it does
        // not count as a copy of any block.
        let blocks_on_timeline = |backup: &Manifest| backup.blocks_on(new.timelines.as_ref()?);
        let intact_blocks =
            |backup: &Manifest| blocks_on_timeline(backup).filter(|_| is_intact(backup));
        let mut blocks_in_others: Vec<BlockRanges> = others
            .iter()
            .map(|backup| intact_blocks(backup).unwrap_or_default())
            .collect();
        let blocks_in_new = is_intact(new).then(|| new.blocks());

        // Start with the oldest, so that of two backups with the same blocks the newer one stays.
        let mut surplus = Vec::new();
        for (index, old) in others
            .iter()
            .enumerate()
            .skip(self.backups_to_keep.get() - 1)
            .rev()
        {
            // Find the blocks that would be lost without this backup.
            let blocks_in_old = std::mem::take(&mut blocks_in_others[index]);
            let copies: BlockCopies<usize> = blocks_in_others
                .iter()
                .chain(&blocks_in_new)
                .cloned()
                .enumerate()
                .collect();
            let last_copies =
                copies.missing(&blocks_on_timeline(old).unwrap_or_else(|| old.blocks()));

            // A state-only backup is not meant to preserve blocks.
            let must_keep_last_copies = !self.may_remove_last_copy && !old.summary.is_state_only;
            let reason = if old.summary.height > new.summary.height {
                Some(ReasonToKeepBackup::LaterBlocks)
            } else if must_keep_last_copies && !last_copies.is_empty() {
                Some(ReasonToKeepBackup::LastCopy(last_copies))
            } else {
                None
            };

            // A backup that is kept counts as a copy again when the newer ones are examined.
            if reason.is_some() {
                blocks_in_others[index] = blocks_in_old;
            }
            surplus.push((old, reason));
        }

        surplus.reverse();
        surplus
    }
}

#[cfg(test)]
mod tests;
