//! Turns a node's stream of blocks into segments.

use std::sync::Arc;

use axolotl_chain::{
    ChainEndSummary, EpochTransitionFault, HistoryVerifier, RawBlock, ServedBlock, TimelineAncestry,
};
use axolotl_common::{Hash, Height};
use axolotl_ledger::ChainSpec;

use crate::{Archive, ArchiveError, Hole, Route, Segment, compare, frontier::compare_blocks};

/// A segment is stored when it has so many bytes, however young it is.
const SEGMENT_BYTES: usize = 4 << 20;

/// Why a block was not taken.
#[derive(Debug, thiserror::Error)]
pub enum WriteError {
    /// The storage failed.
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    /// The validators did not finalise it.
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
) -> Result<ChainEndSummary, WriteError> {
    // A node may have an adopted block with its certificate, and then shows the record one block later.
    let position = ChainEndSummary {
        timelines: line.up_to(history.height()),
        ..history.position()
    };
    let is_adopted = position.timelines.current().adopted_block_hash == Some(position.hash);
    match *history.timelines() == position.timelines || is_adopted {
        true => Ok(position),
        false => Err(WriteError::OtherTimeline),
    }
}

/// Continues a route. It outlasts a stream, so a change of the source needs no listing.
pub struct SegmentWriter {
    archive: Arc<Archive>,
    spec: Arc<ChainSpec>,
    line: TimelineAncestry,
    history: HistoryVerifier,
    /// The last block that is stored or pending, with its hash if that is known.
    end: (Height, Option<Hash>),
    /// The same, once a stream has shown it.
    position: Option<ChainEndSummary>,
    pending: Vec<ServedBlock>,
    pending_bytes: usize,
    /// The damaged segment that it writes again, under the same name.
    replaces: Option<Segment>,
    /// Whether its last segment was the last of the archive.
    was_last: bool,
}

impl SegmentWriter {
    /// Returns a writer for the blocks above a route of the chain on `line`.
    pub fn new(
        archive: Arc<Archive>,
        spec: Arc<ChainSpec>,
        line: TimelineAncestry,
        route: &Route,
    ) -> Self {
        Self::above(archive, spec, line, (route.end(), route.hash()))
    }

    /// Returns a writer for a hole. It must be flushed at the hole's last block.
    pub fn filling(
        archive: Arc<Archive>,
        spec: Arc<ChainSpec>,
        line: TimelineAncestry,
        hole: &Hole,
    ) -> Self {
        let end = Height(hole.heights.start().0.saturating_sub(1));
        Self {
            replaces: hole.segment,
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
            line,
            history,
            end,
            position: None,
            pending: Vec::new(),
            pending_bytes: 0,
            replaces: None,
            was_last: false,
        }
    }

    /// Prepares for a new stream, and returns the height from which to ask for it.
    pub fn begin_stream(&mut self) -> Height {
        self.history = HistoryVerifier::new(self.spec.clone());
        self.end.0
    }

    /// Takes the next block of the stream.
    ///
    /// # Errors
    /// When the stream must end. The blocks so far can still be flushed.
    pub fn take(&mut self, block: RawBlock) -> Result<(), WriteError> {
        self.history.follow(&block)?;
        let (height, (end, hash)) = (self.history.height(), self.end);
        let position = position_on(&self.line, &self.history)?;
        if height < end {
            return Ok(());
        } else if height > end.next() {
            return Err(WriteError::Gap(end.next()));
        } else if height > end {
            let begins_timeline = self.line.at(height) != self.line.at(end);
            match self.replaces {
                Some(segment) if segment.last == height && segment.hash != position.hash => {
                    return Err(self.forked(&position));
                }
                None if begins_timeline || self.pending_bytes >= SEGMENT_BYTES => {
                    self.flush()?;
                }
                _ => {}
            }
            self.pending_bytes += block.size();
            self.pending.push(block.into());
        } else if hash.is_some_and(|hash| hash != position.hash) {
            return Err(self.forked(&position));
        }
        self.end = (height, Some(position.hash));
        self.position = Some(position);
        Ok(())
    }

    /// Returns the error for a block that differs from the one in an object's name or manifest.
    fn forked(&self, position: &ChainEndSummary) -> WriteError {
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
        if let Some(position) = self.position.as_ref().filter(|_| !self.pending.is_empty()) {
            // A machine that is reverted with its memory resumes right here, with no start and no timeout to notice that by.
            let hashes =
                Vec::from_iter(self.pending.iter().filter_map(|block| block.proof.block()));
            let later = compare_blocks(
                &self.archive,
                position.timelines.current().into(),
                self.pending[0].proof.height(),
                &hashes,
            )?;
            // Retention has deleted the blocks that these could be compared with.
            if self.was_last && later.is_some_and(|segment| segment.first > position.height) {
                return Err(ArchiveError::Ahead);
            }
            self.archive.put_segment(position, &self.pending)?;
            self.was_last = later.is_none();
            if self.was_last {
                *self.archive.fork() = None;
            }
            (self.pending, self.pending_bytes) = (Vec::new(), 0);
        }
        Ok(self.position.as_ref())
    }
}
