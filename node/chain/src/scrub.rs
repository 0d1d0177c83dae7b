//! Reads the block log through, and notes damaged blocks for their [repair](crate::repair).

use alloy_primitives::B256;
use axolotl_common::{BlockRanges, Height};
use axolotl_ledger::{Block, block::requests_hash, read_header};
use axolotl_storage::block_log::{BlockRecord, RecordFault};

use super::{Chain, StorageError, certificates::ProofCheck, inner::damaged, open::decode};

/// A pass over the block log.
#[derive(Clone, Debug)]
pub struct Scrub {
    chain: Chain,
    next: Height,
    no_requests: B256,
}

/// Result of reading one block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scrubbed {
    /// The block is undamaged; its record has so many bytes.
    Whole(usize),
    /// The block of this height is damaged; see [`Repairs::repair`](crate::Repairs::repair).
    Damaged(Height),
    /// Every block up to the head was read.
    End,
}

impl Scrub {
    /// Begins a pass.
    pub fn new(chain: Chain) -> Self {
        let spec = chain.spec();
        Self {
            next: spec.origin().first_block(),

            no_requests: requests_hash(&[]),
            chain,
        }
    }

    /// Begins at a height.
    pub fn at(chain: Chain, next: Height) -> Self {
        Self {
            next,
            ..Self::new(chain)
        }
    }

    /// Reads the next block. After [`Scrubbed::Damaged`] it is read again.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn step(&mut self) -> Result<Scrubbed, StorageError> {
        let height = self.next;
        if height > self.chain.head().height() {
            return Ok(Scrubbed::End);
        }

        let read = self.chain.inner.blocks.read(height);
        // A block that a reader could not use is decoded as a whole, as for that reader.
        let is_noted = self.chain.inner.damaged.borrow().contains(&height);
        let followed = match read.map_err(StorageError::from) {
            Ok(Some(record)) => {
                let decoded = match is_noted {
                    true => self.read_whole(&record),
                    false => Ok(()),
                };
                // Earlier releases stored such blocks without a mark.
                if height >= self.chain.oldest_block() && record.lacks_receipts() {
                    let marks = self.chain.inner.blocks.marks();
                    marks.note_without_receipts(&BlockRanges::of(height, height))?;
                }
                let followed = decoded.and_then(|()| self.restore_records(&record));
                followed.map(|()| record.size())
            }
            // Pruned, perhaps since it was found damaged.
            Ok(None) if height < self.chain.oldest_block() => Ok(0),
            Ok(None) => return Ok(Scrubbed::End),
            Err(error) => Err(error),
        };
        match self.chain.inner.note_damage(followed) {
            Ok(bytes) => {
                if is_noted {
                    let noted = &self.chain.inner.damaged;
                    noted.send_if_modified(|known| known.remove(&height));
                }
                self.next = height.next();
                Ok(Scrubbed::Whole(bytes))
            }
            Err(StorageError::Damaged { .. }) => Ok(Scrubbed::Damaged(height)),
            Err(error) => Err(error),
        }
    }

    /// Passes over a damaged block.
    pub fn skip(&mut self) {
        self.next = self.next.next();
    }

    fn read_whole(&self, record: &BlockRecord) -> Result<(), StorageError> {
        let proof = decode(self.chain.spec(), record)?.proof;
        proof.map_or(Ok(()), |proof| {
            ProofCheck::new(&self.chain).check(record.block(), &proof)
        })
    }

    /// Restores a record that the store of records has lost.
    fn restore_records(&self, record: &BlockRecord) -> Result<(), StorageError> {
        let failed = |why: RecordFault| damaged(record, why);
        let header = read_header(record.block()).map_err(|why| failed(why.into()))?;
        let proof = record.proof().map_err(failed)?;
        let inner = &self.chain.inner;
        if let Some(signed) = proof.record() {
            inner.records.lock().put_if_absent(signed)?;
        }
        if header.requests_hash == Some(self.no_requests) {
            return Ok(());
        }
        let spec = self.chain.spec();
        let block = Block::decode(record.block(), spec.chain.id, &|_| None);
        let block = block.map_err(|why| failed(why.into()))?;
        if let Some(signed) = block
            .record()
            .filter(|signed| signed.record.kind.takes_effect_between_blocks())
        {
            inner.records.lock().put_if_absent(&signed)?;
        }
        Ok(())
    }
}
