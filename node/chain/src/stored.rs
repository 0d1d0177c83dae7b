//! History that no running node holds: the data of a stopped node, or a backup. A reader beside it answers what a peer would.
//!
//! Nothing is verified here. The node that asks proves every block by [its hash](crate::ancestry).

use std::path::Path;

use axolotl_common::{BlockRanges, Height, Origin};
use axolotl_storage::block_log::BlockLog;
use borsh::{BorshDeserialize, BorshSerialize};

use super::{
    MAX_FAILURE_BLOCKS, Replacement, ServedBlock, SnapshotAnswer, SnapshotRequest, StorageError,
};

/// Most blocks of an answer.
const ANSWER_BLOCKS: usize = 4_096;
/// An answer ends before the block that takes it past so many bytes, unless that is its first.
const ANSWER_BYTES: usize = 2 << 20;

/// What a node asks of a reader. Both may run different releases, so variants are only appended.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub enum StoredRequest {
    /// So many blocks from a height on. The answer is a list of [`ServedBlock`], without the records between them.
    Blocks(Height, u32),
    /// The receipts of so many blocks from a height on. The answer is a list of bytes.
    Receipts(Height, u32),
    /// The answer is an optional [`SnapshotAnswer`]. Readers answer only [`SnapshotRequest::Failures`].
    State(SnapshotRequest),
}

/// Blocks that are stored outside a running node.
pub trait StoredHistory: Send {
    /// Returns the blocks that it holds with their receipts, as far as is known without reading them.
    fn holds(&self) -> BlockRanges;

    /// Reads a block; `None` if it is missing or damaged. Requests come in ascending runs, each below the last.
    fn read(&mut self, height: Height) -> Option<Replacement>;

    /// Answers a request, from bytes to bytes; `None` if this release does not know it.
    fn answer(&mut self, request: &[u8]) -> Option<Vec<u8>> {
        let run = |first: Height, count: u32| {
            (first.0..=u64::MAX)
                .take(ANSWER_BLOCKS.min(count as usize))
                .map(Height)
        };
        let answer = match StoredRequest::try_from_slice(request).ok()? {
            StoredRequest::Blocks(first, count) => {
                let blocks = run(first, count).map_while(|height| self.read(height));
                let served = blocks.map(|found| ServedBlock {
                    records: Vec::new(),
                    block: found.block.into(),
                    proof: found.proof,
                });
                borsh::to_vec(&bounded(served, |one| one.block.len() + one.proof.size()))
            }
            StoredRequest::Receipts(first, count) => {
                let receipts = run(first, count).map_while(|height| self.read(height)?.receipts);
                borsh::to_vec(&bounded(receipts.map(Vec::from), Vec::len))
            }
            StoredRequest::State(SnapshotRequest::Failures(heights)) => {
                let asked = heights.into_iter().take(MAX_FAILURE_BLOCKS);
                let failures = asked.map(|height| self.read(height)?.failures);
                let failures = bounded(failures, |one| one.as_ref().map_or(0, Vec::len));
                borsh::to_vec(&Some(SnapshotAnswer::Failures(failures)))
            }
            StoredRequest::State(_) => borsh::to_vec(&None::<SnapshotAnswer>),
        };
        Some(answer.expect("writing to a Vec does not fail"))
    }
}

/// Collects the items of one answer.
fn bounded<T>(items: impl Iterator<Item = T>, size: impl Fn(&T) -> usize) -> Vec<T> {
    let mut bytes = 0;
    let fitting = items.enumerate().take_while(|(index, item)| {
        bytes += size(item);
        *index == 0 || bytes <= ANSWER_BYTES
    });
    fitting.map(|(_, item)| item).collect()
}

/// The block log in the data directory of a stopped node. No file is changed or locked, and neither key nor state is read.
#[derive(Debug)]
pub struct KeptBlocks {
    log: BlockLog,
    /// The blocks in the log, without those that turned out to be damaged or to lack their
    /// receipts.
    usable: BlockRanges,
}

impl KeptBlocks {
    /// Opens the blocks in a data directory of the chain with this origin.
    ///
    /// # Errors
    /// When the files cannot be read.
    pub fn open(data_dir: &Path, origin: Origin) -> Result<Self, StorageError> {
        let (log, logged) = BlockLog::inspect(&data_dir.join("blocks"), origin)?;
        Ok(Self {
            usable: logged.without(&log.marks().without_receipts()),
            log,
        })
    }
}

impl StoredHistory for KeptBlocks {
    fn holds(&self) -> BlockRanges {
        self.usable.clone()
    }

    fn read(&mut self, height: Height) -> Option<Replacement> {
        let found = Replacement::from_log(&self.log, height).unwrap_or_else(|error| {
            tracing::warn!(%height, %error, "cannot read a stored block");
            None
        });
        if found.as_ref().is_none_or(|found| found.receipts.is_none()) {
            self.usable = self.usable.without(&BlockRanges::of(height, height));
        }
        found
    }
}
