//! Recognises a restore that has already been carried out. This module is pure.
//!
//! A restored chain takes transactions while its old blocks return. If the operator repeats the
//! command then, a second restart from the same block would discard those transactions. So a
//! repeated command only finishes the first. To restart from that block once more, the operator
//! names the timeline that is given up: `--timeline T --height N`. The command that created
//! timeline T cannot have named it, so repeating a command never gives that consent by accident.

use axolotl_archive::TimelineId;
use axolotl_chain::ChainEndSummary;
use axolotl_common::{
    Epoch, EpochRecord, Height, Timeline, TimelineAncestry, membership::RecordKind,
};
use axolotl_registry_core::stored::StoreContents;

use super::timeline::TimelineSelector;

/// A restart that has taken place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct EarlierChainRestart {
    /// The number of the timeline that the restart created.
    pub(super) created_timeline: Epoch,
    /// The block from which the restart continued.
    pub(super) restarted_from_height: Height,
}

impl EarlierChainRestart {
    /// Returns the newest restart that a copy of the chain has gone through. The registry's
    /// `stores` show which timelines started with a forced recovery instead.
    pub(super) fn of_copy(copy: &ChainEndSummary, stores: &[StoreContents]) -> Option<Self> {
        let is_forced_recovery = |epoch: &Epoch| {
            let mut records = stores
                .iter()
                .filter_map(|stored| stored.epoch_records.get(epoch));
            records.any(|signed| signed.record.kind == RecordKind::Forced)
        };

        // Find the newest timeline that a restart created, skipping those of forced recoveries.
        // Only a recovery sets `adopted_block_hash`. A recovery that left it unset is recognised by
        // the kind of its epoch record.
        let mut timelines = copy.timelines.0.iter();
        let timeline = timelines.rfind(|timeline| {
            timeline.adopted_block_hash.is_none() && !is_forced_recovery(&timeline.first_epoch)
        })?;
        Some(Self {
            created_timeline: timeline.first_epoch,
            restarted_from_height: Height(timeline.first_height.0.saturating_sub(1)),
        })
    }

    /// Returns the newest restart in a registry's store, if it continued from the block `base`.
    ///
    /// The store is the only trace of a restart whose validators are lost, or on other machines.
    pub(super) fn of_store(stored: &StoreContents, base: &ChainEndSummary) -> Option<Self> {
        let record = newest_restart_record(stored)?;
        let continues_from_base = record.lost_epoch_handover.as_ref()?.base_block_hash == base.hash;
        continues_from_base.then_some(Self {
            created_timeline: record.number,
            restarted_from_height: record.starts_after_height,
        })
    }

    /// Returns the timeline from which this restart branched off. `timelines` are those of a copy
    /// that has gone through the restart.
    pub(super) fn parent_timeline(&self, timelines: &TimelineAncestry) -> TimelineId {
        let parent = timelines
            .0
            .iter()
            .rfind(|earlier| earlier.first_epoch < self.created_timeline);
        parent.copied().unwrap_or(Timeline::ORIGINAL).into()
    }

    /// Returns whether `--timeline` shows that the operator knows of this restart, and gives it up.
    pub(super) fn is_abandoned_by(&self, named: Option<TimelineSelector>) -> bool {
        named.is_some_and(|named| named.number() >= self.created_timeline)
    }

    /// Returns the advice on how to restart from the same block once more.
    pub(super) fn how_to_abandon(&self) -> String {
        format!(
            "To give up the blocks of timeline {0} and restart from block {1} again, use --timeline {0} --height {1}",
            self.created_timeline, self.restarted_from_height
        )
    }
}

/// Returns the record of the newest restart in a registry's store.
pub(super) fn newest_restart_record(stored: &StoreContents) -> Option<&EpochRecord> {
    let mut records = stored.epoch_records.values().map(|signed| &signed.record);
    records.rfind(|record| record.kind == RecordKind::Restart)
}

/// The site's registry has made the restart that a command asks for.
#[derive(Debug, thiserror::Error)]
#[error(
    "this site was already restarted from block {}, as timeline {}, and {state_and_advice}",
    .record.starts_after_height,
    .record.number
)]
pub(super) struct AlreadyRestarted {
    /// The restart's record in the registry's store.
    pub(super) record: EpochRecord,
    /// How far the chain has got since, and how to restart it once more.
    pub(super) state_and_advice: String,
    /// Whether the home still has the validators that the restart has made.
    pub(super) has_validators_in_home: bool,
    /// The registry's `TLS_PORT` in the backup.
    pub(super) former_tls_port: Option<String>,
}

/// The block from which a command asks to restart.
pub(super) struct RequestedRestartBlock {
    /// The timelines that lead to the block.
    pub(super) timeline_ancestry: TimelineAncestry,
    /// The value of `--height`.
    pub(super) height: Option<Height>,
    /// The last surviving block on those timelines. It is the base if `--height` is absent.
    pub(super) last_surviving_height: Height,
}

impl RequestedRestartBlock {
    /// Returns whether this block is the base of `restart`, which `copy` has gone through.
    pub(super) fn is_base_of(&self, restart: EarlierChainRestart, copy: &ChainEndSummary) -> bool {
        let is_same_height = match self.height {
            Some(height) => height == restart.restarted_from_height,
            // Without `--height`, a lower block matches too: the run that made the restart may have
            // used a disk with later blocks, which is gone by now.
            None => self.last_surviving_height <= restart.restarted_from_height,
        };
        is_same_height
            && self.timeline_ancestry.up_to(restart.restarted_from_height)
                == copy.timelines.up_to(restart.restarted_from_height)
    }
}
