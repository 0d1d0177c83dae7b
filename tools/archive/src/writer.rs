//! Turns a node's stream of blocks into segments.

use std::sync::Arc;

use axolotl_chain::{
    ChainEndSummary, EpochTransitionFault, HistoryVerifier, RawBlock, ServedBlock, TimelineAncestry,
};
use axolotl_common::{Hash, Height};
use axolotl_ledger::ChainSpec;

use crate::{
    Archive, ArchiveError, ArchiveHole, RestoreRoute, Segment, compare, frontier::compare_blocks,
};

/// A segment is stored once it reaches this size, however young it is.
const SEGMENT_BYTES: usize = 4 << 20;

/// Why a block was not taken.
#[derive(Debug, thiserror::Error)]
pub enum SegmentWriteError {
    /// The storage failed.
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    /// The validators did not finalise the block.
    #[error(transparent)]
    Unproven(#[from] EpochTransitionFault),
    /// The stream left out a block.
    #[error("it no longer has block {0}")]
    Gap(Height),
    /// The block needs a writer for its own timeline.
    #[error("it is on another timeline")]
    OtherTimeline,
}

/// Returns the position of a stream's last block, which must belong to the chain on `line`.
pub(crate) fn position_on(
    line: &TimelineAncestry,
    history: &HistoryVerifier,
) -> Result<ChainEndSummary, SegmentWriteError> {
    let position = ChainEndSummary {
        timelines: line.up_to(history.height()),
        ..history.position()
    };

    // A node may hold a block that a recovery adopted together with the block's own certificate.
    // Its stream then shows the new timeline's epoch record one block later.
    let is_adopted = position.timelines.current().adopted_block_hash == Some(position.hash);
    if *history.timelines() == position.timelines || is_adopted {
        Ok(position)
    } else {
        Err(SegmentWriteError::OtherTimeline)
    }
}

/// Writes the segments that continue a route. The writer outlives a stream, so switching to another
/// node needs no new listing of the archive.
pub struct SegmentWriter {
    archive: Arc<Archive>,
    spec: Arc<ChainSpec>,
    ancestry: TimelineAncestry,
    history_verifier: HistoryVerifier,
    /// The last block that is stored or pending, with its hash if that is known.
    last_block: (Height, Option<Hash>),
    /// The position of `last_block`, once a stream has delivered that block.
    last_block_summary: Option<ChainEndSummary>,
    pending_blocks: Vec<ServedBlock>,
    pending_bytes: usize,
    /// The damaged segment that this writer replaces, under the same name.
    replaced_segment: Option<Segment>,
    /// Whether the archive had no later segment when this writer last stored one.
    was_at_archive_end: bool,
}

impl SegmentWriter {
    /// Returns a writer for the blocks above a route of the chain on `line`.
    pub fn new(
        archive: Arc<Archive>,
        spec: Arc<ChainSpec>,
        line: TimelineAncestry,
        route: &RestoreRoute,
    ) -> Self {
        Self::above(archive, spec, line, (route.end(), route.hash()))
    }

    /// Returns a writer for a hole. It must be flushed at the hole's last block.
    pub fn filling(
        archive: Arc<Archive>,
        spec: Arc<ChainSpec>,
        line: TimelineAncestry,
        hole: &ArchiveHole,
    ) -> Self {
        let end = Height(hole.heights.start().0.saturating_sub(1));
        Self {
            replaced_segment: hole.damaged_segment,
            ..Self::above(archive, spec, line, (end, None))
        }
    }

    fn above(
        archive: Arc<Archive>,
        spec: Arc<ChainSpec>,
        line: TimelineAncestry,
        end: (Height, Option<Hash>),
    ) -> Self {
        let history = HistoryVerifier::new(spec.clone());
        Self {
            archive,
            spec,
            ancestry: line,
            history_verifier: history,
            last_block: end,
            last_block_summary: None,
            pending_blocks: Vec::new(),
            pending_bytes: 0,
            replaced_segment: None,
            was_at_archive_end: false,
        }
    }

    /// Prepares for a new stream, and returns the height from which to ask for it.
    pub fn begin_stream(&mut self) -> Height {
        self.history_verifier = HistoryVerifier::new(self.spec.clone());
        self.last_block.0
    }

    /// Takes the next block of the stream.
    ///
    /// # Errors
    /// When the stream must end. The blocks so far can still be flushed.
    pub fn take(&mut self, block: RawBlock) -> Result<(), SegmentWriteError> {
        self.history_verifier.follow(&block)?;
        let height = self.history_verifier.height();
        let (end, end_hash) = self.last_block;
        let position = position_on(&self.ancestry, &self.history_verifier)?;

        if height < end {
            return Ok(());
        }
        if height > end.next() {
            return Err(SegmentWriteError::Gap(end.next()));
        }

        // The block is either the next one, or repeats the last one and must then match it.
        if height > end {
            let begins_timeline = self.ancestry.at(height) != self.ancestry.at(end);
            match self.replaced_segment {
                Some(segment)
                    if segment.last_height == height
                        && segment.last_block_hash != position.hash =>
                {
                    return Err(self.forked(&position));
                }
                None if begins_timeline || self.pending_bytes >= SEGMENT_BYTES => {
                    self.flush()?;
                }
                _ => {}
            }
            self.pending_bytes += block.size();
            self.pending_blocks.push(block.into());
        } else if end_hash.is_some_and(|hash| hash != position.hash) {
            return Err(self.forked(&position));
        }

        self.last_block = (height, Some(position.hash));
        self.last_block_summary = Some(position);
        Ok(())
    }

    /// Returns the error for a block that differs from the one in an object's name or manifest.
    fn forked(&self, position: &ChainEndSummary) -> SegmentWriteError {
        compare(&self.archive, position)
            .err()
            .unwrap_or(ArchiveError::Forked(position.height))
            .into()
    }

    /// Stores the pending blocks. Returns where the archive ends, once a stream has come that far.
    ///
    /// # Errors
    /// When the storage fails, or another writer has stored other blocks. The blocks stay pending.
    pub fn flush(&mut self) -> Result<Option<&ChainEndSummary>, ArchiveError> {
        if let Some(position) = self
            .last_block_summary
            .as_ref()
            .filter(|_| !self.pending_blocks.is_empty())
        {
            // Compare with the archive before every write. A machine that is reverted together with
            // its memory resumes right here, and no restart or timeout would reveal the revert.
            let hashes = Vec::from_iter(
                self.pending_blocks
                    .iter()
                    .filter_map(|block| block.proof.block()),
            );
            let later = compare_blocks(
                &self.archive,
                position.timelines.current().into(),
                self.pending_blocks[0].proof.height(),
                &hashes,
            )?;

            // The archive has moved far ahead of this writer, and retention has deleted the blocks
            // that the pending blocks could be compared with.
            if self.was_at_archive_end
                && later.is_some_and(|segment| segment.first_height > position.height)
            {
                return Err(ArchiveError::Ahead);
            }

            self.archive.put_segment(position, &self.pending_blocks)?;
            self.was_at_archive_end = later.is_none();
            if self.was_at_archive_end {
                *self.archive.fork() = None;
            }
            self.pending_blocks = Vec::new();
            self.pending_bytes = 0;
        }
        Ok(self.last_block_summary.as_ref())
    }
}
