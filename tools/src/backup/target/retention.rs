//! Which single backups `--keep` may remove. Pure.

use std::num::NonZeroUsize;

use axolotl_common::{BlockCopies, BlockRanges};

use crate::backup::single::Manifest;

/// The flags `--keep` and `--force`.
#[derive(Clone, Copy, Debug)]
pub(in crate::backup) struct Retention {
    pub(in crate::backup) keep: NonZeroUsize,
    /// Whether the last copy of an old block may go.
    pub(in crate::backup) force: bool,
}

/// Why a backup stays although it is not among the newest.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum StillNeeded {
    #[error("it has later blocks than the new backup")]
    LaterBlocks,
    #[error("no other backup here has {0}")]
    LastCopy(BlockRanges),
}

impl Retention {
    /// Returns the backups beyond the newest `keep`, each with the reason to keep it, if any.
    ///
    /// `new` always stays, whatever the clock says. `others` are those of its chain and kind, the
    /// newest first. Only a backup that `is_intact` can stand in for another.
    pub(super) fn surplus<'a>(
        self,
        new: &Manifest,
        others: &'a [Manifest],
        is_intact: impl Fn(&Manifest) -> bool,
    ) -> Vec<(&'a Manifest, Option<StillNeeded>)> {
        // A backup whose timelines are unknown may be on another branch, so it is no copy.
        let blocks_on_line = |one: &Manifest| one.blocks_on(new.timelines.as_ref()?);
        let as_copy = |one: &Manifest| blocks_on_line(one).filter(|_| is_intact(one));
        let mut kept: Vec<BlockRanges> = others
            .iter()
            .map(|one| as_copy(one).unwrap_or_default())
            .collect();
        let in_new = Some(new.blocks()).filter(|_| is_intact(new));

        // The oldest is judged first, so that of two with the same blocks the newer one stays.
        let mut surplus = Vec::new();
        for (index, old) in others.iter().enumerate().skip(self.keep.get() - 1).rev() {
            let own_copy = std::mem::take(&mut kept[index]);
            let copies: BlockCopies<usize> =
                kept.iter().chain(&in_new).cloned().enumerate().collect();
            let last_copies = copies.missing(&blocks_on_line(old).unwrap_or_else(|| old.blocks()));

            // A backup of the state alone is not meant to keep blocks.
            let guards_history = !self.force && !old.summary.state_only;
            let reason = if old.summary.height > new.summary.height {
                Some(StillNeeded::LaterBlocks)
            } else if guards_history && !last_copies.is_empty() {
                Some(StillNeeded::LastCopy(last_copies))
            } else {
                None
            };
            if reason.is_some() {
                kept[index] = own_copy;
            }
            surplus.push((old, reason));
        }

        surplus.reverse();
        surplus
    }
}

#[cfg(test)]
mod tests;
