//! The state that the chain and its parts share, and the operations on it: applying, logging,
//! publishing and reading blocks.

use std::{
    collections::BTreeSet,
    path::PathBuf,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Instant,
};

use alloy_primitives::{B256, Bytes};
use axolotl_common::{
    Epoch, FinalityProof, Height, ParamsSchedule, limits::MAX_RECORDS_AHEAD_BYTES,
};
use axolotl_ledger::{
    Block, ChainSpec, Cores, ExecutedBlock, ExecutionError, FlatState, Receipt, StateError,
    TimeLimit, execute_block, failures, receipts::are_receipts_of,
};
use axolotl_storage::{
    block_log::{BlockLog, BlockRecord, BlockRecordFault, BlockToAppend, decode_receipts},
    replaced_state::StoreReplacementReason,
    state_store::{StateStore, StateStoreError},
};
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;

use super::{
    ChainMetrics, FatalFault, Head, RawBlock, StateUnavailable, StorageError, StorageOptions,
    StoredBlock,
    cache::BlockCache,
    checkpoint::{CheckpointScheduler, Checkpointer},
    epochs::Tip,
    error::RepairFault,
    follow::begins_epoch,
    layers::{LayeredState, StateAtHeight},
    open::{STATE_FILE, decode_stored_block},
    priority::at_low_priority,
    records::{RecoveryDraftStore, RecoveryRecordStore},
    serve::ServedCheckpoints,
};

/// Limit on the damaged heights that are remembered. The scrub finds the others later.
pub(super) const MAX_DAMAGED_HEIGHTS: usize = 1_024;

/// The state behind every clone of a [`Chain`](crate::Chain). The crate's page lists the locks.
#[derive(Debug)]
pub(super) struct SharedChainState {
    pub(super) spec: Arc<ChainSpec>,
    /// The data directory.
    pub(super) data_dir: PathBuf,
    pub(super) options: StorageOptions,
    pub(super) cores: Cores,
    pub(super) layered_state: Arc<LayeredState>,
    /// Whether the state store is empty, because the node waits for the state of a peer.
    pub(super) is_awaiting_state_sync: AtomicBool,
    /// Whether the state stores that were set aside for a rebuild or a migration are all deleted.
    pub(super) are_replaced_stores_deleted: AtomicBool,
    pub(super) block_log: Arc<BlockLog>,
    /// Read-locked while a block is built or executed on the tip, and write-locked to move the tip.
    pub(super) tip_lock: RwLock<()>,
    /// The last block that is applied.
    pub(super) applied_tip: RwLock<Tip>,
    /// The last block that is durable and visible.
    pub(super) durable_head: watch::Sender<Arc<Head>>,
    pub(super) block_cache: Mutex<BlockCache>,
    /// A block hash, and the parameters in that block's state. Every transaction needs them.
    pub(super) params_at_block_cache: Mutex<Option<(B256, ParamsSchedule)>>,
    /// The checkpoints that other nodes are copying by state sync.
    pub(super) served_checkpoints: Mutex<ServedCheckpoints>,
    /// Held while the lowest height with a block changes: by state sync, backfill or pruning.
    pub(super) oldest_block_lock: Mutex<()>,
    pub(super) checkpointer: Mutex<Checkpointer>,
    pub(super) recovery_record_store: Mutex<RecoveryRecordStore>,
    pub(super) recovery_draft_store: Mutex<RecoveryDraftStore>,
    /// Heights of the blocks that were found damaged and have not been repaired yet.
    pub(super) damaged_heights: watch::Sender<BTreeSet<Height>>,
    /// The first fatal error. Once it is set, nothing more may be written.
    pub(super) fatal_fault: OnceLock<Arc<FatalFault>>,
    pub(super) metrics: ChainMetrics,
    pub(super) genesis_block: Arc<StoredBlock>,
    /// Highest height in the block log when the chain was opened.
    pub(super) block_log_height_at_open: Height,
    /// Position from which the block log was scanned when the chain was opened.
    pub(super) block_log_scan_offset_at_open: u64,
    /// Epoch and height of the highest checkpoint that release 0.5 discarded because the block log
    /// had lost its blocks. Both are zero if there was none.
    pub(super) highest_discarded_checkpoint: (Epoch, Height),
    /// When a damaged or lost block was last found.
    pub(super) damage_last_found_at: Mutex<Option<Instant>>,
}

impl SharedChainState {
    pub(super) fn lacks_state(&self) -> bool {
        self.is_awaiting_state_sync.load(Ordering::Acquire)
    }

    /// Notes that the chain now has its state.
    pub(super) fn mark_state_present(&self) {
        self.is_awaiting_state_sync.store(false, Ordering::Release);
    }

    /// Runs an execution on the tip, and keeps the tip from moving meanwhile. Fails if the chain
    /// has no state yet, because executing on the empty store would give a wrong result.
    pub(super) fn with_locked_tip<T>(
        &self,
        execute: impl FnOnce(&Head, &dyn FlatState) -> Result<T, ExecutionError>,
    ) -> Result<T, ExecutionError> {
        if self.lacks_state() {
            return Err(StateError(StateUnavailable::Missing.to_string()).into());
        }

        let _tip_guard = self.tip_lock.read();
        let tip = self.tip().head;
        execute(&tip, &self.state_at(tip.header.number))
    }

    pub(super) fn checkpoints(&self) -> CheckpointScheduler<'_> {
        CheckpointScheduler { shared: self }
    }

    pub(super) fn tip(&self) -> Tip {
        self.applied_tip.read().clone()
    }

    pub(super) fn state_at(&self, height: u64) -> StateAtHeight {
        StateAtHeight {
            layers: Arc::clone(&self.layered_state),
            height,
        }
    }

    /// Returns the error of an earlier fatal failure, after which the disk must not be written.
    pub(super) fn ensure_not_failed(&self) -> Result<(), StorageError> {
        match self.fatal_fault.get() {
            Some(fault) => Err(StorageError::Fatal(Arc::clone(fault))),
            None => Ok(()),
        }
    }

    /// Passes a result through. If it is a fatal error, all later writes fail with that error.
    pub(super) fn remember_if_fatal<T>(
        &self,
        result: Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        if let Err(error) = &result {
            self.remember_fatal_error(error);
        }
        result
    }

    /// Remembers an error if it is fatal, so that all later writes fail with it.
    pub(super) fn remember_fatal_error(&self, error: &StorageError) {
        if let StorageError::Fatal(fault) = error {
            // Keep only the first fault: later ones may be its consequences.
            let _ = self.fatal_fault.set(Arc::clone(fault));
        }
    }

    /// Executes a block on the tip. The caller must hold `tip_lock`.
    pub(super) fn execute(
        &self,
        block: Block,
        limit: &dyn TimeLimit,
    ) -> Result<ExecutedBlock, ExecutionError> {
        let tip = self.tip().head;
        let state = self.state_at(tip.header.number);
        execute_block(
            &self.spec,
            &tip.header,
            tip.hash,
            &state,
            tip.governance(&self.spec, &self.tip().validator_sets),
            block,
            limit,
            self.cores,
        )
    }

    /// Applies a block that was executed on the tip, and writes it to the log.
    pub(super) fn append(
        &self,
        executed: ExecutedBlock,
        proof: FinalityProof,
    ) -> Result<(), StorageError> {
        let _tip_guard = self.tip_lock.write();
        let tip = self.tip().head;
        let header = &executed.block.header;
        let not_on_tip = || StorageError::NotOnTip {
            height: Height(header.number),
            tip: tip.height(),
        };

        if header.parent_hash != tip.hash || header.number != tip.header.number + 1 {
            return Err(not_on_tip());
        }

        // A recovery starts a new epoch without adding a block, so the parent hash check above
        // cannot detect it. The first block after a recovery must contain the recovery's epoch
        // record. A block without it was executed before the recovery, and belongs to the old
        // epoch.
        if let Some(due_record) = &tip.record_awaiting_next_block {
            let carried_epoch = executed.block.record().map(|signed| signed.record.number);
            if carried_epoch != Some(due_record.record.number) {
                return Err(not_on_tip());
            }
        }

        self.log_executed_block(&executed, &proof)?;
        self.apply(executed, proof)
    }

    /// Writes an executed block to the log.
    pub(super) fn log_executed_block(
        &self,
        executed: &ExecutedBlock,
        proof: &FinalityProof,
    ) -> Result<(), StorageError> {
        let receipts = Some(&executed.receipts[..]);
        self.log_block(&executed.block, &executed.encoded_block, proof, receipts)
    }

    /// Writes a block to the log, with the senders of its transactions.
    pub(super) fn log_block(
        &self,
        block: &Block,
        encoded_block: &[u8],
        proof: &FinalityProof,
        receipts: Option<&[Receipt]>,
    ) -> Result<(), StorageError> {
        let senders: Vec<_> = block.transactions.iter().map(|tx| tx.sender()).collect();
        Ok(self.block_log.append(&BlockToAppend {
            height: Height(block.header.number),
            encoded_block,
            proof,
            receipts,
            senders: &senders,
        })?)
    }

    /// Makes a block that is already in the log the new tip. If its proof is a record that adopts
    /// it, that record takes effect too. The caller must hold `tip_lock` for writing.
    pub(super) fn apply(
        &self,
        executed: ExecutedBlock,
        proof: FinalityProof,
    ) -> Result<(), StorageError> {
        let tip = self.tip();
        let ExecutedBlock {
            block,
            hash,
            receipts,
            state_diff: diff,
            reverse_diff: reverse,
            ..
        } = executed;

        let begins_epoch = begins_epoch(&block.header, &proof);
        self.layered_state
            .apply((hash, &block, &receipts[..], begins_epoch), diff, reverse);

        let new_tip = tip.after_block(&self.spec, &block, hash, &proof);
        self.block_cache.lock().insert(Arc::new(StoredBlock {
            block,
            hash,
            receipts,
            proof: Some(proof),
            are_receipts_lost: false,
        }));
        self.set_tip(new_tip);
        Ok(())
    }

    pub(super) fn set_tip(&self, tip: Tip) {
        *self.applied_tip.write() = tip;
    }

    /// Syncs the block log, makes the tip the head, and starts the work that a new head makes due.
    pub(super) fn publish(&self) -> Result<(), StorageError> {
        // Read the tip before the sync, so that the sync covers every block that becomes visible.
        let tip = self.tip().head;
        self.block_log.sync()?;
        self.durable_head.send_if_modified(|head| {
            let is_newer = tip.height_and_epoch() > head.height_and_epoch();
            if is_newer {
                *head = tip;
            }
            is_newer
        });

        self.discard_replaced_state()?;
        self.checkpoints().start_if_due()
    }

    pub(super) fn close(&self) -> Result<(), StorageError> {
        self.publish()?;
        self.checkpoints().write_now()
    }

    /// Writes to the state store outside of a checkpoint. Readers see the result when this returns.
    pub(super) fn write_store(
        &self,
        write: impl FnOnce(&StateStore) -> Result<(), StateStoreError> + Send,
    ) -> Result<(), StorageError> {
        let store = self.layered_state.store();

        // The store allows one writer at a time, and a background checkpoint pauses as it writes.
        // Tell it to finish without pauses, or it would hold up this write.
        self.checkpointer.lock().stop_pacing();
        at_low_priority(|| write(&store))??;

        // Give readers a new view of the store that includes this write. The lock keeps a
        // concurrent checkpoint from replacing that view with one that was taken before the write.
        let _view_order_guard = self.layered_state.lock_view_order();
        let (_, base) = store.checkpoint_view()?;
        self.layered_state.refresh_base(base);
        Ok(())
    }

    /// Deletes the state stores that were set aside, once the new store has reached every block
    /// that was in the log.
    pub(super) fn discard_replaced_state(&self) -> Result<(), StorageError> {
        let required_height = self
            .block_log_height_at_open
            .max(self.spec.origin().first_block());
        let head_height = self.durable_head.borrow().height();
        if head_height < required_height || self.are_replaced_stores_deleted.load(Ordering::Relaxed)
        {
            return Ok(());
        }

        let access = self.options.disk_access_mode;
        let store_path = self.data_dir.join(STATE_FILE);
        access.if_writable(|| StoreReplacementReason::Legacy.discard(&store_path))?;

        // Keep a state store that was set aside as unusable until the chain has grown past the
        // blocks found in the log at startup. The log may have lost its last blocks too, and then
        // that store is the only evidence that they existed.
        if head_height > required_height {
            access.if_writable(|| StoreReplacementReason::Unusable.discard(&store_path))?;
            self.are_replaced_stores_deleted
                .store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Reads a block from the log and decodes it, bypassing the cache.
    pub(super) fn read_block(&self, height: Height) -> Result<Option<StoredBlock>, StorageError> {
        let Some(record) = self.block_log.read(height)? else {
            return Ok(None);
        };
        self.decode_with_failures(&record).map(Some)
    }

    /// Decodes a record of the block log, and adds the reasons for which its transactions failed.
    pub(super) fn decode_with_failures(
        &self,
        record: &BlockRecord,
    ) -> Result<StoredBlock, StorageError> {
        let mut stored = decode_stored_block(&self.spec, record)?;
        if failures::has_missing_failures(&stored.receipts)
            && let Some(encoded) = self.block_log.failures(record.height())?
        {
            failures::attach(&mut stored.receipts, &encoded);
        }
        Ok(stored)
    }

    /// Reads an encoded block, with the epoch records that took effect directly below it.
    pub(super) fn raw_block(&self, height: Height) -> Result<Option<RawBlock>, StorageError> {
        let Some(record) = self.block_log.read(height)? else {
            return Ok(None);
        };

        let proof = record.proof().map_err(|why| damage_error(&record, why))?;
        let parent_height = Height(height.0 - 1);
        Ok(Some(RawBlock {
            epoch_records: self
                .recovery_record_store
                .lock()
                .at_base(parent_height, MAX_RECORDS_AHEAD_BYTES)?,
            encoded_block: Bytes::copy_from_slice(record.block()),
            proof,
        }))
    }

    /// Reads the block whose state is served for state sync. If epoch records took effect directly
    /// above the block, it comes with those instead of the ones below it.
    pub(super) fn raw_block_for_state_sync(
        &self,
        height: Height,
    ) -> Result<Option<RawBlock>, StorageError> {
        let mut block = self.raw_block(height)?;
        let records_above = self
            .recovery_record_store
            .lock()
            .at_base(height, MAX_RECORDS_AHEAD_BYTES)?;

        // Replacing the epoch records from below the block loses nothing: the peer receives those
        // when it downloads the blocks that begin epochs.
        if let Some(block) = &mut block
            && !records_above.is_empty()
        {
            block.epoch_records = records_above;
        }
        Ok(block)
    }

    pub(super) fn note_damage_found(&self) {
        *self.damage_last_found_at.lock() = Some(Instant::now());
    }

    /// Passes the result of a read through. If it reports a damaged block, notes that for repair.
    pub(super) fn note_if_damaged<T>(
        &self,
        read_result: Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        if let Err(StorageError::Damaged { height, .. }) = &read_result {
            self.note_damage_found();
            self.damaged_heights.send_if_modified(|damaged_heights| {
                if !damaged_heights.insert(*height) {
                    return false;
                }
                if damaged_heights.len() <= MAX_DAMAGED_HEIGHTS {
                    return true;
                }

                // Evict the highest height, which may be the new one. A lower block may begin the
                // epoch whose validators are needed to repair the blocks above it.
                damaged_heights.pop_last() != Some(*height)
            });
        }
        read_result
    }
}

/// Decodes the receipts that came with a block, if any did, and verifies them against the block.
pub(super) fn decode_verified_receipts(
    block: &Block,
    encoded_receipts: Option<&Bytes>,
) -> Result<Option<Vec<Receipt>>, RepairFault> {
    let Some(encoded) = encoded_receipts else {
        return Ok(None);
    };
    match decode_receipts(encoded) {
        Ok(receipts) if are_receipts_of(block, &receipts) => Ok(Some(receipts)),
        _ => Err(RepairFault::OtherReceipts),
    }
}

/// Returns the error for a record of the block log that could be read, but has invalid contents.
pub(super) fn damage_error(record: &BlockRecord, why: BlockRecordFault) -> StorageError {
    StorageError::Damaged {
        height: record.height(),
        block_log_offset: 0,
        why,
    }
}
