//! Stages the drafts of recovery and forced records, and activates the signed records.
//!
//! Such a record takes effect between two blocks, above its *base*. The base is either the head, or
//! a block directly above the head that the record *adopts*: the record then makes that block final
//! instead of a commit certificate. The [validation](axolotl_common::recovery::validation) decides
//! whether a record is valid on this chain.
//!
//! # Crash safety
//!
//! Activating a record takes these steps, in order:
//!
//! | step | after a crash that follows it |
//! |---|---|
//! | the adopted block, if any, is logged with the record as its proof, and synced | the next start restores the record from the block log |
//! | the record is written to the record store | the next start activates the record |
//! | the new head and validators become visible | the next start also removes the staged draft |
//! | the staged draft is removed | nothing remains to be done |

use std::sync::Arc;

use alloy_primitives::Bytes;
use axolotl_common::{
    EpochRecord, FinalityProof, Hash, Height, SignedRecord,
    recovery::{
        AdoptedBlockExecution, AdoptedBlockFault, Ballot, ChainView, DraftSignatureChecks,
        ExecutedAdoptedBlock, RecordValidationError, validate_draft, validate_record,
    },
};
use axolotl_ledger::{Block, ExecutedBlock, ExecutionError, NoTimeLimit, read_header};

use super::{
    FatalFault, SharedChainState, StorageError, StoredBlock,
    epochs::{self, Tip},
    follow::undecodable,
};

/// Why a record was not activated, or a draft not staged. The chain is unchanged.
pub type RecordActivationError = RecordValidationError<StorageError>;

/// The draft of a record that is not signed yet, as this node has staged it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredRecoveryDraft {
    /// The ballot of the recovery attempt that had the draft staged.
    pub ballot: Ballot,
    /// The record, without its signature and acknowledgements.
    pub draft: EpochRecord,
    /// The encoded block that the draft adopts, unless this node's chain already holds it.
    pub adopted_block: Option<Bytes>,
}

/// The result of activating a record.
#[derive(Clone, Debug)]
pub enum RecordActivation {
    /// The record has just taken effect, and the head has its validators. The height is unchanged
    /// unless the record adopted a block.
    TookEffect {
        /// The adopted block, now final and visible.
        adopted: Option<Arc<StoredBlock>>,
    },
    /// The record was in force already, and may have been succeeded. Nothing changed.
    AlreadyInForce,
}

impl From<StorageError> for RecordActivationError {
    fn from(error: StorageError) -> Self {
        Self::Storage(error)
    }
}

/// Stages and activates recovery and forced records. Returned by
/// [`Chain::recovery`](crate::Chain::recovery).
#[derive(Clone, Copy, Debug)]
pub struct RecoveryRecords<'a> {
    pub(super) shared: &'a SharedChainState,
}

impl RecoveryRecords<'_> {
    /// Puts a recovery or forced record into force. `block` is the encoded block that the record
    /// adopts, if the caller has it; otherwise the staged block is used.
    ///
    /// All appended blocks are published first. The record and the adopted block are durable before
    /// the head shows them, and the staged draft is removed last.
    ///
    /// Must be called on the thread that appends.
    ///
    /// # Errors
    /// See [`RecordActivationError`].
    pub fn activate(
        &self,
        record: &SignedRecord,
        block: Option<&[u8]>,
    ) -> Result<RecordActivation, RecordActivationError> {
        self.shared.ensure_not_failed()?;
        let result = self.try_activate(record, block);
        if let Err(RecordActivationError::Storage(error)) = &result {
            self.shared.remember_fatal_error(error);
        }
        result
    }

    /// Stores a draft and the block that it adopts durably, replacing a draft of a lower or equal
    /// ballot. The block is not logged, applied or visible. It is needed only if the draft's base
    /// is above the head.
    ///
    /// The caller must check that this node has not promised a higher ballot. Must be called on the
    /// thread that appends.
    ///
    /// # Errors
    /// See [`RecordActivationError`].
    pub fn stage(
        &self,
        ballot: Ballot,
        draft: &EpochRecord,
        block: Option<&[u8]>,
    ) -> Result<(), RecordActivationError> {
        self.shared.ensure_not_failed()?;
        let result = self.try_stage(ballot, draft, block);
        if let Err(RecordActivationError::Storage(error)) = &result {
            self.shared.remember_fatal_error(error);
        }
        result
    }

    /// Returns the staged draft. It survives restarts until a record takes effect.
    pub fn staged(&self) -> Option<Arc<StoredRecoveryDraft>> {
        self.shared.recovery_draft_store.lock().get()
    }

    /// Returns the newest recovery or forced record of this chain.
    pub fn newest_record(&self) -> Option<Arc<SignedRecord>> {
        self.shared.recovery_record_store.lock().newest()
    }

    /// Returns the stored recovery, forced and restart records whose base is at this height or
    /// above. If the block log has lost its tail, some of them may not be in force yet.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn records_since(&self, base: Height) -> Result<Vec<SignedRecord>, StorageError> {
        self.shared
            .recovery_record_store
            .lock()
            .at_or_above_base(base)
    }

    /// Calls `inspect` with the view of the chain at its tip against which records are validated.
    pub fn with_view<T>(&self, inspect: impl FnOnce(&ChainView<'_>) -> T) -> T {
        self.with_view_at(&self.shared.tip(), inspect)
    }

    fn try_activate(
        &self,
        signed: &SignedRecord,
        given_block: Option<&[u8]>,
    ) -> Result<RecordActivation, RecordActivationError> {
        let record = &signed.record;
        self.shared.publish()?;
        let tip_guard = self.shared.tip_lock.write();
        let tip = self.shared.tip();

        // A record may finalise ("adopt") a block. If the caller did not pass that block, use the
        // one saved with the record's draft, provided that draft and record name the same block
        // hash.
        let base_hash = record
            .lost_epoch_handover
            .as_ref()
            .map(|handover| handover.base_block_hash);
        let staged = self.shared.recovery_draft_store.lock().get();
        let staged_block = staged.as_ref().and_then(|staged| {
            let staged_base_hash = staged
                .draft
                .lost_epoch_handover
                .as_ref()
                .map(|handover| handover.base_block_hash);
            let block = staged.adopted_block.as_ref()?;
            (staged_base_hash == base_hash).then_some(&block[..])
        });

        let validated = self.with_view_at(&tip, |view| {
            let executor = AdoptedBlockExecutor {
                shared: self.shared,
            };
            validate_record(view, signed, given_block.or(staged_block), &executor)
        })?;
        let Some(validated) = validated else {
            return Ok(RecordActivation::AlreadyInForce);
        };

        let signed = Arc::new(signed.clone());
        let adopts_block = validated.executed_adopted_block.is_some();
        match validated.executed_adopted_block {
            Some(executed) => {
                // Write the block to disk before the record. The block's finality proof is the
                // record itself, so a crash between the two writes loses nothing. In the opposite
                // order, a crash would leave a record whose block is missing.
                let proof = FinalityProof::Record(Box::new((*signed).clone()));
                self.shared.log_executed_block(&executed, &proof)?;
                self.shared.block_log.sync().map_err(StorageError::from)?;
                self.shared.recovery_record_store.lock().put(&signed)?;
                self.shared.apply(executed, proof)?;
            }
            None => {
                self.shared.recovery_record_store.lock().put(&signed)?;
                self.shared
                    .set_tip(tip.after_record(&self.shared.spec, Arc::clone(&signed)));
            }
        }
        drop(tip_guard);

        tracing::warn!(
            epoch = %record.number, kind = ?record.kind, base = %record.starts_after_height,
            block = ?base_hash, adopted = adopts_block,
            "a record that was not decided by consensus is now in force"
        );
        self.shared.publish()?;
        self.shared.recovery_draft_store.lock().clear()?;

        // If the record finalised a block, `apply` above has put that block into the cache.
        let adopted = if adopts_block {
            self.shared
                .block_cache
                .lock()
                .get(record.starts_after_height.0)
        } else {
            None
        };
        Ok(RecordActivation::TookEffect { adopted })
    }

    fn try_stage(
        &self,
        ballot: Ballot,
        draft: &EpochRecord,
        given_block: Option<&[u8]>,
    ) -> Result<(), RecordActivationError> {
        self.shared.publish()?;
        let staged_ballot = self
            .shared
            .recovery_draft_store
            .lock()
            .get()
            .map(|staged| staged.ballot);

        let _tip_guard = self.shared.tip_lock.read();
        let validated = self.with_view_at(&self.shared.tip(), |view| {
            let executor = AdoptedBlockExecutor {
                shared: self.shared,
            };
            validate_draft(view, (ballot, staged_ballot), draft, given_block, &executor)
        })?;

        // The block was executed only to validate it. Activating the record executes it again.
        let block = validated
            .executed_adopted_block
            .map(|executed| executed.encoded_block);
        Ok(self
            .shared
            .recovery_draft_store
            .lock()
            .put(StoredRecoveryDraft {
                ballot,
                draft: draft.clone(),
                adopted_block: block,
            })?)
    }

    /// Calls `inspect` with the view of the chain at `tip` against which records are validated.
    fn with_view_at<T>(&self, tip: &Tip, inspect: impl FnOnce(&ChainView<'_>) -> T) -> T {
        let block_hash_at = |height| {
            let block = self.shared.raw_block(height).ok().flatten();
            block.and_then(|raw| raw.proof.block())
        };
        inspect(&tip.view(&self.shared.spec, &block_hash_at))
    }
}

/// Executes the block that a record adopts, on the tip.
struct AdoptedBlockExecutor<'a> {
    shared: &'a SharedChainState,
}

impl DraftSignatureChecks for AdoptedBlockExecutor<'_> {}

impl AdoptedBlockExecution for AdoptedBlockExecutor<'_> {
    type Executed = ExecutedBlock;
    type Error = StorageError;

    fn hash(&self, block: &[u8]) -> Result<Hash, AdoptedBlockFault> {
        // The block size limit can change with the height. Check only the upper bound for all
        // heights here; executing the block checks the limit in force.
        let ceiling = self.shared.spec.block_bytes_ceiling();
        if block.len() > axolotl_ledger::params::max_encoded_bytes(ceiling) {
            return Err(AdoptedBlockFault::Size(block.len()));
        }

        let header = read_header(block).map_err(undecodable)?;
        Ok(Hash(header.hash_slow().0))
    }

    fn execute(
        &self,
        block: &[u8],
    ) -> Result<ExecutedAdoptedBlock<ExecutedBlock>, RecordActivationError> {
        let spec = &self.shared.spec;
        let block = Block::decode(block, spec.chain.id, &|_| None).map_err(undecodable)?;

        let result = self.shared.execute(block, &NoTimeLimit);
        let executed = result.map_err(|error| match error {
            ExecutionError::Invalid(why) => AdoptedBlockFault::Invalid {
                detail: why.to_string(),
            }
            .into(),
            ExecutionError::State(error) => RecordActivationError::Storage(error.into()),
            ExecutionError::UnknownFork(why) => {
                RecordActivationError::Storage(StorageError::fatal(why))
            }
            ExecutionError::Interrupted => {
                RecordActivationError::Storage(StorageError::fatal(FatalFault::Interrupted))
            }
        })?;

        let planned_set = epochs::planned_validator_set(spec, &executed.block);
        Ok(ExecutedAdoptedBlock {
            execution_result: executed,
            validators_of_record_in_block: planned_set,
        })
    }
}

#[cfg(test)]
mod tests;
