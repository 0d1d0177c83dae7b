//! Reads the whole block log, and reports damaged blocks for [repair](crate::repair).

use alloy_primitives::B256;
use axolotl_common::{BlockRanges, Height};
use axolotl_ledger::{Block, block::requests_hash, read_header};
use axolotl_storage::block_log::{BlockRecord, BlockRecordFault};

use super::{
    Chain, StorageError, certificates::StoredProofVerifier, open::decode_stored_block,
    shared::damage_error,
};

/// One pass over the block log, from older to newer blocks.
#[derive(Clone, Debug)]
pub struct BlockLogScrub {
    chain: Chain,
    /// Height of the block that the next step reads.
    next_height: Height,
    /// The `requests_hash` in the header of a block that has no requests, and so carries no record.
    empty_requests_hash: B256,
}

/// The result of one step of a scrub.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BlockScrubOutcome {
    /// The block is undamaged, and its record has this many bytes; 0 if the block was pruned.
    Intact(usize),
    /// The block at this height is damaged; see [`BlockRepairs::repair`](crate::BlockRepairs::repair).
    Damaged(Height),
    /// Every block up to the head was read.
    End,
}

impl BlockLogScrub {
    /// Starts a pass at the first block of the chain.
    pub fn new(chain: Chain) -> Self {
        Self {
            next_height: chain.spec().origin().first_block(),
            empty_requests_hash: requests_hash(&[]),
            chain,
        }
    }

    /// Starts a pass at `height`.
    pub fn at(chain: Chain, height: Height) -> Self {
        Self {
            next_height: height,
            ..Self::new(chain)
        }
    }

    /// Reads and checks the next block. After [`BlockScrubOutcome::Damaged`], the next step reads
    /// the same block again, unless the caller skips it.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn step(&mut self) -> Result<BlockScrubOutcome, StorageError> {
        let inner = &self.chain.shared;
        let height = self.next_height;
        if height > self.chain.head().height() {
            return Ok(BlockScrubOutcome::End);
        }

        let read = inner.block_log.read(height).map_err(StorageError::from);
        let was_reported_damaged = inner.damaged_heights.borrow().contains(&height);
        let record_bytes = match read {
            Ok(Some(record)) => {
                // A block that was reported as damaged may have a valid checksum, yet be
                // undecodable or have an invalid certificate. So decode and verify it before
                // clearing the report.
                let full_check = if was_reported_damaged {
                    self.decode_and_verify(&record)
                } else {
                    Ok(())
                };

                // Earlier releases stored some blocks without receipts and kept no list of them.
                // Add such a block to the list, so that its receipts get repaired.
                if height >= self.chain.oldest_block() && record.lacks_receipts() {
                    let marks = inner.block_log.marks();
                    marks.note_without_receipts(&BlockRanges::of(height, height))?;
                }

                full_check
                    .and_then(|()| self.restore_epoch_records(&record))
                    .map(|()| record.size())
            }
            // The block was pruned or never fetched, so there is nothing to repair. Counting it as
            // intact clears any earlier damage report.
            Ok(None) if height < self.chain.oldest_block() => Ok(0),
            Ok(None) => return Ok(BlockScrubOutcome::End),
            Err(error) => Err(error),
        };

        match inner.note_if_damaged(record_bytes) {
            Ok(bytes) => {
                if was_reported_damaged {
                    inner
                        .damaged_heights
                        .send_if_modified(|damaged_heights| damaged_heights.remove(&height));
                }
                self.next_height = height.next();
                Ok(BlockScrubOutcome::Intact(bytes))
            }
            Err(StorageError::Damaged { .. }) => Ok(BlockScrubOutcome::Damaged(height)),
            Err(error) => Err(error),
        }
    }

    /// Moves past a damaged block, which the next step would otherwise read again.
    pub fn skip(&mut self) {
        self.next_height = self.next_height.next();
    }

    /// Decodes a whole log record, and verifies its certificate if backfill has not done so.
    fn decode_and_verify(&self, record: &BlockRecord) -> Result<(), StorageError> {
        let Some(proof) = decode_stored_block(self.chain.spec(), record)?.proof else {
            return Ok(());
        };
        StoredProofVerifier::new(&self.chain).verify(record.block(), &proof)
    }

    /// Copies the recovery or forced records that a block carries, or was adopted by, to the store
    /// of epoch records, if that store has lost them.
    fn restore_epoch_records(&self, record: &BlockRecord) -> Result<(), StorageError> {
        let inner = &self.chain.shared;
        let as_damage = |why: BlockRecordFault| damage_error(record, why);
        let header = read_header(record.block()).map_err(|why| as_damage(why.into()))?;

        let proof = record.proof().map_err(as_damage)?;
        if let Some(adopting_record) = proof.record() {
            inner
                .recovery_record_store
                .lock()
                .put_if_absent(adopting_record)?;
        }

        // An epoch record is one of a block's EIP-7685 requests. Most blocks have no requests, and
        // so need not be decoded.
        if header.requests_hash == Some(self.empty_requests_hash) {
            return Ok(());
        }
        let block = Block::decode(record.block(), self.chain.spec().chain.id, &|_| None)
            .map_err(|why| as_damage(why.into()))?;
        if let Some(signed) = block.record()
            && signed.record.kind.takes_effect_between_blocks()
        {
            inner.recovery_record_store.lock().put_if_absent(&signed)?;
        }
        Ok(())
    }
}
