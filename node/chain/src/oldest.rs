//! Determines the oldest block that the node holds, when the block log has lost that information.
//!
//! The log knows which blocks it contains. But a block counts as held only if the state store has
//! indexed it too, because its transactions cannot be found otherwise. Blocks that are not indexed
//! remain from before a state sync, and from an interrupted backfill.

use std::ops::Range;

use alloy_primitives::B256;
use axolotl_common::Height;
use axolotl_storage::block_log::{BlockLog, BlockLogError};

use crate::{StorageError, layers::LayeredState};

/// Raises the log's oldest block to the lowest one that the state at `checkpoint` has indexed, and
/// stores that height.
pub(super) fn determine_oldest_block(
    block_log: &BlockLog,
    layers: &LayeredState,
    checkpoint: Height,
) -> Result<(), StorageError> {
    // The state store indexes blocks from the checkpoint downwards without gaps, so a binary search
    // finds the lowest indexed block. Probe the log's oldest block first, because it is the usual
    // answer. A damaged block has no hash to look up. Treat it as indexed, so that it stays within
    // the node's range of blocks and gets repaired.
    let mut undecided = block_log.oldest().0..checkpoint.0;
    let mut probe = undecided.start;
    while !undecided.is_empty() {
        match first_readable_block(block_log, probe..undecided.end)? {
            Some((height, hash)) if layers.height_of(&hash)? != Some(height) => {
                undecided.start = height + 1;
            }
            _ => undecided.end = probe,
        }
        probe = undecided.start.midpoint(undecided.end);
    }

    let oldest = Height(undecided.start);
    tracing::info!(
        %oldest,
        "took the oldest block from the indexes: `blocks/oldest` was lost, damaged, or written by an earlier release"
    );
    Ok(block_log.set_oldest(oldest)?)
}

/// Returns the height and hash of the lowest undamaged block in a range.
fn first_readable_block(
    block_log: &BlockLog,
    heights: Range<u64>,
) -> Result<Option<(u64, B256)>, StorageError> {
    for height in heights {
        let record = match block_log.read(Height(height)) {
            Err(BlockLogError::Damaged { .. }) => None,
            result => result?,
        };
        if let Some(hash) = record.and_then(|record| record.proof().ok()?.block()) {
            return Ok(Some((height, B256::from(hash.0))));
        }
    }

    Ok(None)
}
