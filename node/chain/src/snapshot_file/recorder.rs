//! Answers a copying node from a chain, and records the answers in a file.

use std::{io::Write, sync::Arc};

use axolotl_common::{Height, limits::MAX_BLOCK_RECORD_BYTES};
use axolotl_storage::{block_log::failed_count, state_store::Base};

use super::{
    SnapshotFileError, Source,
    format::{Counts, Failures, Kind, MAX_RECORD_BYTES, OldBlock, RecordWriter},
};
use crate::{
    Chain, SnapshotAnswer, SnapshotRequest, StorageError, certificates::ProofCheck,
    serve::serve_from,
};

/// Older blocks are recorded together until they have so many bytes, and one at least: a sync to disk for each record
/// costs an import little then, and a throttled reader works in short bursts.
const BLOCKS_BYTES: usize = 512 << 10;
const _: () = assert!(BLOCKS_BYTES + MAX_BLOCK_RECORD_BYTES <= MAX_RECORD_BYTES);

/// Says what a damaged block means for an export.
fn of_node(error: StorageError) -> SnapshotFileError {
    match error {
        StorageError::Damaged { height, .. } => SnapshotFileError::MissingBlock(height),
        error => error.into(),
    }
}

/// Answers from a chain, and records the answers.
pub(super) struct Recorder<'a, W: Write> {
    chain: &'a Chain,
    /// The checkpoint that is recorded. It is released before the older blocks, because the store grows while it is held.
    base: Option<Arc<Base>>,
    file: RecordWriter<W>,
    with_blocks: bool,
    /// The lowest block that was recorded.
    lowest: Height,
    /// Failures of the blocks that were recorded last.
    failures: Failures,
    proofs: ProofCheck<'a>,
    /// The block whose state is recorded.
    head: Height,
}

impl<'a, W: Write> Recorder<'a, W> {
    /// Begins a file.
    pub(super) fn new(
        chain: &'a Chain,
        file: W,
        with_blocks: bool,
    ) -> Result<Self, SnapshotFileError> {
        let base = chain.inner.layers.base();
        if base.height() == chain.origin().height().0 {
            return Err(SnapshotFileError::NoBlocks);
        }
        Ok(Self {
            chain,
            proofs: ProofCheck::new(chain),
            head: Height(base.height()),
            base: Some(base),
            file: RecordWriter::new(file, chain.spec().genesis_hash_block())?,
            with_blocks,
            lowest: Height(0),
            failures: Failures::new(),
        })
    }

    fn note_failures(
        &mut self,
        height: Height,
        receipts: Option<&[u8]>,
    ) -> Result<(), StorageError> {
        if receipts.map_or(0, failed_count) > 0
            && let Some(encoded) = self.chain.inner.blocks.failures(height)?
        {
            self.failures.insert(height, encoded);
        }
        Ok(())
    }
}

impl<W: Write> Source for Recorder<'_, W> {
    fn ask(&mut self, request: SnapshotRequest) -> Result<SnapshotAnswer, SnapshotFileError> {
        let base = self.base.as_ref();
        let base = base.expect("the state is asked for before the older blocks");
        let answer = serve_from(self.chain, base, &request).map_err(of_node)?;
        let answer = answer.ok_or_else(|| match request {
            SnapshotRequest::Head(_) => SnapshotFileError::MissingBlock(Height(base.height())),
            _ => SnapshotFileError::MissingEpochs,
        })?;
        self.file.write(Kind::Answer, &(&request, &answer))?;
        Ok(answer)
    }

    fn receipts(&mut self, head: Height) -> Result<Option<Vec<u8>>, SnapshotFileError> {
        let receipts = self.chain.raw_receipts(head).map_err(of_node)?;
        let receipts = receipts.map(|bytes| bytes.to_vec());
        self.file.write(Kind::Receipts, &receipts)?;
        self.note_failures(head, receipts.as_deref())?;
        self.lowest = head;
        Ok(receipts)
    }

    fn failures(&mut self) -> Result<Failures, SnapshotFileError> {
        self.file.write(Kind::Failures, &self.failures)?;
        Ok(std::mem::take(&mut self.failures))
    }

    fn older(&mut self) -> Result<Vec<OldBlock>, SnapshotFileError> {
        self.base = None;
        let (mut blocks, mut bytes) = (Vec::new(), 0);
        let oldest = self.chain.oldest_block();
        while self.with_blocks && self.lowest > oldest {
            let height = Height(self.lowest.0 - 1);
            let record = self.chain.inner.blocks.read(height);
            // A running node may have pruned it meanwhile.
            if height < self.chain.oldest_block() {
                break;
            }
            let record = record.map_err(|error| of_node(error.into()))?;
            let record = record.ok_or(SnapshotFileError::MissingBlock(height))?;
            bytes += record.size();
            if bytes > BLOCKS_BYTES && !blocks.is_empty() {
                break;
            }
            let proof = record.proof();
            let proof = proof.map_err(|_| SnapshotFileError::MissingBlock(height))?;
            self.proofs.check(record.block(), &proof).map_err(of_node)?;
            blocks.push(OldBlock {
                block: record.block().to_vec(),
                proof,
                receipts: record.encoded_receipts().map(<[u8]>::to_vec),
            });
            self.note_failures(height, record.encoded_receipts())?;
            self.lowest = height;
        }
        blocks.reverse();
        if !blocks.is_empty() {
            self.file.write(Kind::Blocks, &blocks)?;
        }
        Ok(blocks)
    }

    fn end(&mut self, counts: Counts) -> Result<(), SnapshotFileError> {
        // The next backup need not verify these certificates again.
        let marks = self.chain.inner.blocks.marks();
        let noted = marks.note_verified(self.lowest, self.head);
        noted.map_err(StorageError::from)?;
        self.file.write(Kind::End, &counts)?;
        self.file.flush()
    }
}
