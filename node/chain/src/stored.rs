//! Serves old blocks that no running node holds: those of a stopped node, or of a backup.
//!
//! A *history reader* is a process with access to such data, which answers a node's backfill
//! requests as a peer would. It verifies nothing, because the requesting node proves every block by
//! [its hash](crate::ancestry).

use std::path::Path;

use axolotl_common::{BlockRanges, Height, Origin};
use axolotl_storage::block_log::BlockLog;
use borsh::{BorshDeserialize, BorshSerialize};

use super::{
    MAX_FAILURE_BLOCKS, ServedBlock, SnapshotAnswer, SnapshotRequest, StorageError, UnverifiedBlock,
};

/// Limit on the blocks in an answer.
const MAX_ANSWER_BLOCKS: usize = 4_096;
/// Limit on the bytes in an answer. Only an answer with a single block may exceed it.
const MAX_ANSWER_BYTES: usize = 2 << 20;

/// A node's request to a history reader. The two may run different releases, so new variants must
/// be added at the end.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub enum StoredHistoryRequest {
    /// Asks for consecutive blocks, by first height and count. The answer is a list of
    /// [`ServedBlock`], without the epoch records between the blocks.
    Blocks(Height, u32),
    /// Asks for the receipts of consecutive blocks, by first height and count. The answer is a list
    /// with the encoded receipts of each block.
    Receipts(Height, u32),
    /// A request of the state sync protocol. The answer is an optional [`SnapshotAnswer`]. History
    /// readers answer only [`SnapshotRequest::Failures`].
    State(SnapshotRequest),
}

/// Blocks that are stored outside a running node.
pub trait StoredHistory: Send {
    /// Returns the blocks that are stored with their receipts, as far as is known without reading
    /// them.
    fn holds(&self) -> BlockRanges;

    /// Reads a block. Returns `None` if it is missing or damaged.
    ///
    /// Backfill reads runs of ascending heights, and each run lies below the previous one.
    fn read(&mut self, height: Height) -> Option<UnverifiedBlock>;

    /// Returns the encoded answer to an encoded [`StoredHistoryRequest`], or `None` if this release cannot
    /// decode the request. An answer may cover only the first of the requested blocks.
    fn answer(&mut self, request: &[u8]) -> Option<Vec<u8>> {
        let heights_from = |first: Height, count: u32| {
            (first.0..=u64::MAX)
                .take(MAX_ANSWER_BLOCKS.min(count as usize))
                .map(Height)
        };

        let answer = match StoredHistoryRequest::try_from_slice(request).ok()? {
            StoredHistoryRequest::Blocks(first, count) => {
                let blocks = heights_from(first, count)
                    .map_while(|height| self.read(height))
                    .map(|stored| ServedBlock {
                        epoch_records: Vec::new(),
                        encoded_block: stored.encoded_block.into(),
                        proof: stored.proof,
                    });
                let fitting = take_fitting(blocks, |served| {
                    served.encoded_block.len() + served.proof.size()
                });
                borsh::to_vec(&fitting)
            }
            StoredHistoryRequest::Receipts(first, count) => {
                let receipts = heights_from(first, count)
                    .map_while(|height| self.read(height)?.receipts)
                    .map(Vec::from);
                borsh::to_vec(&take_fitting(receipts, Vec::len))
            }
            StoredHistoryRequest::State(SnapshotRequest::Failures(heights)) => {
                let failures = heights
                    .into_iter()
                    .take(MAX_FAILURE_BLOCKS)
                    .map(|height| self.read(height)?.revert_reasons);
                let fitting =
                    take_fitting(failures, |encoded| encoded.as_ref().map_or(0, Vec::len));
                borsh::to_vec(&Some(SnapshotAnswer::Failures(fitting)))
            }
            StoredHistoryRequest::State(_) => borsh::to_vec(&None::<SnapshotAnswer>),
        };
        Some(answer.expect("writing to a Vec does not fail"))
    }
}

/// Collects the first item, and as many further ones as fit into [`MAX_ANSWER_BYTES`].
fn take_fitting<T>(items: impl Iterator<Item = T>, item_bytes: impl Fn(&T) -> usize) -> Vec<T> {
    let mut fitting = Vec::new();
    let mut total_bytes = 0;
    for item in items {
        total_bytes += item_bytes(&item);
        if total_bytes > MAX_ANSWER_BYTES && !fitting.is_empty() {
            break;
        }
        fitting.push(item);
    }
    fitting
}

/// The block log in the data directory of a stopped node. No file is changed or locked, and neither
/// the node's key nor its state is read.
#[derive(Debug)]
pub struct StoppedNodeBlocks {
    log: BlockLog,
    /// The blocks in the log, without those that turned out to be damaged or to lack their
    /// receipts.
    usable_blocks: BlockRanges,
}

impl StoppedNodeBlocks {
    /// Opens the blocks in a data directory of the chain with this origin.
    ///
    /// # Errors
    /// If the files cannot be read.
    pub fn open(data_dir: &Path, origin: Origin) -> Result<Self, StorageError> {
        let (log, logged) = BlockLog::inspect(&data_dir.join("blocks"), origin)?;
        Ok(Self {
            usable_blocks: logged.without(&log.marks().without_receipts()),
            log,
        })
    }
}

impl StoredHistory for StoppedNodeBlocks {
    fn holds(&self) -> BlockRanges {
        self.usable_blocks.clone()
    }

    fn read(&mut self, height: Height) -> Option<UnverifiedBlock> {
        let block = UnverifiedBlock::from_log(&self.log, height).unwrap_or_else(|error| {
            tracing::warn!(%height, %error, "cannot read a stored block");
            None
        });

        // Stop offering an incomplete block, so that nodes look for it at another source.
        let is_complete = block.as_ref().is_some_and(|block| block.receipts.is_some());
        if !is_complete {
            self.usable_blocks = self.usable_blocks.without(&BlockRanges::of(height, height));
        }
        block
    }
}
