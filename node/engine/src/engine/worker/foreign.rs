//! Input that this node's votes have not decided: blocks from sync, records that take effect between
//! blocks, and drafts of such records.

use std::{path::PathBuf, time::Instant};

use axolotl_chain::{Activated, GenesisState, Head, RecordError, StateCopy};
use axolotl_common::{
    BlockProof, CommitCertificate, EpochRecord, Height, SignedRecord,
    membership::RecordKind,
    recovery::{Ballot, Misplaced, RestartFault, Void},
};
use axolotl_ledger::Tx;
use axolotl_network::SyncBlock;
use tokio::sync::oneshot;

use super::{ChainConflict, EngineError, Refusal, Worker, base_fee_above, sender_state};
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
        let adopted = self.chain.adopt(copy)?;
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
        let height = sync_block.height();
        if height < self.next_height() {
            return Ok(Ok(()));
        }
        if height > self.next_height() {
            return Ok(Err(ApplyFault::Gap(height)));
        }
        for record in &sync_block.records {
            if self.has_decided && self.is_restart_alone(record) {
                let why = Void::from(RestartFault::ChainGoesOn).into();
                return Ok(Err(ApplyFault::Record { height, why }));
            }
            if let Err(why) = self.activate(record, None, mined)? {
                return Ok(Err(ApplyFault::Record { height, why }));
            }
        }
        match &sync_block.proof {
            BlockProof::Certificate(certificate) => {
                self.apply_decided(certificate, &sync_block.block, mined)
            }
            BlockProof::Record(record) => {
                let outcome = self.activate(record, Some(&sync_block.block), mined)?;
                Ok(match outcome {
                    Ok(_) if self.chain.tip().height() == height => Ok(()),
                    Ok(_) => Err(ApplyFault::NotAdopted(height)),
                    Err(why) => Err(ApplyFault::Adopted { height, why }),
                })
            }
        }
    }

    /// Returns whether the authority alone answers for a restart. Its key may be stolen, so that no node leaves a living
    /// chain for such a record.
    fn is_restart_alone(&self, record: &SignedRecord) -> bool {
        let authorities = &self.chain.spec().authorities;
        record.record.kind == RecordKind::Restart && authorities.offline.is_none()
    }

    /// Verifies, executes and appends a block that was decided by votes.
    fn apply_decided(
        &mut self,
        certificate: &CommitCertificate,
        bytes: &[u8],
        mined: &mut Vec<Tx>,
    ) -> Result<Result<(), ApplyFault>, EngineError> {
        let (tip, height) = (self.chain.tip(), certificate.height);
        if let Err(why) = certificate.verify(&self.chain.spec().chain, &tip.validators) {
            return Ok(Err(ApplyFault::Certificate { height, why }));
        }
        let executed = match self.finalised(&certificate.block.0.into(), bytes) {
            Ok((executed, _)) if executed.hash.0 == certificate.block.0 => executed,
            Ok(_) => return Ok(Err(ApplyFault::OtherBlock(height))),
            Err(Refusal::State(error)) => return Err(error.into()),
            Err(Refusal::UnknownFork(why)) => return Err(why.into()),
            Err(Refusal::NotYet) => return Err(EngineError::Interrupted),
            // The bytes may be garbage under a good certificate; if they are not, this node
            // disagrees with a quorum, which other peers' copies will show again.
            Err(Refusal::Invalid(why)) => {
                let why = Box::new(why);
                return Ok(Err(ApplyFault::Invalid { height, why }));
            }
            Err(Refusal::Undecodable(why)) => {
                let why = Box::new(why);
                return Ok(Err(ApplyFault::Undecodable { height, why }));
            }
        };
        mined.extend(executed.block.transactions.iter().cloned());
        self.chain.append(executed, certificate.clone())?;
        Ok(Ok(()))
    }

    /// Activates a record. A conflict and a failing store are fatal; the inner error covers all other
    /// faults.
    fn activate(
        &mut self,
        record: &SignedRecord,
        block: Option<&[u8]>,
        mined: &mut Vec<Tx>,
    ) -> Result<Result<Activated, Misplaced>, EngineError> {
        match self.chain.activate(record, block) {
            Ok(activated) => {
                if let Activated::Now {
                    adopted: Some(adopted),
                } = &activated
                {
                    mined.extend(adopted.block.transactions.iter().cloned());
                }
                Ok(Ok(activated))
            }
            Err(RecordError::Misplaced(Misplaced::Conflict(why))) => {
                Err(EngineError::Conflict(ChainConflict::Blocks(why)))
            }
            Err(RecordError::Misplaced(why)) => Ok(Err(why)),
            Err(RecordError::Storage(error)) => Err(error.into()),
        }
    }

    pub(super) fn on_record(
        &mut self,
        record: &SignedRecord,
        block: Option<&[u8]>,
        reply: oneshot::Sender<Result<Activated, Misplaced>>,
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
        reply: oneshot::Sender<Result<(), Misplaced>>,
    ) -> Result<(), EngineError> {
        let outcome = match self.chain.stage(ballot, draft, block) {
            Err(RecordError::Storage(error)) => return Err(error.into()),
            Err(RecordError::Misplaced(why)) => Err(why),
            Ok(()) => Ok(()),
        };
        if let Err(Misplaced::Block(why)) = &outcome {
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
