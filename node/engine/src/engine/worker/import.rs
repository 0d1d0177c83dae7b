//! The worker's jobs for data that does not come from this node's consensus: blocks and state from
//! sync, epoch records that take effect between blocks, and drafts of such records.

use std::{path::PathBuf, sync::Arc, time::Instant};

use alloy_primitives::B256;
use axolotl_chain::{
    GenesisState, Head, ImportRejection, RawBlock, RecordActivation, RecordActivationError,
    StateSyncDownload,
};
use axolotl_common::{
    EpochRecord, Height, SignedRecord,
    membership::RecordKind,
    recovery::{Ballot, ChainRestartFault, InvalidRecord, RecordRejection},
};
use axolotl_ledger::{NoTimeLimit, Tx};
use axolotl_network::SyncBlock;
use tokio::sync::oneshot;

use super::{BlockWorker, ChainConflict, EngineError, base_fee_above, sender_state};
use crate::sync::{ApplyError, ApplyFault};

impl BlockWorker {
    /// Applies blocks from sync, up to the first one that is rejected. The blocks before that one
    /// are kept and published.
    pub(super) fn apply_blocks(
        &mut self,
        blocks: &[SyncBlock],
        reply: oneshot::Sender<Result<Height, ApplyError>>,
    ) -> Result<(), EngineError> {
        let previous_head = self.chain.head();
        let mut mined = Vec::new();

        let mut first_fault = None;
        for sync_block in blocks {
            if let Err(fault) = self.apply_one(sync_block, &mut mined)? {
                first_fault = Some(fault);
                break;
            }
        }
        self.publish_if_changed(&previous_head, &mined)?;

        let tip = self.chain.head().height();
        let answer = match first_fault {
            None => Ok(tip),
            Some(fault) => Err(ApplyError { tip, why: fault }),
        };
        if reply.send(answer).is_err() {
            tracing::debug!("sync has stopped");
        }
        Ok(())
    }

    /// Replaces the chain's state with one that state sync has copied, if the chain accepts it.
    pub(super) fn adopt_state(
        &mut self,
        copy: StateSyncDownload,
        reply: oneshot::Sender<Option<Height>>,
    ) -> Result<(), EngineError> {
        let is_adopted = self.chain.state_sync().adopt(copy)?;
        let new_height = if is_adopted {
            self.publish_after_jump()?;
            Some(self.chain.head().height())
        } else {
            None
        };

        if reply.send(new_height).is_err() {
            tracing::debug!("sync has stopped");
        }
        Ok(())
    }

    /// Builds the state from the genesis file and the block log, because no peer has provided one.
    pub(super) fn build_state(
        &mut self,
        genesis_path: PathBuf,
        reply: oneshot::Sender<()>,
    ) -> Result<(), EngineError> {
        self.chain.build_state(GenesisState::File(genesis_path))?;
        self.publish_after_jump()?;

        if reply.send(()).is_err() {
            tracing::debug!("nobody waits for the state any more");
        }
        Ok(())
    }

    /// Publishes a head that has jumped over blocks which the worker did not append. Any account
    /// may have changed in those blocks, so the txpool first checks all its senders again.
    pub(super) fn publish_after_jump(&mut self) -> Result<(), EngineError> {
        self.execution_cache.clear();

        let state = self
            .chain
            .state(self.chain.head().height())
            .map_err(EngineError::NoState)?;
        let params = self.chain.next_params();
        let read_sender = |address| sender_state(&params, &*state, address);
        self.txpool
            .refresh_all_senders(&read_sender, base_fee_above(&self.chain));

        self.publish(&[], false)
    }

    /// Publishes the tip, if its block or its epoch differs from that of `previous_head`.
    fn publish_if_changed(
        &mut self,
        previous_head: &Head,
        mined: &[Tx],
    ) -> Result<(), EngineError> {
        let tip = self.chain.tip();
        let is_unchanged = tip.hash == previous_head.hash
            && tip.next_block_validators.epoch() == previous_head.next_block_validators.epoch();
        if is_unchanged {
            return Ok(());
        }

        self.execution_cache.clear();
        let started_at = Instant::now();
        self.publish(mined, false)?;

        let hashes = mined.iter().map(|tx| tx.hash().0);
        self.metrics.spans().committed(hashes, None, started_at);
        Ok(())
    }

    /// Activates the epoch records that precede a block, and then verifies, executes and appends
    /// the block. Adds its transactions to `mined`.
    ///
    /// The outer error is fatal. The inner error is the fault of the peer that sent the block.
    fn apply_one(
        &mut self,
        sync_block: &SyncBlock,
        mined: &mut Vec<Tx>,
    ) -> Result<Result<(), ApplyFault>, EngineError> {
        let height = sync_block.height();
        let chain = self.chain.clone();

        // A restart record replaces the validators. If it needs only the signature of the authority
        // (the key that signs validator sets), a thief of that key could take over the chain. So
        // refuse such a record once this process has seen the validators decide a block.
        let abandons_live_chain = |record| {
            self.has_committed_block_by_votes && self.is_restart_by_authority_alone(record)
        };
        if height == self.next_height() && sync_block.records.iter().any(abandons_live_chain) {
            let why = InvalidRecord::from(ChainRestartFault::ChainHasContinued).into();
            return Ok(Err(ImportRejection::Record { height, cause: why }.into()));
        }

        let raw = RawBlock {
            epoch_records: sync_block.records.iter().cloned().map(Arc::new).collect(),
            encoded_block: sync_block.encoded_block.clone(),
            proof: sync_block.finality_proof.clone(),
        };
        // Reuse the cached result if this node has already executed the block as a proposal.
        let execute = |hash: &B256| match self.take_cached(hash) {
            Some(cached) => Ok(Ok(cached.executed)),
            None => self.decode_and_execute(&raw.encoded_block, &NoTimeLimit),
        };

        match chain.importer().apply(&raw, execute)? {
            Ok(transactions) => {
                mined.extend(transactions);
                Ok(Ok(()))
            }
            Err(ImportRejection::Record {
                cause: RecordRejection::Conflict(conflict),
                ..
            }) => Err(EngineError::Conflict(
                ChainConflict::BlocksContradictRecord(conflict),
            )),
            Err(rejection) => Ok(Err(rejection.into())),
        }
    }

    /// Returns whether a record restarts the chain, and neither owners nor offline keys have to
    /// approve it.
    fn is_restart_by_authority_alone(&self, signed: &SignedRecord) -> bool {
        let has_approvers = self.chain.spec().authorities.offline_keys.is_some()
            || self.chain.tip().next_block_validators.ownership().is_some();

        signed.record.kind == RecordKind::Restart && !has_approvers
    }

    /// Puts a record into force, and adds the transactions of the block that it adopts to `mined`.
    ///
    /// The outer error is fatal: a conflict, or a failing store. The inner error is any other
    /// reason to reject the record.
    fn activate(
        &mut self,
        record: &SignedRecord,
        adopted_block: Option<&[u8]>,
        mined: &mut Vec<Tx>,
    ) -> Result<Result<RecordActivation, RecordRejection>, EngineError> {
        match self.chain.recovery().activate(record, adopted_block) {
            Ok(activated) => {
                if let RecordActivation::TookEffect {
                    adopted: Some(adopted),
                } = &activated
                {
                    mined.extend(adopted.block.transactions.iter().cloned());
                }
                Ok(Ok(activated))
            }
            Err(RecordActivationError::Rejected(RecordRejection::Conflict(conflict))) => Err(
                EngineError::Conflict(ChainConflict::BlocksContradictRecord(conflict)),
            ),
            Err(RecordActivationError::Rejected(rejection)) => Ok(Err(rejection)),
            Err(RecordActivationError::Storage(error)) => Err(error.into()),
        }
    }

    /// Puts a record into force, publishes the resulting head, and only then replies.
    pub(super) fn activate_and_publish(
        &mut self,
        record: &SignedRecord,
        adopted_block: Option<&[u8]>,
        reply: oneshot::Sender<Result<RecordActivation, RecordRejection>>,
    ) -> Result<(), EngineError> {
        let previous_head = self.chain.head();
        let mut mined = Vec::new();
        let outcome = self.activate(record, adopted_block, &mut mined)?;
        self.publish_if_changed(&previous_head, &mined)?;

        if reply.send(outcome).is_err() {
            tracing::debug!("nobody waits for what became of a record");
        }
        Ok(())
    }

    /// Stores the draft of a recovery record on disk, with the block that it adopts.
    pub(super) fn stage_draft(
        &mut self,
        ballot: Ballot,
        draft: &EpochRecord,
        adopted_block: Option<&[u8]>,
        reply: oneshot::Sender<Result<(), RecordRejection>>,
    ) -> Result<(), EngineError> {
        let outcome = match self.chain.recovery().stage(ballot, draft, adopted_block) {
            Err(RecordActivationError::Storage(error)) => return Err(error.into()),
            Err(RecordActivationError::Rejected(rejection)) => Err(rejection),
            Ok(()) => Ok(()),
        };
        if let Err(RecordRejection::AdoptedBlock(why)) = &outcome {
            tracing::error!(epoch = %draft.number, %why, "the block to be adopted is invalid");
        }

        if reply.send(outcome).is_err() {
            tracing::debug!("nobody waits for what was staged");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
