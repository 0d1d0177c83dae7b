//! Recovery and forced epochs on the chain: staging what a draft hands over, and putting records into
//! force.
//!
//! A record takes force between two blocks: above its base, which is the head already or a block that
//! it adopts. [`place`](axolotl_common::recovery::validation) determines its position and checks that it
//! is valid there.
//!
//! # What is durable when
//!
//! | step | what a crash after it leaves |
//! |---|---|
//! | the adopted block is in the block log, with the record as its proof, synced | all that is needed |
//! | the record is in the store of records | the same; without an adopted block this comes first |
//! | head and validators are visible | |
//! | what was staged is removed | at the next start, if not now |
//!
//! When the chain is opened, the store of records and the tip are completed from the block log.

use std::sync::Arc;

use alloy_primitives::Bytes;
use axolotl_common::{
    BlockProof, EpochRecord, Hash, Height, SignedRecord,
    recovery::{
        Ballot, BlockFault, ChainView, CheckDraft, ExecuteAdopted, ExecutedAdoptedBlock,
        RecordValidationError, validate_draft, validate_record,
    },
};
use axolotl_ledger::{Block, ExecutedBlock, ExecutionError, Unlimited, read_header};

use super::{
    FatalFault, Inner, StorageError, StoredBlock,
    epochs::{self, Tip},
    follow::undecodable,
};

/// Why a record was not activated, or a draft not staged. The chain is unchanged.
pub type RecordError = RecordValidationError<StorageError>;

/// What a node has staged for a record that is not signed yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Staged {
    /// The ballot of the order that it obeyed.
    pub ballot: Ballot,
    /// The record, but for signature and acknowledgements.
    pub draft: EpochRecord,
    /// The block that it adopts, if this node's chain does not hold it anyway.
    pub block: Option<Bytes>,
}

/// The result of activating a record.
#[derive(Clone, Debug)]
pub enum Activated {
    /// The record has just taken effect. `Head.validators` are its validators; the height is unchanged
    /// unless the record adopted a block.
    Now {
        /// The adopted block, now final and visible.
        adopted: Option<Arc<StoredBlock>>,
    },
    /// The record was in force already, and may have been succeeded. Nothing changed.
    Before,
}

impl From<StorageError> for RecordError {
    fn from(error: StorageError) -> Self {
        Self::Storage(error)
    }
}

/// Stages and activates recovery and forced records. Returned by [`Chain::recovery`](crate::Chain::recovery).
#[derive(Clone, Copy, Debug)]
pub struct RecoveryRecords<'a> {
    pub(super) inner: &'a Inner,
}

impl RecoveryRecords<'_> {
    /// Puts a recovery or forced record into force. `block` is the encoded block that it adopts, if the
    /// caller has it; else the staged one is used. Everything appended is published first; the record
    /// (and the adopted block) is durable before the head shows it, and what was staged is cleared after.
    ///
    /// Called on the thread that appends.
    ///
    /// # Errors
    /// See [`RecordError`].
    pub fn activate(
        &self,
        record: &SignedRecord,
        block: Option<&[u8]>,
    ) -> Result<Activated, RecordError> {
        self.inner.check()?;
        let result = self.try_activate(record, block);
        if let Err(RecordError::Storage(error)) = &result {
            self.inner.note_failure(error);
        }
        result
    }

    /// Keeps a draft and the block that it adopts, durably when this returns; neither in the block log,
    /// nor in the state, nor visible. Takes the place of one of a lower or equal ballot. `block` is
    /// needed only when the base is above the head. That the ballot is not below one promised is for the
    /// caller to check.
    ///
    /// Called on the thread that appends.
    ///
    /// # Errors
    /// See [`RecordError`].
    pub fn stage(
        &self,
        ballot: Ballot,
        draft: &EpochRecord,
        block: Option<&[u8]>,
    ) -> Result<(), RecordError> {
        self.inner.check()?;
        let result = self.try_stage(ballot, draft, block);
        if let Err(RecordError::Storage(error)) = &result {
            self.inner.note_failure(error);
        }
        result
    }

    /// Returns the staged draft; it survives a restart, until a record is in force.
    pub fn staged(&self) -> Option<Arc<Staged>> {
        self.inner.staging.lock().get()
    }

    /// The newest recovery or forced record of this chain.
    pub fn newest_record(&self) -> Option<Arc<SignedRecord>> {
        self.inner.records.lock().newest()
    }

    /// Returns the stored recovery, forced and restart records whose base is at this height or above. After a lost tail, some are not
    /// in force yet.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn records_since(&self, base: Height) -> Result<Vec<SignedRecord>, StorageError> {
        self.inner.records.lock().since(base)
    }

    /// Shows the chain up to its tip as the checks of records see it.
    pub fn with_view<T>(&self, look: impl FnOnce(&ChainView<'_>) -> T) -> T {
        self.with_view_at(&self.inner.tip(), look)
    }

    fn try_activate(
        &self,
        signed: &SignedRecord,
        given: Option<&[u8]>,
    ) -> Result<Activated, RecordError> {
        let record = &signed.record;
        self.inner.publish()?;
        let tip_moves = self.inner.tip_lock.write();
        let tip = self.inner.tip();
        let base = record.handover.as_ref().map(|handover| handover.base);
        let staged = self.inner.staging.lock().get();
        let staged = staged.as_ref().and_then(|staged| {
            let same = staged.draft.handover.as_ref().map(|h| h.base) == base;
            let block = staged.block.as_ref().filter(|_| same)?;
            Some(&block[..])
        });
        let placed = self.with_view_at(&tip, |view| {
            let ledger = Ledger { chain: self.inner };
            validate_record(view, signed, given.or(staged), &ledger)
        })?;
        let Some(placed) = placed else {
            return Ok(Activated::Before);
        };
        let signed = Arc::new(signed.clone());
        let adopts = placed.adopted_block.is_some();
        match placed.adopted_block {
            Some(executed) => {
                let proof = BlockProof::Record(Box::new((*signed).clone()));
                self.inner.log(&executed, &proof)?;
                self.inner.blocks.sync().map_err(StorageError::from)?;
                self.inner.records.lock().put(&signed)?;
                self.inner.apply(executed, proof)?;
            }
            None => {
                self.inner.records.lock().put(&signed)?;
                self.inner
                    .set_tip(tip.under(&self.inner.spec, Arc::clone(&signed)));
            }
        }
        drop(tip_moves);
        tracing::warn!(
            epoch = %record.number, kind = ?record.kind, base = %record.base_height,
            block = ?base, adopted = adopts,
            "a record that was not decided by consensus is now in force"
        );
        self.inner.publish()?;
        self.inner.staging.lock().clear()?;
        let adopted = adopts.then(|| self.inner.cache.lock().get(record.base_height.0));
        Ok(Activated::Now {
            adopted: adopted.flatten(),
        })
    }

    fn try_stage(
        &self,
        ballot: Ballot,
        draft: &EpochRecord,
        given: Option<&[u8]>,
    ) -> Result<(), RecordError> {
        self.inner.publish()?;
        let staged = self.inner.staging.lock().get().map(|staged| staged.ballot);
        let _tip_stays = self.inner.tip_lock.read();
        let placed = self.with_view_at(&self.inner.tip(), |view| {
            let ledger = Ledger { chain: self.inner };
            validate_draft(view, (ballot, staged), draft, given, &ledger)
        })?;
        let block = placed.adopted_block.map(|executed| executed.bytes);
        Ok(self.inner.staging.lock().put(Staged {
            ballot,
            draft: draft.clone(),
            block,
        })?)
    }

    /// Shows the chain up to `tip` as the placing of records sees it.
    fn with_view_at<T>(&self, tip: &Tip, look: impl FnOnce(&ChainView<'_>) -> T) -> T {
        let block_at = |height| {
            let block = self.inner.raw_block(height).ok().flatten();
            block.and_then(|raw| raw.proof.block())
        };
        look(&tip.view(&self.inner.spec, &block_at))
    }
}

/// Executes what a record adopts on the tip.
struct Ledger<'a> {
    chain: &'a Inner,
}

impl CheckDraft for Ledger<'_> {}

impl ExecuteAdopted for Ledger<'_> {
    type Executed = ExecutedBlock;
    type Error = StorageError;

    fn hash(&self, block: &[u8]) -> Result<Hash, BlockFault> {
        // The limit of its height is checked when it is executed.
        let ceiling = self.chain.spec.block_bytes_ceiling();
        if block.len() > axolotl_ledger::params::max_encoded_bytes(ceiling) {
            return Err(BlockFault::Size(block.len()));
        }
        let header = read_header(block).map_err(undecodable)?;
        Ok(Hash(header.hash_slow().0))
    }

    fn execute(&self, block: &[u8]) -> Result<ExecutedAdoptedBlock<ExecutedBlock>, RecordError> {
        let spec = &self.chain.spec;
        let block = Block::decode(block, spec.chain.id, &|_| None).map_err(undecodable)?;
        let executed = self.chain.execute(block, &Unlimited);
        let executed = executed.map_err(|error| match error {
            ExecutionError::Invalid(why) => BlockFault::Invalid {
                detail: why.to_string(),
            }
            .into(),
            ExecutionError::State(error) => RecordError::Storage(error.into()),
            ExecutionError::UnknownFork(why) => RecordError::Storage(StorageError::fatal(why)),
            ExecutionError::Interrupted => {
                RecordError::Storage(StorageError::fatal(FatalFault::Interrupted))
            }
        })?;
        let carries = epochs::planned(spec, &executed.block);
        Ok(ExecutedAdoptedBlock {
            executed,
            planned_set: carries,
        })
    }
}

#[cfg(test)]
mod tests;
