//! Turns a node's stream of blocks into segments.

use std::sync::Arc;

use axolotl_chain::{FollowFault, History, Position, RawBlock, ServedBlock, Timelines};
use axolotl_common::{Hash, Height};
use axolotl_ledger::ChainSpec;

use crate::{Archive, ArchiveError, Hole, Route, Segment};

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
    Unproven(#[from] FollowFault),
    /// The stream left out a block.
    #[error("it no longer has block {0}")]
    Gap(Height),
    /// The block needs a writer for its own timeline.
    #[error("it is on another timeline")]
    OtherTimeline,
    /// Two final blocks have one height and timeline.
    #[error(
        "its block {0} differs from the archived one, so the chain was started from old copies of its disks; keep this archive, and name a new one"
    )]
    Diverges(Height),
}

/// Continues a route. It outlasts a stream, so a change of the source needs no listing.
pub struct SegmentWriter {
    archive: Arc<Archive>,
    spec: Arc<ChainSpec>,
    line: Timelines,
    history: History,
    /// The last block that is stored or pending, with its hash if that is known.
    end: (Height, Option<Hash>),
    /// The same, once a stream has shown it.
    position: Option<Position>,
    pending: Vec<ServedBlock>,
    pending_bytes: usize,
    /// The damaged segment that it writes again, under the same name.
    replaces: Option<Segment>,
}

impl SegmentWriter {
    /// Returns a writer for the blocks above a route of the chain on `line`.
    pub fn new(
        archive: Arc<Archive>,
        spec: Arc<ChainSpec>,
        line: Timelines,
        route: &Route,
    ) -> Self {
        Self::above(archive, spec, line, (route.end(), route.hash()))
    }

    /// Returns a writer for a hole. It must be flushed at the hole's last block.
    pub fn filling(
        archive: Arc<Archive>,
        spec: Arc<ChainSpec>,
        line: Timelines,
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
        line: Timelines,
        end: (Height, Option<Hash>),
    ) -> Self {
        let history = History::new(spec.clone());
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
        }
    }

    /// Prepares for a new stream, and returns the height from which to ask for it.
    pub fn begin_stream(&mut self) -> Height {
        self.history = History::new(self.spec.clone());
        self.end.0
    }

    /// Takes the next block of the stream.
    ///
    /// # Errors
    /// When the stream must end. The blocks so far can still be flushed.
    pub fn take(&mut self, block: RawBlock) -> Result<(), WriteError> {
        self.history.follow(&block)?;
        let (height, (end, hash)) = (self.history.height(), self.end);
        // A node may have an adopted block with its certificate, and then shows the record one block later.
        let position = Position {
            timelines: self.line.up_to(height),
            ..self.history.position()
        };
        let is_adopted = position.timelines.current().adopts == Some(position.hash);
        if *self.history.timelines() != position.timelines && !is_adopted {
            return Err(WriteError::OtherTimeline);
        }
        if height < end {
            return Ok(());
        } else if height > end.next() {
            return Err(WriteError::Gap(end.next()));
        } else if height > end {
            let begins_timeline = self.line.at(height) != self.line.at(end);
            match self.replaces {
                Some(segment) if segment.last == height && segment.hash != position.hash => {
                    return Err(WriteError::Diverges(height));
                }
                None if begins_timeline || self.pending_bytes >= SEGMENT_BYTES => {
                    self.flush()?;
                }
                _ => {}
            }
            self.pending_bytes += block.size();
            self.pending.push(block.into());
        } else if hash.is_some_and(|hash| hash != position.hash) {
            return Err(WriteError::Diverges(height));
        }
        self.end = (height, Some(position.hash));
        self.position = Some(position);
        Ok(())
    }

    /// Stores the pending blocks. Returns where the archive ends, once a stream has come that far.
    ///
    /// # Errors
    /// When the storage fails. The blocks stay pending.
    pub fn flush(&mut self) -> Result<Option<&Position>, ArchiveError> {
        if let Some(position) = self.position.as_ref().filter(|_| !self.pending.is_empty()) {
            self.archive.put_segment(position, &self.pending)?;
            (self.pending, self.pending_bytes) = (Vec::new(), 0);
        }
        Ok(self.position.as_ref())
    }
}
