//! Reads the block log through, finds damaged blocks, and replaces them by a good copy.
//!
//! A pass begins at block 1 and follows the epochs, so it knows the validators of each block and can verify the proof
//! of a block from a peer, however old the block is. Which block belongs at a height is known from the state store's
//! index of hashes.

use alloy_primitives::{B256, Bytes};
use axolotl_common::{BlockProof, Height, ValidatorSet};
use axolotl_ledger::{
    Block, Receipt, block::requests_hash, execution::reexecute_block, failures, read_header,
};
use axolotl_storage::block_log::{BlockRecord, RecordFault, encode_receipts};

use super::{
    Chain, ScrubCursor, StorageError,
    epochs::{is_signed, planned, set_of},
    error::RepairFault,
    lock,
    open::decode,
    write::{damaged, receipts_of},
};

/// A pass over the block log.
#[derive(Clone, Debug)]
pub struct Scrub {
    chain: Chain,
    next: Height,
    /// Validators of the next block, unless a record that stands alone follows.
    validators: ValidatorSet,
    no_requests: B256,
}

/// Result of reading one block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scrubbed {
    /// The block is undamaged; its record has so many bytes.
    Whole(usize),
    /// The block of this height is damaged; see [`Scrub::repair`].
    Damaged(Height),
    /// Every block up to the head was read.
    End,
}

impl Chain {
    /// Reads about `bytes` of the state store, which checks what it reads. Returns where to continue, or `None` at its end.
    ///
    /// # Errors
    /// When the store is damaged or fails: the process must end, and builds it again at its next start.
    pub fn scrub_store(
        &self,
        from: ScrubCursor,
        bytes: usize,
    ) -> Result<Option<ScrubCursor>, StorageError> {
        Ok(self.inner.layers.store().scrub(from, bytes)?)
    }

    /// Checks that no reader has met damage in the state store. Reads nothing itself.
    ///
    /// # Errors
    /// When one has: the process must end, as for [`Chain::scrub_store`].
    pub fn check_store(&self) -> Result<(), StorageError> {
        Ok(self.inner.layers.store().check_damage()?)
    }
}

/// A block as peers gave it, unchecked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replacement {
    /// The encoded block.
    pub block: Bytes,
    /// Proof that it is final.
    pub proof: BlockProof,
    /// Its receipts, as [`Chain::raw_receipts`] returns them; `None` when no peer has them.
    pub receipts: Option<Bytes>,
    /// Its encoded [`failures`], if it has some and a peer knows them.
    pub failures: Option<Vec<u8>>,
}

impl Replacement {
    /// Reads and checks the receipts, and adds the failures if they fit.
    pub(super) fn receipts_of(&self, block: &Block) -> Result<Option<Vec<Receipt>>, RepairFault> {
        let mut receipts = receipts_of(block, self.receipts.as_ref())?;
        if let (Some(receipts), Some(encoded)) = (&mut receipts, &self.failures) {
            failures::attach(receipts, encoded);
        }
        Ok(receipts)
    }
}

impl Scrub {
    /// Begins a pass.
    pub fn new(chain: Chain) -> Self {
        let spec = chain.spec();
        Self {
            next: spec.origin().first_block(),
            validators: set_of(spec, &spec.genesis.epoch()),
            no_requests: requests_hash(&[]),
            chain,
        }
    }

    /// Returns the chain that is read.
    pub fn chain(&self) -> &Chain {
        &self.chain
    }

    /// Returns the validators of the block that was found damaged.
    pub fn validators(&self) -> &ValidatorSet {
        &self.validators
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
        self.enter_records()?;
        let read = self.chain.inner.blocks.read(height);
        // A block that a reader could not use is decoded as a whole, as for that reader.
        let is_noted = self.chain.inner.damaged.borrow().contains(&height);
        let followed = match read.map_err(StorageError::from) {
            Ok(Some(record)) => {
                let decoded = match is_noted {
                    true => decode(self.chain.spec(), &record).map(drop),
                    false => Ok(()),
                };
                let followed = decoded.and_then(|()| self.follow(&record));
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

    /// Passes over a damaged block that nobody has, unless it begins an epoch: later proofs could not be verified then. Returns
    /// whether it did.
    ///
    /// # Errors
    /// When the store fails.
    pub fn skip(&mut self) -> Result<bool, StorageError> {
        let is_plain = !self
            .chain
            .epoch_blocks_below(self.next.next())?
            .contains(&self.next);
        if is_plain {
            self.next = self.next.next();
        }
        Ok(is_plain)
    }

    /// Adds the receipts to a copy of the damaged block, by executing it without a time limit: the caller has verified that it is
    /// final. Returns `None` if that fails, as it does when the state below the block is no longer kept.
    pub fn with_receipts(&self, block: Bytes, proof: BlockProof) -> Option<Replacement> {
        let spec = self.chain.spec();
        let state = self.chain.state(Height(self.next.0 - 1)).ok()?;
        let decoded = Block::decode(&block, spec.chain.id, &|_| None).ok()?;
        let receipts = reexecute_block(spec, &decoded, &*state).ok()?.receipts;
        Some(Replacement {
            block,
            proof,
            receipts: Some(encode_receipts(&receipts).into()),
            failures: failures::encode(&receipts),
        })
    }

    /// Replaces the damaged record of the next block.
    ///
    /// # Errors
    /// [`StorageError::Repair`] when this is not that block of this chain, or not proven; nothing is changed then.
    pub fn repair(&mut self, replacement: &Replacement) -> Result<(), StorageError> {
        let (height, inner) = (self.next, &self.chain.inner);
        inner.check()?;
        let proven = self.check_proof(&replacement.proof);
        proven.map_err(|why| StorageError::Repair { height, why })?;
        inner.keep_failure(inner.repair(height, replacement))
    }

    /// Takes the records that stand between the last block and the next one.
    fn enter_records(&mut self) -> Result<(), StorageError> {
        let chain = &self.chain;
        let below = Height(self.next.0 - 1);
        for signed in lock(&chain.inner.records).at(below, usize::MAX)? {
            if signed.record.number > self.validators.epoch() {
                self.validators = set_of(chain.spec(), &signed.record);
            }
        }
        Ok(())
    }

    /// Takes the validators that a block puts into force, and restores a record that the store of records has lost.
    fn follow(&mut self, record: &BlockRecord) -> Result<(), StorageError> {
        let failed = |why: RecordFault| damaged(record, why);
        let header = read_header(record.block()).map_err(|why| failed(why.into()))?;
        let proof = record.proof().map_err(failed)?;
        let inner = &self.chain.inner;
        if let Some(signed) = proof.record() {
            lock(&inner.records).put_if_absent(signed)?;
        }
        if header.requests_hash == Some(self.no_requests) {
            return Ok(());
        }
        let spec = self.chain.spec();
        let block = Block::decode(record.block(), spec.chain.id, &|_| None);
        let block = block.map_err(|why| failed(why.into()))?;
        if let Some(set) = planned(spec, &block) {
            self.validators = set;
        } else if let Some(signed) = block.record() {
            lock(&inner.records).put_if_absent(&signed)?;
            self.validators = set_of(spec, &signed.record);
        }
        Ok(())
    }

    fn check_proof(&self, proof: &BlockProof) -> Result<(), RepairFault> {
        let spec = self.chain.spec();
        match proof {
            BlockProof::Certificate(certificate) => {
                Ok(certificate.verify(&spec.chain, &self.validators)?)
            }
            // The record took force above the block, whose hash is known.
            BlockProof::Record(signed) => {
                is_signed(spec, &self.validators, self.chain.sets().values(), signed)
                    .then_some(())
                    .ok_or(RepairFault::OtherProof)
            }
        }
    }
}
