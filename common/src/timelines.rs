//! Timelines, the branches of a chain (decision 57).
//!
//! Restart and forced records may drop final blocks, so each of them starts a new timeline. One
//! height can have different blocks on different timelines, but only one block within a timeline.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{ChainRef, Epoch, EpochRecord, Hash, Height, membership::RecordKind};

/// A branch of the chain that starts at the genesis, a restart or a forced recovery.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Timeline {
    /// The epoch with which the timeline begins, which is also its number.
    #[serde(rename = "epoch")]
    pub first_epoch: Epoch,
    /// Hash of that epoch's record.
    #[serde(rename = "record")]
    pub first_record_hash: Hash,
    /// Height of the timeline's first block. A block that the record adopts belongs to this
    /// timeline, because the parent timeline may have another block at that height.
    #[serde(rename = "first")]
    pub first_height: Height,
    /// Hash of the block that the record adopts, if there is one.
    #[serde(rename = "adopts")]
    pub adopted_block_hash: Option<Hash>,
}

impl Timeline {
    /// The timeline of the genesis.
    pub const ORIGINAL: Self = Self {
        first_epoch: Epoch(0),
        first_record_hash: Hash([0; 32]),
        first_height: Height(0),
        adopted_block_hash: None,
    };
}

/// The timelines through which a chain has gone after the original one, the oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TimelineAncestry(pub Vec<Timeline>);

impl TimelineAncestry {
    /// Adds a timeline if a record that has taken effect starts one.
    pub fn note_record(&mut self, chain: &ChainRef, record: &EpochRecord) {
        if !matches!(record.kind, RecordKind::Restart | RecordKind::Forced) {
            return;
        }

        let adopted_block = record
            .lost_epoch_handover
            .as_ref()
            .filter(|handover| handover.finalizes_locked_base_block)
            .map(|handover| handover.base_block_hash);
        let first_height = if adopted_block.is_some() {
            record.starts_after_height
        } else {
            record.starts_after_height.next()
        };

        self.0.push(Timeline {
            first_epoch: record.number,
            first_record_hash: record.hash(chain),
            first_height,
            adopted_block_hash: adopted_block,
        });
    }

    /// Returns the newest timeline.
    pub fn current(&self) -> Timeline {
        self.0.last().copied().unwrap_or(Timeline::ORIGINAL)
    }

    /// Returns the timeline of the block at this height.
    pub fn at(&self, height: Height) -> Timeline {
        self.0
            .iter()
            .rfind(|timeline| timeline.first_height <= height)
            .copied()
            .unwrap_or(Timeline::ORIGINAL)
    }

    /// Returns the timelines that start at or below this height.
    #[must_use]
    pub fn up_to(&self, height: Height) -> Self {
        Self(
            self.0
                .iter()
                .copied()
                .filter(|timeline| timeline.first_height <= height)
                .collect(),
        )
    }

    /// Returns the height of the last block before two chains diverge, or `None` if they have gone
    /// through the same timelines.
    pub fn last_shared_height(&self, other: &Self) -> Option<Height> {
        let shared_count = self
            .0
            .iter()
            .zip(&other.0)
            .take_while(|(ours, theirs)| ours == theirs)
            .count();

        // The chains diverge at the lowest block of any timeline that they do not share.
        let unshared_timelines = self.0[shared_count..]
            .iter()
            .chain(&other.0[shared_count..]);
        unshared_timelines
            .map(|timeline| Height(timeline.first_height.0.saturating_sub(1)))
            .min()
    }

    /// Returns whether this chain went through the state that the other chain has at `height`.
    pub fn includes_state_of(&self, other: &Self, height: Height) -> bool {
        self.0.starts_with(&other.0)
            && self
                .last_shared_height(other)
                .is_none_or(|last_shared| height <= last_shared)
    }
}
