//! Input that this node's votes have not decided: blocks from sync, records that take effect between
//! blocks, and drafts of such records.

use std::{path::PathBuf, sync::Arc, time::Instant};

use alloy_primitives::B256;
use axolotl_chain::{Activated, GenesisState, Head, RawBlock, RecordError, Rejection, StateCopy};
use axolotl_common::{
    EpochRecord, Height, SignedRecord,
    membership::RecordKind,
    recovery::{Ballot, InvalidRecord, RecordRejection, RestartFault},
};
use axolotl_ledger::{Tx, Unlimited};
use axolotl_network::SyncBlock;
use tokio::sync::oneshot;

use super::{ChainConflict, EngineError, Worker, base_fee_above, sender_state};
use crate::sync::{ApplyError, ApplyFault};

impl Worker {
    pub(super) fn apply(
        &mut self,
        blocks: &[SyncBlock],
        reply: oneshot::Sender<Result<Height, ApplyError>>,
    ) -> Result<(), EngineError> {
        let before = self.chain.head();
        let mut mined = Vec::new();
        let mut outcome = Ok(());
        for sync_block in blocks {
            match self.apply_one(sync_block, &mut mined)? {
                Ok(()) => {}
                Err(reason) => {
                    outcome = Err(reason);
                    break;
                }
            }
        }
        self.publish_after(&before, &mined)?;
        let tip = self.chain.head().height();
        let answer = match outcome {
            Ok(()) => Ok(tip),
            Err(why) => Err(ApplyError { tip, why }),
        };
        if reply.send(answer).is_err() {
            tracing::debug!("sync has stopped");
        }
        Ok(())
    }

    pub(super) fn adopt(
        &mut self,
        copy: StateCopy,
        reply: oneshot::Sender<Option<Height>>,
    ) -> Result<(), EngineError> {
        let adopted = self.chain.state_sync().adopt(copy)?;
        if adopted {
            self.jump()?;
        }
        if reply
            .send(adopted.then(|| self.chain.head().height()))
            .is_err()
        {
            tracing::debug!("sync has stopped");
        }
        Ok(())
    }

    /// Builds the state that no peer gave.
    pub(super) fn build_state(
        &mut self,
        genesis: PathBuf,
        reply: oneshot::Sender<()>,
    ) -> Result<(), EngineError> {
        self.chain.build_state(GenesisState::File(genesis))?;
        self.jump()?;
        if reply.send(()).is_err() {
            tracing::debug!("nobody waits for the state any more");
        }
        Ok(())
    }

    /// Has the pool check every sender, and publishes: nobody knows which accounts changed in the blocks that this thread did
    /// not append.
    pub(super) fn jump(&mut self) -> Result<(), EngineError> {
        self.executed.clear();
        let state = self.chain.state(self.chain.head().height());
        let state = state.map_err(EngineError::NoState)?;
        let params = self.chain.next_params();
        let account = |address| sender_state(&params, &*state, address);
        self.txpool.on_jump(&account, base_fee_above(&self.chain));
        self.publish(&[], false)
    }

    /// Publishes if the tip or the epoch has changed.
    fn publish_after(&mut self, before: &Head, mined: &[Tx]) -> Result<(), EngineError> {
        let tip = self.chain.tip();
        let place = |head: &Head| (head.hash, head.validators.epoch());
        if place(&tip) != place(before) {
            self.executed.clear();
            let began = Instant::now();
            self.publish(mined, false)?;
            let hashes = mined.iter().map(|tx| tx.hash().0);
            self.metrics.spans().committed(hashes, None, began);
        }
        Ok(())
    }

    /// Verifies, executes and appends one block, after the records ahead of it. The inner error is
    /// the peer's fault.
    fn apply_one(
        &mut self,
        sync_block: &SyncBlock,
        mined: &mut Vec<Tx>,
    ) -> Result<Result<(), ApplyFault>, EngineError> {
        let (height, chain) = (sync_block.height(), self.chain.clone());
        let leaves_living_chain = |record| self.has_decided && self.is_restart_alone(record);
        if height == self.next_height() && sync_block.records.iter().any(leaves_living_chain) {
            let why = InvalidRecord::from(RestartFault::ChainHasContinued).into();
            return Ok(Err(Rejection::Record { height, why }.into()));
        }
        let raw = RawBlock {
            records: sync_block.records.iter().cloned().map(Arc::new).collect(),
            block: sync_block.block.clone(),
            proof: sync_block.proof.clone(),
        };
        let execute = |hash: &B256| match self.kept(hash) {
            Some(kept) => Ok(Ok(kept.executed)),
            None => self.execution(&raw.block, &Unlimited),
        };
        match chain.importer().apply(&raw, execute)? {
            Err(Rejection::Record {
                why: RecordRejection::Conflict(why),
                ..
            }) => Err(EngineError::Conflict(ChainConflict::Blocks(why))),
            applied => Ok(applied
                .map(|transactions| mined.extend(transactions))
                .map_err(Into::into)),
        }
    }

    /// Returns whether the authority alone answers for a restart. Its key may be stolen, so that no node leaves a living
    /// chain for such a record.
    fn is_restart_alone(&self, record: &SignedRecord) -> bool {
        let authorities = &self.chain.spec().authorities;
        record.record.kind == RecordKind::Restart && authorities.offline_keys.is_none()
    }

    /// Activates a record. A conflict and a failing store are fatal; the inner error covers all other
    /// faults.
    fn activate(
        &mut self,
        record: &SignedRecord,
        block: Option<&[u8]>,
        mined: &mut Vec<Tx>,
    ) -> Result<Result<Activated, RecordRejection>, EngineError> {
        match self.chain.recovery().activate(record, block) {
            Ok(activated) => {
                if let Activated::Now {
                    adopted: Some(adopted),
                } = &activated
                {
                    mined.extend(adopted.block.transactions.iter().cloned());
                }
                Ok(Ok(activated))
            }
            Err(RecordError::Rejected(RecordRejection::Conflict(why))) => {
                Err(EngineError::Conflict(ChainConflict::Blocks(why)))
            }
            Err(RecordError::Rejected(why)) => Ok(Err(why)),
            Err(RecordError::Storage(error)) => Err(error.into()),
        }
    }

    pub(super) fn on_record(
        &mut self,
        record: &SignedRecord,
        block: Option<&[u8]>,
        reply: oneshot::Sender<Result<Activated, RecordRejection>>,
    ) -> Result<(), EngineError> {
        let (before, mut mined) = (self.chain.head(), Vec::new());
        let outcome = self.activate(record, block, &mut mined)?;
        self.publish_after(&before, &mined)?;
        if reply.send(outcome).is_err() {
            tracing::debug!("nobody waits for what became of a record");
        }
        Ok(())
    }

    pub(super) fn stage(
        &mut self,
        ballot: Ballot,
        draft: &EpochRecord,
        block: Option<&[u8]>,
        reply: oneshot::Sender<Result<(), RecordRejection>>,
    ) -> Result<(), EngineError> {
        let outcome = match self.chain.recovery().stage(ballot, draft, block) {
            Err(RecordError::Storage(error)) => return Err(error.into()),
            Err(RecordError::Rejected(why)) => Err(why),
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
