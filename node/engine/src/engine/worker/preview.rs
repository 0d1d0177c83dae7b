//! Executes the leader's preview, part by part.
//!
//! Between two parts the worker keeps the unfinished block and returns to its queue, so it never
//! waits for the leader.

use std::time::{Duration, Instant};

use axolotl_chain::Chain;
use axolotl_consensus::PreviewPart;
use axolotl_ledger::{ExecutedBlock, ExecutionError, PartialBlock, TimeLimit};
use axolotl_txpool::TxPool;

/// The result of a preview whose parts were all valid.
pub(super) struct ExecutedPreview {
    pub(super) block: ExecutedBlock,
    pub(super) started_at: Instant,
    /// The time spent on the parts, without the waits between them.
    pub(super) execution_time: Duration,
}

/// A preview whose last part is still to come.
struct UnfinishedPreview {
    block: PartialBlock,
    started_at: Instant,
    execution_time: Duration,
}

/// Executes one preview at a time.
#[derive(Default)]
pub(super) struct PreviewExecutor {
    unfinished: Option<UnfinishedPreview>,
}

impl PreviewExecutor {
    /// Drops the unfinished preview. Its further parts are ignored.
    pub(super) fn abandon(&mut self) {
        self.unfinished = None;
    }

    /// Executes the next part, and returns the block if that was the last one. After a part that
    /// is invalid or interrupted, the rest of its preview is ignored.
    pub(super) fn execute(
        &mut self,
        (chain, txpool): (&Chain, &TxPool),
        part: &PreviewPart,
        latest_timestamp: u64,
        limit: &dyn TimeLimit,
    ) -> Result<Option<ExecutedPreview>, ExecutionError> {
        // Part 0 starts a new preview, and so discards any unfinished one.
        let earlier = self.unfinished.take().filter(|_| part.index > 0);
        let is_abandoned = earlier.is_none() && part.index > 0;
        if is_abandoned || limit.left() == Some(Duration::ZERO) {
            return Ok(None);
        }

        let part_started_at = Instant::now();
        let Ok(decoded) = txpool.decode_block(&part.part_encoded_as_block) else {
            return Ok(None);
        };

        let mut preview = match earlier {
            Some(earlier) => UnfinishedPreview {
                block: chain.extend_partial(earlier.block, decoded.transactions, limit)?,
                ..earlier
            },
            // Validate the timestamp here, because the check of a proposal skips that step for a
            // block that it finds in the cache.
            None if decoded.header.timestamp > latest_timestamp => return Ok(None),
            None => UnfinishedPreview {
                block: chain.start_partial(decoded, limit)?,
                started_at: part_started_at,
                execution_time: Duration::ZERO,
            },
        };

        if !part.is_last {
            preview.execution_time += part_started_at.elapsed();
            self.unfinished = Some(preview);
            return Ok(None);
        }

        let block = chain.finish_partial(preview.block, limit)?;
        Ok(Some(ExecutedPreview {
            block,
            started_at: preview.started_at,
            execution_time: preview.execution_time + part_started_at.elapsed(),
        }))
    }
}
