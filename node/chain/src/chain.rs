//! The handle of the chain: opening and closing, head and tip, executing and appending blocks, basic reads, and access to the parts.

use std::{path::Path, sync::Arc};

use alloy_primitives::{B256, Bytes};
use axolotl_common::{
    ChainParams, CommitCertificate, ForkSchedule, Height, Origin, ParamsSchedule,
    recovery::ValidatorSets,
};
use axolotl_ledger::{
    Block, BlockAttributes, ChainSpec, ExecutedBlock, ExecutionError, FlatState, StateError,
    TimeLimit, TxSource, build_block, complete_block, fork_schedule, params_schedule,
    permissions::administrators_are_replaceable,
};
use axolotl_storage::block_log::BlockRecord;
use tokio::sync::watch;

use super::{
    BlockImporter, ChainIndexes, ChainMetrics, ChainStats, Checkpoints, EpochHistory, GenesisState,
    Head, Inner, RawBlock, RecoveryRecords, Repairs, Replay, SnapshotFiles, StateSync,
    StateUnavailable, StorageError, StorageOptions, StoredBlock, certificates::ProofCheck, open,
};

/// The chain. Clones are handles of the same one.
#[derive(Clone, Debug)]
pub struct Chain {
    pub(super) inner: Arc<Inner>,
}

impl Chain {
    /// Opens or creates the chain in a data directory, and executes the blocks after the last
    /// checkpoint again.
    ///
    /// # Errors
    /// See [`StorageError`]. A damaged block is none: the head then stands before it.
    pub fn open(
        dir: &Path,
        spec: Arc<ChainSpec>,
        genesis: impl Into<GenesisState>,
        options: StorageOptions,
        progress: &mut dyn FnMut(Replay),
    ) -> Result<Self, StorageError> {
        open::open(dir, spec, &genesis.into(), options, progress).map(|inner| Self {
            inner: Arc::new(inner),
        })
    }

    /// Returns the metrics of the state store.
    pub fn metrics(&self) -> &ChainMetrics {
        &self.inner.metrics
    }

    /// Returns the parameters of the chain, which all its nodes share.
    pub fn spec(&self) -> &Arc<ChainSpec> {
        &self.inner.spec
    }

    /// Returns the height of the genesis block.
    pub fn origin(&self) -> Origin {
        self.inner.spec.origin()
    }

    /// The last block that is durable and visible.
    pub fn head(&self) -> Arc<Head> {
        Arc::clone(&self.inner.head.borrow())
    }

    /// Subscribes to changes of the head.
    pub fn subscribe(&self) -> watch::Receiver<Arc<Head>> {
        self.inner.head.subscribe()
    }

    /// The last block that is applied, perhaps not durable yet.
    pub fn tip(&self) -> Arc<Head> {
        self.inner.tip().head
    }

    /// The validator sets of the epochs of this chain, the newest last: the one in force, and as many
    /// before it as [`MAX_KNOWN_EPOCHS`](axolotl_common::recovery::MAX_KNOWN_EPOCHS) allows.
    pub fn sets(&self) -> Arc<ValidatorSets> {
        self.inner.tip().sets
    }

    /// How high the block log or a checkpoint reached when the chain was opened. Above the head when a block
    /// was damaged or lost: the node must not vote before its head is there again.
    pub fn logged_height(&self) -> Height {
        let (logged, (epoch, reached)) = (self.inner.logged.0, self.inner.reached);
        // A later epoch has passed that checkpoint, or has given it up.
        if self.head().validators.epoch() > epoch {
            logged
        } else {
            logged.max(reached)
        }
    }

    /// Executes the blocks that the log holds above a repaired one. Returns whether the head has moved. Called on the thread that
    /// appends, after [`Chain::publish`].
    ///
    /// # Errors
    /// Every error is final: the process must end.
    pub fn resume_replay(&self) -> Result<bool, StorageError> {
        self.inner.keep_failure(open::resume_replay(&self.inner))
    }

    /// Returns whether the chain has no state yet, not even that of block 0. No block can be built or executed then, and none may
    /// be voted on. [`StateSync::adopt`] ends that, or [`Chain::build_state`].
    pub fn lacks_state(&self) -> bool {
        self.inner.lacks_state()
    }

    /// Builds the state from the accounts of the genesis and the blocks of the log, when no peer gives one. Does nothing if it
    /// is there.
    ///
    /// Called on the thread that appends.
    ///
    /// # Errors
    /// Every error is final: the process must end.
    pub fn build_state(&self, genesis: impl Into<GenesisState>) -> Result<(), StorageError> {
        self.inner.check()?;
        let result = open::build_state(&self.inner, &genesis.into());
        self.inner.keep_failure(result)
    }

    /// Builds a block on top of the tip.
    ///
    /// # Errors
    /// See [`build_block`].
    pub fn build(
        &self,
        attributes: BlockAttributes,
        txs: &mut dyn TxSource,
        limit: &dyn TimeLimit,
    ) -> Result<ExecutedBlock, ExecutionError> {
        self.inner.on_tip(|tip, state| {
            build_block(
                &self.inner.spec,
                &tip.header,
                tip.hash,
                state,
                tip.governance(&self.inner.spec, &self.sets()),
                attributes,
                txs,
                limit,
                self.inner.cores,
            )
        })
    }

    /// Executes a block on top of the tip and checks all that follows from it.
    ///
    /// # Errors
    /// See [`execute_block`](axolotl_ledger::execute_block).
    pub fn execute(
        &self,
        block: Block,
        limit: &dyn TimeLimit,
    ) -> Result<ExecutedBlock, ExecutionError> {
        self.inner.on_tip(|_, _| self.inner.execute(block, limit))
    }

    /// Executes the draft of a block on top of the tip, and fills in what follows from it.
    ///
    /// # Errors
    /// See [`complete_block`].
    pub fn complete(
        &self,
        draft: Block,
        limit: &dyn TimeLimit,
    ) -> Result<ExecutedBlock, ExecutionError> {
        self.inner.on_tip(|tip, state| {
            let (spec, cores) = (&self.inner.spec, self.inner.cores);
            complete_block(
                spec,
                &tip.header,
                tip.hash,
                state,
                tip.governance(&self.inner.spec, &self.sets()),
                draft,
                limit,
                cores,
            )
        })
    }

    /// Applies a block that was built or executed on the tip, and writes it to the block log. It is
    /// neither durable nor visible before [`Chain::publish`].
    ///
    /// # Errors
    /// [`StorageError::NotOnTip`] changes nothing; [`StorageError::Fatal`] is final.
    pub fn append(
        &self,
        block: ExecutedBlock,
        certificate: CommitCertificate,
    ) -> Result<(), StorageError> {
        self.inner.check()?;
        let result = self.inner.append(block, certificate.into());
        self.inner.keep_failure(result)
    }

    /// Makes everything appended so far durable with one sync, then visible.
    ///
    /// # Errors
    /// Every error is final: the process must end.
    pub fn publish(&self) -> Result<(), StorageError> {
        self.inner.check()?;
        let result = self.inner.publish();
        self.inner.keep_failure(result)
    }

    /// Lowest height from which on this node holds every block.
    pub fn oldest_block(&self) -> Height {
        self.inner.blocks.oldest()
    }

    /// Lowest height whose state can be read.
    pub fn oldest_state(&self) -> Height {
        Height(self.inner.layers.oldest())
    }

    /// Height of the state that this node began with: above the origin after state sync or a restore.
    pub fn first_state(&self) -> Height {
        Height(self.inner.layers.base().first_state()).max(self.origin().height())
    }

    /// A block at or below the head; `None` above it, and for a block that was dropped.
    ///
    /// # Errors
    /// [`StorageError::Damaged`] when its record is.
    pub fn block(&self, height: Height) -> Result<Option<Arc<StoredBlock>>, StorageError> {
        if height == self.origin().height() {
            return Ok(Some(Arc::clone(&self.inner.genesis)));
        }
        if height > self.head().height() {
            return Ok(None);
        }
        if let Some(block) = self.inner.cache.lock().get(height.0) {
            return Ok(Some(block));
        }
        let stored = self.inner.stored(height);
        let Some(stored) = self.inner.note_damage(stored)? else {
            return Ok(None);
        };
        let block = Arc::new(stored);
        self.inner.cache.lock().insert(Arc::clone(&block));
        Ok(Some(block))
    }

    /// Returns a block at or below the head if it is in memory, as the newest ones are.
    pub fn cached_block(&self, height: Height) -> Option<Arc<StoredBlock>> {
        if height > self.head().height() {
            return None;
        }
        self.inner.cache.lock().get(height.0)
    }

    /// Height of the block with this hash.
    ///
    /// # Errors
    /// When the store fails.
    pub fn height_of(&self, hash: &B256) -> Result<Option<Height>, StorageError> {
        if *hash == self.inner.genesis.hash {
            return Ok(Some(self.origin().height()));
        }
        let height = self.inner.layers.block(hash)?.map(Height);
        Ok(height.filter(|height| *height <= self.head().height()))
    }

    /// Returns the forks that the chain follows and activates, as seen from the block above the head.
    ///
    /// # Errors
    /// When the store fails.
    pub fn forks(&self) -> Result<ForkSchedule, StateError> {
        let head = self.head();
        let by_time = self.inner.spec.rules_at(head.header.timestamp).fork();
        let schedule = fork_schedule(&self.inner.state_at(head.header.number))?;
        Ok(schedule.as_of(head.height().next(), by_time))
    }

    /// Returns the parameters of the head and of the blocks above it.
    ///
    /// # Errors
    /// When the store fails.
    pub fn params(&self) -> Result<ParamsSchedule, StateError> {
        self.params_at(&self.head())
    }

    /// Returns whether the head has administrators whom no record may replace. A store that fails ends the process elsewhere.
    pub fn has_fixed_administrators(&self) -> bool {
        let head = self.head();
        self.params_above(&head).permissions
            && !self
                .state(head.height())
                .is_ok_and(|state| administrators_are_replaceable(&*state).unwrap_or(false))
    }

    /// Returns the parameters of the block above the head. Those of the genesis stand in while there is no state, and when
    /// the store fails, which ends the process elsewhere.
    pub fn next_params(&self) -> ChainParams {
        self.params_above(&self.head())
    }

    /// As [`Self::next_params`], for a head that the caller has read.
    pub fn params_above(&self, head: &Head) -> ChainParams {
        match self.params_at(head) {
            Ok(schedule) => schedule.at(head.height().next()),
            Err(_) => self.inner.spec.genesis_params(),
        }
    }

    fn params_at(&self, head: &Head) -> Result<ParamsSchedule, StateError> {
        let inner = &self.inner;
        if self.lacks_state() {
            return Ok(inner.spec.genesis_params().into());
        }
        let cached = *inner.params.lock();
        if let Some((_, schedule)) = cached.filter(|(hash, _)| *hash == head.hash) {
            return Ok(schedule);
        }
        let schedule = params_schedule(&inner.spec, &inner.state_at(head.header.number))?;
        *inner.params.lock() = Some((head.hash, schedule));
        Ok(schedule)
    }

    /// The state after a block, without its tries: see [`AccountProof`](crate::AccountProof). It can be read until the block is further below
    /// the tip than the history reaches ([`StorageOptions::state_history`]).
    ///
    /// # Errors
    /// When the block is above the head, or too old, or the chain has no state yet.
    pub fn state(&self, height: Height) -> Result<Arc<dyn FlatState>, StateUnavailable> {
        if self.lacks_state() {
            return Err(StateUnavailable::Missing);
        }
        let head = self.head().height();
        if height > head {
            return Err(StateUnavailable::Future { height, head });
        }
        let oldest = self.oldest_state();
        if height < oldest {
            let first = self.first_state();
            // Once pruning has started, the state would be gone in any case.
            if oldest <= first {
                return Err(StateUnavailable::NeverHeld { height, first });
            }
            return Err(StateUnavailable::Pruned {
                height,
                oldest,
                head,
            });
        }
        Ok(Arc::new(self.inner.state_at(height.0)))
    }

    /// Blocks from a height on as they lie in the log, with the records that took force between them,
    /// for a peer that is behind: at most so many, and no more bytes, but one at least.
    ///
    /// # Errors
    /// When the first is damaged or the log fails. A damaged block further on ends the answer.
    pub fn raw_blocks(
        &self,
        from: Height,
        max_count: usize,
        max_bytes: usize,
    ) -> Result<Vec<RawBlock>, StorageError> {
        let mut blocks = self.unverified_blocks(from, max_count, max_bytes)?;
        let mut proofs = ProofCheck::new(self);
        let mut checked = blocks
            .iter()
            .map(|raw| proofs.check(&raw.block, &raw.proof))
            .enumerate();
        match checked.find_map(|(index, checked)| Some((index, checked.err()?))) {
            Some((index, error)) if index == 0 || error.is_fatal() => return Err(error),
            Some((index, _)) => blocks.truncate(index),
            None => {}
        }
        Ok(blocks)
    }

    /// As [`Chain::raw_blocks`], for a peer that backfills: the certificates of backfilled blocks are not verified first.
    ///
    /// # Errors
    /// As [`Chain::raw_blocks`].
    pub fn unverified_blocks(
        &self,
        from: Height,
        max_count: usize,
        max_bytes: usize,
    ) -> Result<Vec<RawBlock>, StorageError> {
        // Blocks behind a damaged one are final too, and may be the last copies.
        let head = self.head().height();
        let last = head.max(self.inner.logged.0);
        let (mut blocks, mut bytes): (Vec<RawBlock>, _) = (Vec::new(), 0);
        let mut height = from.max(self.origin().first_block());
        while height <= last && blocks.len() < max_count {
            let raw = self.inner.raw_block(height);
            if height > head && raw.is_err() {
                break;
            }
            let raw = match self.inner.note_damage(raw) {
                Ok(Some(raw)) => raw,
                Ok(None) => break,
                Err(error) if blocks.is_empty() || error.is_fatal() => return Err(error),
                Err(_) => break,
            };
            bytes += raw.size();
            if bytes > max_bytes && !blocks.is_empty() {
                break;
            }
            blocks.push(raw);
            height = height.next();
        }
        Ok(blocks)
    }

    /// The receipts of a durable block as they lie in the log, for a peer whose own are damaged; `None`
    /// when this node has lost them, too.
    ///
    /// # Errors
    /// When the record is damaged or the log fails.
    pub fn raw_receipts(&self, height: Height) -> Result<Option<Bytes>, StorageError> {
        let read = || self.inner.blocks.read(height).map_err(Into::into);
        let record = match height {
            _ if height <= self.head().height() => self.inner.note_damage(read())?,
            _ if height <= self.inner.logged.0 => read().ok().flatten(),
            _ => None,
        };
        let receipts = record.as_ref().and_then(BlockRecord::encoded_receipts);
        Ok(receipts.map(Bytes::copy_from_slice))
    }

    /// Returns the verified certificate of a block; `None` if the block is not here, or a record adopted it.
    ///
    /// # Errors
    /// [`StorageError::Damaged`] when the stored one is invalid or unreadable.
    pub fn certificate(&self, height: Height) -> Result<Option<CommitCertificate>, StorageError> {
        let raw = self.raw_blocks(height, 1, 1)?.pop();
        let proof = raw
            .map(|raw| raw.proof)
            .filter(|proof| proof.height() == height);
        Ok(proof.and_then(|proof| proof.certificate().cloned()))
    }

    /// Writes a checkpoint of everything published, so that the next start replays nothing.
    ///
    /// # Errors
    /// When it cannot be written; nothing is lost then but time at the next start.
    pub fn close(&self) -> Result<(), StorageError> {
        self.inner.check()?;
        let result = self.inner.close();
        self.inner.keep_failure(result)
    }

    /// Returns the sizes of the chain's parts.
    pub fn stats(&self) -> ChainStats {
        let size = self.inner.layers.size();
        let (cached_blocks, cached_bytes) = self.inner.cache.lock().usage();
        ChainStats {
            head: self.head().header.number,
            checkpoint: self.inner.checkpointer.lock().height(),
            overlay_blocks: size.blocks,
            overlay_bytes: size.bytes,
            oldest_state: self.oldest_state().0,
            cached_blocks,
            cached_bytes,
            block_log_bytes: self.inner.blocks.total_bytes(),
        }
    }

    /// Returns the part that writes checkpoints.
    pub fn checkpoints(&self) -> Checkpoints<'_> {
        self.inner.checkpoints()
    }

    /// Returns the part that looks up past epochs.
    pub fn epochs(&self) -> EpochHistory<'_> {
        EpochHistory { chain: self }
    }

    /// Returns the part that applies blocks that are already final.
    pub fn importer(&self) -> BlockImporter<'_> {
        BlockImporter { chain: self }
    }

    /// Returns the part that finds transactions and logs.
    pub fn indexes(&self) -> ChainIndexes<'_> {
        ChainIndexes { chain: self }
    }

    /// Returns the part that stages and activates recovery and forced records.
    pub fn recovery(&self) -> RecoveryRecords<'_> {
        RecoveryRecords { inner: &self.inner }
    }

    /// Returns the part that tracks damage and repairs blocks.
    pub fn repairs(&self) -> Repairs<'_> {
        Repairs { chain: self }
    }

    /// Returns the part that exports and imports snapshot files.
    pub fn snapshots(&self) -> SnapshotFiles<'_> {
        SnapshotFiles { chain: self }
    }

    /// Returns the part that adopts the state of a peer.
    pub fn state_sync(&self) -> StateSync<'_> {
        StateSync { inner: &self.inner }
    }
}
