//! The source of an export: answers state sync requests from a chain, and records them in a file.

use std::{io::Write, sync::Arc};

use axolotl_common::{Height, limits::MAX_BLOCK_RECORD_BYTES};
use axolotl_storage::{block_log::failed_count, state_store::CheckpointView};

use super::{
    SnapshotFileError, SnapshotFileSource,
    format::{
        MAX_RECORD_BYTES, RecordWriter, RevertReasonsByHeight, SnapshotFileBlock,
        SnapshotRecordKind, SnapshotTotals,
    },
};
use crate::{
    Chain, SnapshotAnswer, SnapshotRequest, StorageError, certificates::StoredProofVerifier,
    serve::serve_from,
};

/// Limit on a batch of older blocks; only a single block may exceed it. At this size an import's
/// sync to disk after each batch costs little, and a throttled reader still works in short bursts.
const MAX_BATCH_BYTES: usize = 512 << 10;
const _: () = assert!(MAX_BATCH_BYTES + MAX_BLOCK_RECORD_BYTES <= MAX_RECORD_BYTES);

/// Converts an error from reading the chain. A damaged block counts as missing, for which the
/// export's error names a remedy.
fn export_error(error: StorageError) -> SnapshotFileError {
    match error {
        StorageError::Damaged { height, .. } => SnapshotFileError::MissingBlock(height),
        error => error.into(),
    }
}

/// Answers requests from a chain, and writes each answer to a snapshot file.
pub(super) struct SnapshotRecorder<'a, W: Write> {
    chain: &'a Chain,
    /// The view of the checkpoint that is recorded. It is released before the older blocks are
    /// read, because the store's file grows while a view is held.
    checkpoint_state: Option<Arc<CheckpointView>>,
    file: RecordWriter<W>,
    /// Whether the older blocks are recorded too.
    includes_older_blocks: bool,
    /// Height of the lowest block that is recorded so far.
    lowest_recorded_height: Height,
    /// Failures of the blocks that were recorded last, until they are written too.
    unwritten_revert_reasons: RevertReasonsByHeight,
    finality_proof_verifier: StoredProofVerifier<'a>,
    /// Height of the target block.
    snapshot_height: Height,
}

impl<'a, W: Write> SnapshotRecorder<'a, W> {
    /// Starts a file with the state of the chain's last checkpoint.
    pub(super) fn new(
        chain: &'a Chain,
        file: W,
        with_blocks: bool,
    ) -> Result<Self, SnapshotFileError> {
        let base = chain.shared.layered_state.base();
        if base.height() == chain.origin().height().0 {
            return Err(SnapshotFileError::NoBlocks);
        }

        Ok(Self {
            chain,
            finality_proof_verifier: StoredProofVerifier::new(chain),
            snapshot_height: Height(base.height()),
            checkpoint_state: Some(base),
            file: RecordWriter::new(file, chain.spec().genesis_block_hash())?,
            includes_older_blocks: with_blocks,
            lowest_recorded_height: Height(0),
            unwritten_revert_reasons: RevertReasonsByHeight::new(),
        })
    }

    /// Adds a block's failures to the next record of failures, if any of its transactions failed.
    fn collect_failures(
        &mut self,
        height: Height,
        receipts: Option<&[u8]>,
    ) -> Result<(), StorageError> {
        let has_failed_transactions = receipts.map_or(0, failed_count) > 0;
        if has_failed_transactions
            && let Some(encoded) = self.chain.shared.block_log.failures(height)?
        {
            self.unwritten_revert_reasons.insert(height, encoded);
        }
        Ok(())
    }
}

impl<W: Write> SnapshotFileSource for SnapshotRecorder<'_, W> {
    fn ask(&mut self, request: SnapshotRequest) -> Result<SnapshotAnswer, SnapshotFileError> {
        let base = self
            .checkpoint_state
            .as_ref()
            .expect("the state is asked for before the older blocks");
        let Some(answer) = serve_from(self.chain, base, &request).map_err(export_error)? else {
            return Err(match request {
                SnapshotRequest::Head(_) => SnapshotFileError::MissingBlock(Height(base.height())),
                _ => SnapshotFileError::MissingEpochs,
            });
        };

        self.file
            .write(SnapshotRecordKind::Answer, &(&request, &answer))?;
        Ok(answer)
    }

    fn receipts(&mut self, target_height: Height) -> Result<Option<Vec<u8>>, SnapshotFileError> {
        let receipts = self
            .chain
            .raw_receipts(target_height)
            .map_err(export_error)?
            .map(|bytes| bytes.to_vec());
        self.file.write(SnapshotRecordKind::Receipts, &receipts)?;

        self.collect_failures(target_height, receipts.as_deref())?;
        self.lowest_recorded_height = target_height;
        Ok(receipts)
    }

    fn failures(&mut self) -> Result<RevertReasonsByHeight, SnapshotFileError> {
        self.file
            .write(SnapshotRecordKind::Failures, &self.unwritten_revert_reasons)?;
        Ok(std::mem::take(&mut self.unwritten_revert_reasons))
    }

    fn older(&mut self) -> Result<Vec<SnapshotFileBlock>, SnapshotFileError> {
        // The whole state is in the file by now. Drop the read-only view of the store, which keeps
        // the store from reusing pages and so makes its file grow.
        self.checkpoint_state = None;

        let oldest = self.chain.oldest_block();
        let mut batch = Vec::new();
        let mut batch_bytes = 0;
        while self.includes_older_blocks && self.lowest_recorded_height > oldest {
            // A running node may prune this block before or during the read, so check for that
            // afterwards. If the block was pruned, ignore the read's result and export no older
            // blocks.
            let height = Height(self.lowest_recorded_height.0 - 1);
            let read = self.chain.shared.block_log.read(height);
            if height < self.chain.oldest_block() {
                break;
            }
            let Some(record) = read.map_err(|error| export_error(error.into()))? else {
                return Err(SnapshotFileError::MissingBlock(height));
            };

            batch_bytes += record.size();
            if batch_bytes > MAX_BATCH_BYTES && !batch.is_empty() {
                break;
            }

            // Most certificates of old blocks fetched from peers were stored without being
            // verified. Verify each one now, because a single invalid one would make the file
            // impossible to import.
            let Ok(proof) = record.proof() else {
                return Err(SnapshotFileError::MissingBlock(height));
            };
            self.finality_proof_verifier
                .verify(record.block(), &proof)
                .map_err(export_error)?;

            batch.push(SnapshotFileBlock {
                encoded_block: record.block().to_vec(),
                proof,
                receipts: record.encoded_receipts().map(<[u8]>::to_vec),
            });
            self.collect_failures(height, record.encoded_receipts())?;
            self.lowest_recorded_height = height;
        }

        // The blocks were read downwards, but a batch is stored in ascending order.
        batch.reverse();
        if !batch.is_empty() {
            self.file.write(SnapshotRecordKind::Blocks, &batch)?;
        }
        Ok(batch)
    }

    fn end(&mut self, counts: SnapshotTotals) -> Result<(), SnapshotFileError> {
        // The certificates of the exported blocks are verified now. Remember that in the block log,
        // so that the next backup need not verify them again.
        let marks = self.chain.shared.block_log.marks();
        marks
            .note_verified(self.lowest_recorded_height, self.snapshot_height)
            .map_err(StorageError::from)?;

        self.file.write(SnapshotRecordKind::End, &counts)?;
        self.file.flush()
    }
}
