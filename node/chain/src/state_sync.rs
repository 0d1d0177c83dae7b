//! State sync: downloads a peer's state instead of executing every block since the genesis.
//!
//! The *target block* is the block whose state the peer serves. State sync has three stages:
//!
//! 1. [`StateSyncEpochWalk`] follows the epochs from the genesis up to the target block, and verifies it.
//! 2. [`StateSyncDownload`] verifies each part of the state against the target block's state root,
//!    and writes it to the *download store*, a separate file beside the chain's state store.
//! 3. [`StateSync::adopt`] replaces the chain's state store with the download store.
//!
//! The node keeps its votes, seals and promises, and consensus resumes above the target block.
//!
//! | last step before a crash | what the next start finds |
//! |---|---|
//! | parts are written, with the progress | a download that resumes, if the peer still serves that state |
//! | the target block is logged, as the oldest block | a chain that fetches what it lacks, and does not vote until it has reached that block |
//! | the download store has a checkpoint | the adopted state, which startup moves over the chain's store |
//! | the download store has replaced the chain's | the adopted state |

mod writer;

use std::{
    fs,
    path::{Path, PathBuf},
};

use alloy_primitives::{B256, Bytes};
use axolotl_common::{Epoch, Height, PublicKey};
use axolotl_files::{At, remove_if_exists, sync_dir};
use axolotl_ledger::{
    Block, Receipt, failures,
    snapshot::{
        Download, Part, PartRequest, Progress, StatePartCheck, StatePartError, VerifiedStatePart,
    },
};
use axolotl_storage::{
    DiskAccess,
    block_log::BlockLogError,
    state_store::{LogSearchTerm, PendingChanges, StateStore},
};
use borsh::{BorshDeserialize, BorshSerialize};

use self::writer::StateSyncWriter;
use super::{
    Chain, RawBlock, SharedChainState, StorageError, StorageOptions,
    error::RepairFault,
    follow::{EpochTransitionFault, EpochTransitionVerifier, begins_epoch},
    open::{STATE_FILE, clear_obsolete_draft, open_store},
    shared::decode_verified_receipts,
};

/// Name of the download store in the data directory.
const DOWNLOAD_FILE: &str = "copy.redb";

/// Why a peer's answer is refused, or state sync cannot continue.
#[derive(Debug, thiserror::Error)]
pub enum StateSyncFault {
    /// A block does not follow from the blocks before it. The peer is at fault.
    #[error(transparent)]
    Follow(#[from] EpochTransitionFault),
    /// The receipts do not match the target block. The peer is at fault.
    #[error(transparent)]
    Receipts(#[from] RepairFault),
    /// This node holds another final block at this height: one of the two chains is a fork.
    #[error("block {0} differs from this node's block: one of the two chains is a fork")]
    ConflictingBlock(Height),
    /// The target block is proven only by an epoch that has ended, whose keys may have leaked.
    #[error(
        "block {height} is from epoch {block_epoch}, but epoch {newest_known_epoch} is in force"
    )]
    OldEpoch {
        height: Height,
        /// Epoch that proves the block.
        block_epoch: Epoch,
        /// The newest epoch that this node knows of.
        newest_known_epoch: Epoch,
    },
    /// A part of the state is invalid. The peer is at fault.
    #[error("invalid state chunk: {0}")]
    Part(#[from] StatePartError),
    /// This node's storage failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

impl StateSyncFault {
    /// Returns whether the peer that gave the answer is at fault.
    pub fn is_peer_fault(&self) -> bool {
        // Do not blame the peer for serving the state of an ended epoch: an honest peer's last
        // checkpoint may be that old.
        !matches!(self, Self::Storage(_) | Self::OldEpoch { .. })
    }
}

/// The progress of a download, which is saved in the download store so that it can be resumed.
#[derive(BorshSerialize, BorshDeserialize)]
struct SavedStateSyncProgress {
    /// Height of the target block.
    target_height: u64,
    target_block_hash: [u8; 32],
    /// The peer that serves the state.
    serving_peer: Option<PublicKey>,
    state_download: Download,
}

/// A state sync that an earlier process started and did not finish.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnfinishedStateSync {
    /// Height of the target block.
    pub target_height: Height,
    /// The peer that served the state. Other peers rarely have a checkpoint at the same block.
    pub serving_peer: Option<PublicKey>,
}

/// Follows the epochs up to the target block of a state sync, and logs the blocks that begin them.
#[derive(Debug)]
pub struct StateSyncEpochWalk {
    chain: Chain,
    epoch_verifier: EpochTransitionVerifier,
    /// Heights of the verified blocks that begin epochs.
    epoch_start_heights: Vec<u64>,
    /// The hashes that the blocks which begin epochs must have, if they are known in advance.
    expected_epoch_start_hashes: Option<Vec<B256>>,
    /// The peer that serves the state.
    serving_peer: Option<PublicKey>,
    /// The oldest epoch that may prove the target block.
    oldest_acceptable_epoch: Epoch,
}

impl StateSyncEpochWalk {
    /// Starts a walk at the genesis.
    pub fn new(chain: Chain) -> Self {
        Self {
            epoch_verifier: EpochTransitionVerifier::new(chain.spec().clone()),
            chain,
            epoch_start_heights: Vec::new(),
            expected_epoch_start_hashes: None,
            serving_peer: None,
            oldest_acceptable_epoch: Epoch(0),
        }
    }

    /// Sets the peer that serves the state, and the newest epoch that this node knows from a
    /// trusted source. A state from an older epoch is refused, because anyone who has obtained that
    /// epoch's keys can sign another continuation of the chain.
    pub fn with_peer(self, peer: PublicKey, newest_known_epoch: Epoch) -> Self {
        Self {
            serving_peer: Some(peer),
            oldest_acceptable_epoch: newest_known_epoch,
            ..self
        }
    }

    /// Restricts the walk to the blocks that an [`EpochWalkDryRun`](super::EpochWalkDryRun) has
    /// verified.
    pub fn with_expected_blocks(self, block_hashes: Vec<B256>) -> Self {
        Self {
            expected_epoch_start_hashes: Some(block_hashes),
            ..self
        }
    }

    /// Returns the height of the last block that was followed.
    pub fn height(&self) -> Height {
        self.epoch_verifier.tip().head.height()
    }

    /// Verifies the next block that begins an epoch, and logs it: nodes that later sync from this
    /// one will ask for it.
    ///
    /// # Errors
    /// If the block does not follow, conflicts with one of this node's blocks, or the disk fails.
    pub fn follow(&mut self, raw: &RawBlock) -> Result<(), StateSyncFault> {
        let block = self.epoch_verifier.follow(raw)?;
        if let Some(expected_hashes) = &self.expected_epoch_start_hashes
            && expected_hashes.get(self.epoch_start_heights.len()) != Some(&block.hash())
        {
            return Err(EpochTransitionFault::OutOfOrder(Height(block.header.number)).into());
        }

        self.chain.state_sync().log_epoch_block(raw, &block)?;
        self.epoch_start_heights.push(block.header.number);
        Ok(())
    }

    /// Verifies the target block and its receipts, and starts to download its state. Resumes an
    /// interrupted download of the same state.
    ///
    /// # Errors
    /// If the block does not follow, its epoch is too old, or the disk fails.
    pub fn start_download(
        mut self,
        target: &RawBlock,
        encoded_receipts: Option<&Bytes>,
    ) -> Result<StateSyncDownload, StateSyncFault> {
        let (block, raw) = self.epoch_verifier.end_at(target)?;
        let height = block.header.number;

        let epoch = raw.vouching_epoch_given(&self.epoch_verifier.tip().head.next_block_validators);
        if epoch < self.oldest_acceptable_epoch {
            return Err(StateSyncFault::OldEpoch {
                height: Height(height),
                block_epoch: epoch,
                newest_known_epoch: self.oldest_acceptable_epoch,
            });
        }

        // The block whose state is downloaded may itself begin an epoch. Add it to the list of such
        // blocks, unless `follow` already has.
        if begins_epoch(&block.header, &raw.proof)
            && self.epoch_start_heights.last() != Some(&height)
        {
            self.epoch_start_heights.push(height);
        }

        // `None` would mark the receipts as lost. For a block without transactions they are known
        // anyway: the list is empty.
        let mut receipts = decode_verified_receipts(&block, encoded_receipts)?;
        if receipts.is_none() && block.transactions.is_empty() {
            receipts = Some(Vec::new());
        }

        let path = self.chain.shared.data_dir.join(DOWNLOAD_FILE);
        let (store, download) = self.chain.state_sync().open_download(&path, &block)?;
        let batch_bytes = self.chain.shared.options.state_sync_batch_bytes;
        Ok(StateSyncDownload {
            finished_epoch_walk: self,
            target_block_receipts: receipts,
            target_block: block,
            encoded_target_block: raw,
            target_block_epoch: epoch,
            download_store_path: path,
            writer: StateSyncWriter::new(store, batch_bytes),
            state_download: download,
        })
    }
}

/// The download of the state at a verified target block.
#[derive(Debug)]
pub struct StateSyncDownload {
    /// The finished walk, whose tip is the target block.
    finished_epoch_walk: StateSyncEpochWalk,
    target_block: Block,
    /// The encoded target block, with its verified proof and records.
    encoded_target_block: RawBlock,
    /// The newest epoch that proves the target block.
    target_block_epoch: Epoch,
    /// The target block's receipts; `None` if the source has lost them.
    target_block_receipts: Option<Vec<Receipt>>,
    download_store_path: PathBuf,
    writer: StateSyncWriter,
    state_download: Download,
}

impl StateSyncDownload {
    /// Returns the chain that will adopt the state.
    pub(super) fn chain(&self) -> &Chain {
        &self.finished_epoch_walk.chain
    }

    /// Returns the height of the target block.
    pub fn height(&self) -> Height {
        Height(self.target_block.header.number)
    }

    /// Attaches the target block's encoded [`failures`] to its receipts, if they match them.
    pub fn add_failures(&mut self, encoded: &[u8]) {
        if let Some(receipts) = &mut self.target_block_receipts {
            failures::attach(receipts, encoded);
        }
    }

    /// Returns the newest epoch that proves the target block.
    pub fn epoch(&self) -> Epoch {
        self.target_block_epoch
    }

    /// Returns how much of the state has arrived.
    pub fn progress(&self) -> Progress {
        self.state_download.progress()
    }

    /// Returns whether the whole state has arrived.
    pub fn is_complete(&self) -> bool {
        self.state_download.is_complete()
    }

    /// Returns the next part to request. The request stays open until it is passed to
    /// [`StateSyncDownload::take`] or [`StateSyncDownload::requeue`].
    pub fn next_request(&mut self) -> Option<PartRequest> {
        self.state_download.next_request()
    }

    /// Returns the next request together with the check of its answer, so that the caller can
    /// verify the answer on another thread before it [accepts](Self::accept) it.
    pub fn next_check(&mut self) -> Option<StatePartCheck> {
        let request = self.state_download.next_request()?;
        self.state_download.check(&request)
    }

    /// Returns a request to the queue, because it got no valid answer.
    pub fn requeue(&mut self, request: PartRequest) {
        self.state_download.requeue(request);
    }

    /// Verifies an answer and accepts it. Ignores an answer to a request that is not open.
    ///
    /// # Errors
    /// If the answer is invalid, which leaves the request open; and as
    /// [`StateSyncDownload::accept`].
    pub fn take(&mut self, request: &PartRequest, part: Part) -> Result<(), StateSyncFault> {
        if let Some(check) = self.state_download.check(request) {
            self.accept(check.verify(part)?)?;
        }
        Ok(())
    }

    /// Adds a verified part to the next batch for the store. Waits for the disk only if that batch
    /// fills up before the previous one is written.
    ///
    /// # Errors
    /// If the disk fails. The download cannot continue then.
    pub fn accept(&mut self, part: VerifiedStatePart) -> Result<(), StorageError> {
        let (_, store_view) = self.writer.store().checkpoint_view()?;

        // The callback cannot return an error, so a failed read is saved and returned below.
        let read_error = std::cell::Cell::new(None);
        let has_code = |hash: &B256| {
            self.writer
                .has_code(&store_view, hash)
                .unwrap_or_else(|error| {
                    read_error.set(Some(error));
                    false
                })
        };
        let diff = self.state_download.accept(part, &has_code);

        // Drop the read-only view of the store before writing. The store cannot reuse pages that an
        // open view refers to, so its file would grow.
        drop(store_view);
        self.writer.add(diff);
        if let Some(error) = read_error.take() {
            return Err(error.into());
        }

        if self.writer.is_full() {
            self.start_write()?;
        }
        Ok(())
    }

    /// Writes the parts that have arrived, and the progress. Both are durable when this returns.
    ///
    /// # Errors
    /// As [`StateSyncDownload::accept`].
    pub fn save(&mut self) -> Result<(), StorageError> {
        self.start_write()?;
        self.writer.wait()
    }

    /// Starts to write the next batch of parts, together with the current progress.
    fn start_write(&mut self) -> Result<(), StorageError> {
        let saved = SavedStateSyncProgress {
            target_height: self.target_block.header.number,
            target_block_hash: self.target_block.hash().0,
            serving_peer: self.finished_epoch_walk.serving_peer,
            state_download: self.state_download.clone(),
        };
        let progress = borsh::to_vec(&saved).expect("writing to a Vec does not fail");
        self.writer.start_batch(progress)
    }
}

/// Stores the state that is downloaded from a peer, and adopts it. Returned by
/// [`Chain::state_sync`].
#[derive(Clone, Copy, Debug)]
pub struct StateSync<'a> {
    pub(super) shared: &'a SharedChainState,
}

impl StateSync<'_> {
    /// Returns the state sync that was in progress when the previous process ended, if any.
    pub fn unfinished(&self) -> Option<UnfinishedStateSync> {
        let path = self.shared.data_dir.join(DOWNLOAD_FILE);
        if !path.exists() {
            return None;
        }

        let (_, saved) = self.open_saved_download(&path)?;
        Some(UnfinishedStateSync {
            target_height: Height(saved.target_height),
            serving_peer: saved.serving_peer,
        })
    }

    /// Replaces the chain's state with a completely downloaded one, whose target block becomes the
    /// head. The skipped blocks are missing until [`Backfill`](super::Backfill) adds them.
    ///
    /// Returns `false`, and discards the download, if the head has already reached the target
    /// block. Likewise if the head is in an epoch that the downloaded chain did not pass through,
    /// which means that a forced record has ended that chain at a lower block.
    ///
    /// Must be called on the thread that appends blocks.
    ///
    /// # Errors
    /// Every error is fatal: the process must exit.
    pub fn adopt(&self, downloaded: StateSyncDownload) -> Result<bool, StorageError> {
        self.shared.ensure_not_failed()?;
        let result = self.try_adopt(downloaded);
        self.shared.remember_if_fatal(result)
    }

    /// Opens an existing download store. Returns `None` if it is damaged or has no saved progress.
    fn open_saved_download(&self, path: &Path) -> Option<(StateStore, SavedStateSyncProgress)> {
        let store = self.open_download_store(path).ok()?;
        let progress = store.copy_progress().ok().flatten()?;
        let saved = SavedStateSyncProgress::try_from_slice(&progress).ok()?;
        Some((store, saved))
    }

    /// Opens or creates a download store, with an address index if the chain's store has one.
    fn open_download_store(&self, path: &Path) -> Result<StateStore, StorageError> {
        let store = open_store(path, &self.shared.options)?;
        let has_address_index = self.shared.layered_state.store().has_addresses();
        Ok(store.with_addresses(Some(has_address_index))?)
    }

    /// Resumes the saved download if it has the same target block, and otherwise starts a new one.
    fn open_download(
        &self,
        path: &Path,
        target: &Block,
    ) -> Result<(StateStore, Download), StorageError> {
        if path.exists() {
            if let Some((store, mut saved)) = self.open_saved_download(path)
                && saved.target_block_hash == target.hash().0
            {
                saved.state_download.restart();
                return Ok((store, saved.state_download));
            }
            remove_if_exists(path)?;
        }

        let store = self.open_download_store(path)?;
        Ok((store, Download::new(target.header.state_root)))
    }

    /// Logs a block that begins an epoch, without receipts. If the log already has the block, that
    /// record is left alone, because it may have the receipts.
    fn log_epoch_block(&self, raw: &RawBlock, block: &Block) -> Result<(), StateSyncFault> {
        let height = Height(block.header.number);

        // Take both locks, so that neither consensus nor the download of older blocks can store
        // this block between the read and the write below. The write would replace their copy,
        // which has receipts, with one that has none.
        let _oldest_guard = self.shared.oldest_block_lock.lock();
        let _tip_guard = self.shared.tip_lock.read();

        let is_on_local_chain = height <= self.shared.tip().head.height();
        let logged = match self.shared.block_log.read(height) {
            Ok(logged) => logged,
            // Do not overwrite a damaged block at or below the tip with this copy, which has no
            // receipts. Block repair will restore the block together with its receipts.
            Err(BlockLogError::Damaged { .. }) if is_on_local_chain => return Ok(()),
            // A damaged block above the tip is treated as absent, and is written again below.
            Err(BlockLogError::Damaged { .. }) => None,
            Err(error) => return Err(StorageError::from(error).into()),
        };

        match logged {
            Some(record) if record.block() == &raw.encoded_block[..] => Ok(()),
            Some(_) if is_on_local_chain => Err(StateSyncFault::ConflictingBlock(height)),
            _ => Ok(self.log_unexecuted_block(raw, block, None)?),
        }
    }

    /// Logs a block that this node did not execute, and stores the epoch records that came with it.
    fn log_unexecuted_block(
        &self,
        raw: &RawBlock,
        block: &Block,
        receipts: Option<&[Receipt]>,
    ) -> Result<(), StorageError> {
        for signed in &raw.epoch_records {
            self.shared
                .recovery_record_store
                .lock()
                .put_if_absent(signed)?;
        }
        if let Some(signed) = raw.proof.record() {
            self.shared
                .recovery_record_store
                .lock()
                .put_if_absent(signed)?;
        }

        self.shared
            .log_block(block, &raw.encoded_block, &raw.proof, receipts)
    }

    /// Performs [`Self::adopt`]. The module's page lists what a crash after each step leaves.
    fn try_adopt(&self, mut downloaded: StateSyncDownload) -> Result<bool, StorageError> {
        self.shared.publish()?;

        // Stop all other writers. To avoid a deadlock, the checkpointer is always locked before the
        // tip.
        let oldest_guard = self.shared.oldest_block_lock.lock();
        let mut checkpointer = self.shared.checkpointer.lock();
        checkpointer.join()?;
        let tip_guard = self.shared.tip_lock.write();

        // During the download, the local chain may have reached the target block, or entered an
        // epoch that the downloaded chain did not pass through.
        let height = downloaded.height();
        let local_tip = self.shared.tip();
        let target_tip = downloaded.finished_epoch_walk.epoch_verifier.tip().clone();
        if height <= local_tip.head.height() || !target_tip.may_descend_from(&local_tip) {
            drop(downloaded.writer);
            remove_if_exists(&downloaded.download_store_path)?;
            return Ok(false);
        }

        downloaded.save()?;
        let store = downloaded.writer.store();

        // The authority is the key that signs epoch records, and its generation rises each time it
        // is replaced. Keep the higher of the two chains' generations, so that a replaced key is
        // not accepted again: this node's copy of a record may be signed by a later authority than
        // the peer's copy.
        let new_tip = target_tip.with_min_generation(local_tip.head.highest_authority_generation);

        // Make the target block durable before the checkpoint that refers to it.
        let receipts = downloaded.target_block_receipts.as_deref();
        self.log_unexecuted_block(
            &downloaded.encoded_target_block,
            &downloaded.target_block,
            receipts,
        )?;
        self.shared.block_log.sync()?;
        self.shared.block_log.sync_index()?;
        self.shared.block_log.set_oldest(height)?;

        // Add what the downloaded state still lacks: the top nodes of the trie, and the index
        // entries for the target block and for the blocks that begin epochs.
        let mut final_batch = PendingChanges::default();
        final_batch.add(downloaded.state_download.finish());
        final_batch.epoch_record_heights = downloaded.finished_epoch_walk.epoch_start_heights;
        let transactions = &downloaded.target_block.transactions;
        let logs = LogSearchTerm::of_receipts(receipts.unwrap_or_default());
        final_batch.index(new_tip.head.hash, height.0, transactions, &logs);
        if store.has_addresses() {
            final_batch.index_addresses(height.0, transactions);
        }

        // This commit is the point of no return. After a crash, startup finds the checkpoint in the
        // downloaded store and finishes the switch to that store.
        let log_position = self.shared.checkpoints().log_position(height);
        let checkpoint = new_tip.checkpoint(&self.shared.spec, log_position);
        store.commit(&final_batch, &checkpoint)?;
        replace_state_file(&self.shared.data_dir)?;

        // Switch the chain in memory to the new store.
        let (_, base) = store.checkpoint_view()?;
        self.shared.layered_state.replace(store, base);
        self.shared.mark_state_present();
        checkpointer.note_checkpoint(height.0);
        self.shared.set_tip(new_tip);
        drop(tip_guard);
        drop(checkpointer);
        drop(oldest_guard);

        clear_obsolete_draft(self.shared)?;
        tracing::info!(%height, "state sync complete; backfilling older blocks in the background");
        self.shared.publish()?;
        Ok(true)
    }
}

/// Durably renames the download store, so that it replaces the chain's state store.
fn replace_state_file(dir: &Path) -> Result<(), StorageError> {
    let state_path = dir.join(STATE_FILE);
    fs::rename(dir.join(DOWNLOAD_FILE), &state_path).at("replace", &state_path)?;
    Ok(sync_dir(dir)?)
}

/// Completes an adoption that a crash interrupted after the download store got its checkpoint.
/// Returns the path of the state store that the chain must open.
pub(super) fn finish_adoption(
    dir: &Path,
    options: &StorageOptions,
) -> Result<PathBuf, StorageError> {
    let download_path = dir.join(DOWNLOAD_FILE);
    let has_checkpoint = |store: StateStore| {
        store
            .checkpoint_view()
            .is_ok_and(|(checkpoint, _)| checkpoint.is_some())
    };

    // State sync commits a checkpoint to the downloaded store just before it renames the file, so a
    // checkpoint there means that only the rename is left. Ignore an unreadable file: the next
    // state sync removes it.
    let is_adopted =
        download_path.exists() && open_store(&download_path, options).is_ok_and(has_checkpoint);
    if is_adopted {
        match options.disk_access_mode {
            DiskAccess::ReadWrite => replace_state_file(dir)?,
            DiskAccess::ReadOnly => return Ok(download_path),
        }
    }
    Ok(dir.join(STATE_FILE))
}
