//! The state that the chain and its parts share, and the steps on it: applying, logging, publishing and reading blocks.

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
use axolotl_common::{BlockProof, Epoch, Height, ParamsSchedule, limits::MAX_RECORDS_AHEAD_BYTES};
use axolotl_ledger::{
    Block, ChainSpec, Cores, ExecutedBlock, ExecutionError, FlatState, Receipt, StateError,
    TimeLimit, execute_block, failures, receipts::are_receipts_of,
};
use axolotl_storage::{
    block_log::{BlockLog, BlockRecord, NewBlock, RecordFault, decode_receipts},
    replaced_state::Replaced,
    state_store::{StateStore, StoreError},
};
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;

use super::{
    ChainMetrics, FatalFault, Head, RawBlock, StateUnavailable, StorageError, StorageOptions,
    StoredBlock,
    cache::BlockCache,
    checkpoint::{Checkpointer, Checkpoints},
    epochs::Tip,
    error::RepairFault,
    follow::begins_epoch,
    format::follow_format,
    layers::{Layers, StateAt},
    open::{STATE_FILE, decode},
    priority::at_low_priority,
    records::{RecordStore, Staging},
    serve::Served,
};

/// Damaged blocks that are noted; a pass over the log finds the others.
pub(super) const MAX_NOTED: usize = 1_024;

/// The state behind every clone of a [`Chain`](crate::Chain). The crate's page lists the locks.
#[derive(Debug)]
pub(super) struct Inner {
    pub(super) spec: Arc<ChainSpec>,
    /// The data directory.
    pub(super) dir: PathBuf,
    pub(super) options: StorageOptions,
    pub(super) cores: Cores,
    pub(super) layers: Arc<Layers>,
    /// Whether the store is empty: the state of a peer is awaited.
    pub(super) lacks_state: AtomicBool,
    /// Whether the state has reached the end of the log, so that no store is kept aside any more.
    pub(super) is_state_complete: AtomicBool,
    pub(super) blocks: Arc<BlockLog>,
    pub(super) tip_lock: RwLock<()>,
    pub(super) tip: RwLock<Tip>,
    pub(super) head: watch::Sender<Arc<Head>>,
    pub(super) cache: Mutex<BlockCache>,
    /// The parameters in the state of the block with this hash: they are asked for with every transaction.
    pub(super) params: Mutex<Option<(B256, ParamsSchedule)>>,
    /// The epoch record under which the compact formats were found forbidden. Only another record can allow them.
    pub(super) compact_refused_at: Mutex<Option<axolotl_common::Hash>>,
    /// Checkpoints that are served to nodes which copy the state.
    pub(super) served: Mutex<Served>,
    /// Held while the lowest height with a block changes: by an adopted state, by older blocks, and by dropping some.
    pub(super) oldest_moves: Mutex<()>,
    pub(super) checkpointer: Mutex<Checkpointer>,
    pub(super) records: Mutex<RecordStore>,
    pub(super) staging: Mutex<Staging>,
    /// Blocks that were found damaged and have not been repaired yet.
    pub(super) damaged: watch::Sender<BTreeSet<Height>>,
    /// The fatal error after which nothing may be written.
    pub(super) failed: OnceLock<Arc<FatalFault>>,
    pub(super) metrics: ChainMetrics,
    pub(super) genesis: Arc<StoredBlock>,
    /// Height and scan start of the block log when it was opened.
    pub(super) logged: (Height, u64),
    /// See [`records::reached`](crate::records::reached).
    pub(super) reached: (Epoch, Height),
    /// When a damaged or lost block was last found.
    pub(super) damage_found: Mutex<Option<Instant>>,
}

impl Inner {
    pub(super) fn lacks_state(&self) -> bool {
        self.lacks_state.load(Ordering::Acquire)
    }

    /// Notes that the state is there.
    pub(super) fn has_state(&self) {
        self.lacks_state.store(false, Ordering::Release);
    }

    /// Runs an execution on the tip, which does not move meanwhile. Refuses if there is no state: the result would be wrong.
    pub(super) fn on_tip(
        &self,
        execute: impl FnOnce(&Head, &dyn FlatState) -> Result<ExecutedBlock, ExecutionError>,
    ) -> Result<ExecutedBlock, ExecutionError> {
        if self.lacks_state() {
            return Err(StateError(StateUnavailable::Missing.to_string()).into());
        }
        let _tip_stays = self.tip_lock.read();
        let tip = self.tip().head;
        execute(&tip, &self.state_at(tip.header.number))
    }

    pub(super) fn checkpoints(&self) -> Checkpoints<'_> {
        Checkpoints { inner: self }
    }

    pub(super) fn tip(&self) -> Tip {
        self.tip.read().clone()
    }

    pub(super) fn state_at(&self, height: u64) -> StateAt {
        StateAt {
            layers: Arc::clone(&self.layers),
            height,
        }
    }

    pub(super) fn check(&self) -> Result<(), StorageError> {
        match self.failed.get() {
            Some(why) => Err(StorageError::Fatal(Arc::clone(why))),
            None => Ok(()),
        }
    }

    pub(super) fn keep_failure<T>(
        &self,
        result: Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        if let Err(error) = &result {
            self.note_failure(error);
        }
        result
    }

    pub(super) fn note_failure(&self, error: &StorageError) {
        if let StorageError::Fatal(why) = error {
            // The first reason is the one that counts.
            let _ = self.failed.set(Arc::clone(why));
        }
    }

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
            tip.governance(&self.spec, &self.tip().sets),
            block,
            limit,
            self.cores,
        )
    }

    /// Applies a block that was executed on the tip, and writes it to the log.
    pub(super) fn append(
        &self,
        executed: ExecutedBlock,
        proof: BlockProof,
    ) -> Result<(), StorageError> {
        let _tip_moves = self.tip_lock.write();
        let tip = self.tip().head;
        let header = &executed.block.header;
        if header.parent_hash != tip.hash || header.number != tip.header.number + 1 {
            return Err(StorageError::NotOnTip {
                height: Height(header.number),
                tip: tip.height(),
            });
        }
        // Executed before the record took force: it stands under another epoch.
        if let Some(due) = &tip.due
            && executed.block.record().map(|signed| signed.record.number) != Some(due.record.number)
        {
            return Err(StorageError::NotOnTip {
                height: Height(header.number),
                tip: tip.height(),
            });
        }
        self.log(&executed, &proof)?;
        self.apply(executed, proof)
    }

    /// Writes an executed block to the log.
    pub(super) fn log(
        &self,
        executed: &ExecutedBlock,
        proof: &BlockProof,
    ) -> Result<(), StorageError> {
        let receipts = Some(&executed.receipts[..]);
        self.log_block(&executed.block, &executed.bytes, proof, receipts)
    }

    /// Writes a block to the log, with the senders of its transactions. `bytes` is the encoded block.
    pub(super) fn log_block(
        &self,
        block: &Block,
        bytes: &[u8],
        proof: &BlockProof,
        receipts: Option<&[Receipt]>,
    ) -> Result<(), StorageError> {
        let senders: Vec<_> = block.transactions.iter().map(|tx| tx.sender()).collect();
        Ok(self.blocks.append(&NewBlock {
            height: Height(block.header.number),
            block: bytes,
            proof,
            receipts,
            senders: &senders,
        })?)
    }

    /// Applies a block that is in the log, and puts the record into force that adopts it.
    pub(super) fn apply(
        &self,
        executed: ExecutedBlock,
        proof: BlockProof,
    ) -> Result<(), StorageError> {
        let tip = self.tip();
        let ExecutedBlock {
            block,
            hash,
            receipts,
            diff,
            reverse,
            ..
        } = executed;
        let begins_epoch = begins_epoch(&block.header, &proof);
        let applied = (hash, &block, &receipts[..], begins_epoch);
        self.layers.apply(applied, diff, reverse);
        let next = tip.above(&self.spec, &block, hash, &proof);
        self.cache.lock().insert(Arc::new(StoredBlock {
            block,
            hash,
            receipts,
            proof: Some(proof),
            receipts_lost: false,
        }));
        self.set_tip(next);
        Ok(())
    }

    pub(super) fn set_tip(&self, tip: Tip) {
        *self.tip.write() = tip;
    }

    pub(super) fn publish(&self) -> Result<(), StorageError> {
        let tip = self.tip().head;
        self.blocks.sync()?;
        self.head.send_if_modified(|head| {
            let newer = tip.place() > head.place();
            if newer {
                *head = tip;
            }
            newer
        });
        self.discard_replaced_state()?;
        follow_format(self)?;
        self.checkpoints().start_if_due()
    }

    pub(super) fn close(&self) -> Result<(), StorageError> {
        self.publish()?;
        self.checkpoints().write_now()
    }

    /// Adds to the store between two checkpoints; readers see the result when this returns.
    pub(super) fn write_store(
        &self,
        write: impl FnOnce(&StateStore) -> Result<(), StoreError> + Send,
    ) -> Result<(), StorageError> {
        let store = self.layers.store();
        // The store has one writer at a time.
        self.checkpointer.lock().hurry();
        at_low_priority(|| write(&store))??;
        // A checkpoint under way takes its view afterwards, or has taken its place.
        let _order = self.layers.order_views();
        self.layers.refresh(store.base()?.1);
        Ok(())
    }

    /// Deletes a store that was set aside, once its successor has reached every block of the log.
    pub(super) fn discard_replaced_state(&self) -> Result<(), StorageError> {
        let needed = self.logged.0.max(self.spec.origin().first_block());
        let height = self.head.borrow().height();
        if height < needed || self.is_state_complete.load(Ordering::Relaxed) {
            return Ok(());
        }
        let (access, store) = (self.options.access, self.dir.join(STATE_FILE));
        access.change(|| Replaced::Legacy.discard(&store))?;
        // If the log has lost its tail too, the unusable store is the only trace of those blocks until the chain continues.
        if height > needed {
            access.change(|| Replaced::Unusable.discard(&store))?;
            self.is_state_complete.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Reads and decodes a block.
    pub(super) fn stored(&self, height: Height) -> Result<Option<StoredBlock>, StorageError> {
        let Some(record) = self.blocks.read(height)? else {
            return Ok(None);
        };
        self.decoded(&record).map(Some)
    }

    /// Decodes a whole record, and adds why its transactions failed.
    pub(super) fn decoded(&self, record: &BlockRecord) -> Result<StoredBlock, StorageError> {
        let mut stored = decode(&self.spec, record)?;
        if failures::are_missing(&stored.receipts)
            && let Some(encoded) = self.blocks.failures(record.height())?
        {
            failures::attach(&mut stored.receipts, &encoded);
        }
        Ok(stored)
    }

    pub(super) fn raw_block(&self, height: Height) -> Result<Option<RawBlock>, StorageError> {
        let Some(record) = self.blocks.read(height)? else {
            return Ok(None);
        };
        let proof = record.proof().map_err(|why| damaged(&record, why))?;
        Ok(Some(RawBlock {
            records: self
                .records
                .lock()
                .at(Height(height.0 - 1), MAX_RECORDS_AHEAD_BYTES)?,
            block: Bytes::copy_from_slice(record.block()),
            proof,
        }))
    }

    /// Returns a block as it is served with its state: with the records above it, if there are any.
    pub(super) fn served_block(&self, height: Height) -> Result<Option<RawBlock>, StorageError> {
        let mut block = self.raw_block(height)?;
        let above = self.records.lock().at(height, MAX_RECORDS_AHEAD_BYTES)?;
        if let Some(block) = block.as_mut().filter(|_| !above.is_empty()) {
            // The others come with the blocks that begin epochs.
            block.records = above;
        }
        Ok(block)
    }

    pub(super) fn note_damage_found(&self) {
        *self.damage_found.lock() = Some(Instant::now());
    }

    /// Notes the height of a damaged block that somebody came upon.
    pub(super) fn note_damage<T>(&self, read: Result<T, StorageError>) -> Result<T, StorageError> {
        if let Err(StorageError::Damaged { height, .. }) = &read {
            self.note_damage_found();
            // A lower block always gets in: it may begin the epoch without which the noted ones cannot be repaired.
            self.damaged.send_if_modified(|known| {
                let is_new = known.insert(*height);
                is_new && (known.len() <= MAX_NOTED || known.pop_last() != Some(*height))
            });
        }
        read
    }
}

/// Reads and checks the receipts that came with a block, if any did.
pub(super) fn receipts_of(
    block: &Block,
    receipts: Option<&Bytes>,
) -> Result<Option<Vec<Receipt>>, RepairFault> {
    let Some(bytes) = receipts else {
        return Ok(None);
    };
    let receipts = decode_receipts(bytes).ok();
    let receipts = receipts.filter(|receipts| are_receipts_of(block, receipts));
    receipts.map(Some).ok_or(RepairFault::OtherReceipts)
}

pub(super) fn damaged(record: &BlockRecord, why: RecordFault) -> StorageError {
    StorageError::Damaged {
        height: record.height(),
        position: 0,
        why,
    }
}
