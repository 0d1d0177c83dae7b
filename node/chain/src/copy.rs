//! Takes over the state of other nodes instead of executing every block since the genesis.
//!
//! [`EpochWalk`] follows the epochs up to a block whose state a peer serves, and verifies that block. [`StateCopy`] then
//! takes the parts of its state, each verified against the state root, and writes them to a store of its own beside the
//! chain's. [`StateSync::adopt`] replaces the chain's store by it. Nothing else changes: what this node voted, sealed, promised and
//! staged stays, and consensus begins above the block.
//!
//! | step | what a crash after it leaves |
//! |---|---|
//! | parts are written, with the progress | the next process continues, if the state is still served |
//! | the block is in the block log, which begins there | a chain that fetches what it lacks, and does not vote before it is there |
//! | the copied store has a checkpoint | the adopted state: the next start lets it take the place of the chain's |
//! | it has taken that place | the adopted state |

mod writer;

use std::{
    fs,
    path::{Path, PathBuf},
};

use alloy_primitives::{B256, Bytes};
use axolotl_common::{Epoch, Height, PublicKey};
use axolotl_files::{At, remove_if_there, sync_dir};
use axolotl_ledger::{
    Block, Receipt, failures,
    snapshot::{Download, Part, PartCheck, PartError, PartRequest, Progress, VerifiedPart},
};
use axolotl_storage::{
    Access,
    block_log::BlockLogError,
    state_store::{LogTerm, Pending, StateStore},
};
use borsh::{BorshDeserialize, BorshSerialize};

use self::writer::CopyWriter;
use super::{
    Chain, Inner, RawBlock, StorageError, StorageOptions,
    error::RepairFault,
    follow::{FollowFault, Follower, begins_epoch},
    inner::receipts_of,
    open::{STATE_FILE, drop_staged, open_store},
};

/// The store of an unfinished copy in the data directory.
const COPY_FILE: &str = "copy.redb";

/// Why the answer of a peer is not used, or the copy cannot go on.
#[derive(Debug, thiserror::Error)]
pub enum CopyFault {
    /// A block does not follow: the fault of the peer.
    #[error(transparent)]
    Follow(#[from] FollowFault),
    /// The receipts are not those of the block: the fault of the peer.
    #[error(transparent)]
    Receipts(#[from] RepairFault),
    /// This node holds another final block at this height: one of the two chains is a fork.
    #[error("block {0} differs from this node's block: one of the two chains is a fork")]
    OtherChain(Height),
    /// The state is of an epoch whose keys may be anywhere by now.
    #[error("block {height} is from epoch {found}, but epoch {trusted} is in force")]
    OldEpoch {
        /// Height of the block.
        height: Height,
        /// Epoch that proves the block.
        found: Epoch,
        /// The newest epoch that this node knows of.
        trusted: Epoch,
    },
    /// A part of the state is wrong: the fault of the peer.
    #[error("invalid state chunk: {0}")]
    Part(#[from] PartError),
    /// The store of this node failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

impl CopyFault {
    /// Returns whether the peer that gave the answer is at fault.
    pub fn is_peer_fault(&self) -> bool {
        // An honest peer may have an old checkpoint, too.
        !matches!(self, Self::Storage(_) | Self::OldEpoch { .. })
    }
}

/// How far a copy has come, as the store keeps it.
#[derive(BorshSerialize, BorshDeserialize)]
struct Saved {
    height: u64,
    block: [u8; 32],
    /// The peer that serves the state.
    peer: Option<PublicKey>,
    download: Download,
}

/// A copy that the last process began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnfinishedCopy {
    /// Height of the block whose state it is.
    pub height: Height,
    /// The peer that served it: no other one has the state of the same block, as a rule.
    pub peer: Option<PublicKey>,
}

/// Follows the epochs up to a block whose state is to be copied.
#[derive(Debug)]
pub struct EpochWalk {
    chain: Chain,
    follower: Follower,
    /// Heights of the blocks that begin epochs.
    epochs: Vec<u64>,
    /// Hashes of the blocks that begin epochs, where they are known.
    expected: Option<Vec<B256>>,
    /// The peer that serves the state.
    peer: Option<PublicKey>,
    /// No state of an older epoch is taken.
    trusted: Epoch,
}

impl EpochWalk {
    /// Begins at the genesis.
    pub fn new(chain: Chain) -> Self {
        Self {
            follower: Follower::new(chain.spec().clone()),
            chain,
            epochs: Vec::new(),
            expected: None,
            peer: None,
            trusted: Epoch(0),
        }
    }

    /// Notes which peer serves the state, and the newest epoch that this node knows of from a side that it trusts: who has
    /// the keys of an older one can sign another future of it.
    pub fn of_peer(self, peer: PublicKey, trusted: Epoch) -> Self {
        Self {
            peer: Some(peer),
            trusted,
            ..self
        }
    }

    /// Takes those blocks only that an [`EpochSurvey`](super::EpochSurvey) has found.
    pub fn through(self, blocks: Vec<B256>) -> Self {
        Self {
            expected: Some(blocks),
            ..self
        }
    }

    /// Height of the last block that was followed.
    pub fn height(&self) -> Height {
        self.follower.tip().head.height()
    }

    /// Takes the next block that begins an epoch, and keeps it: other nodes will ask for it.
    ///
    /// # Errors
    /// When the block does not follow, this node holds another one at its height, or the disk fails.
    pub fn follow(&mut self, raw: &RawBlock) -> Result<(), CopyFault> {
        let block = self.follower.follow(raw)?;
        let next = self.epochs.len();
        let expected = self.expected.as_ref();
        if expected.is_some_and(|expected| expected.get(next) != Some(&block.hash())) {
            return Err(FollowFault::OutOfOrder(Height(block.header.number)).into());
        }
        self.chain.state_sync().keep_epoch_block(raw, &block)?;
        self.epochs.push(block.header.number);
        Ok(())
    }

    /// Takes the block whose state is served, with its receipts, and begins to copy that state, or continues an
    /// interrupted copy.
    ///
    /// # Errors
    /// When the block does not follow, is of too old an epoch, or the disk fails.
    pub fn copy(
        mut self,
        raw: &RawBlock,
        receipts: Option<&Bytes>,
    ) -> Result<StateCopy, CopyFault> {
        let (block, raw) = self.follower.end_at(raw)?;
        let height = block.header.number;
        let (epoch, trusted) = (
            raw.epoch_under(&self.follower.tip().head.validators),
            self.trusted,
        );
        if epoch < trusted {
            return Err(CopyFault::OldEpoch {
                height: Height(height),
                found: epoch,
                trusted,
            });
        }
        let begins_epoch = begins_epoch(&block.header, &raw.proof);
        if begins_epoch && self.epochs.last() != Some(&height) {
            self.epochs.push(height);
        }
        let receipts = receipts_of(&block, receipts)?;
        let path = self.chain.inner.dir.join(COPY_FILE);
        let (store, download) = self.chain.state_sync().open_copy(&path, &block)?;
        let batch_bytes = self.chain.inner.options.copy_batch_bytes;
        Ok(StateCopy {
            walk: self,
            receipts: receipts.or_else(|| block.transactions.is_empty().then(Vec::new)),
            block,
            raw,
            epoch,
            path,
            writer: CopyWriter::new(store, batch_bytes),
            download,
        })
    }
}

/// A copy of the state at one block.
#[derive(Debug)]
pub struct StateCopy {
    walk: EpochWalk,
    block: Block,
    raw: RawBlock,
    /// The newest epoch that proves the block.
    epoch: Epoch,
    /// `None` when the source has lost them.
    receipts: Option<Vec<Receipt>>,
    path: PathBuf,
    writer: CopyWriter,
    download: Download,
}

impl StateCopy {
    /// The chain that will adopt the state.
    pub(super) fn chain(&self) -> &Chain {
        &self.walk.chain
    }

    /// Height of the block.
    pub fn height(&self) -> Height {
        Height(self.block.header.number)
    }

    /// Adds the encoded failures of the block to its receipts, if they fit.
    pub fn add_failures(&mut self, encoded: &[u8]) {
        if let Some(receipts) = &mut self.receipts {
            failures::attach(receipts, encoded);
        }
    }

    /// The newest epoch that proves the block.
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Returns the progress of the copy.
    pub fn progress(&self) -> Progress {
        self.download.progress()
    }

    /// Returns whether the whole state is there.
    pub fn is_complete(&self) -> bool {
        self.download.is_complete()
    }

    /// Returns the next part to ask for; [`StateCopy::take`] or [`StateCopy::give_back`] ends the request.
    pub fn next_request(&mut self) -> Option<PartRequest> {
        self.download.next_request()
    }

    /// As [`StateCopy::next_request`], for a caller that verifies the answer on another thread, and then [accepts](Self::accept) it.
    pub fn next_check(&mut self) -> Option<PartCheck> {
        let request = self.download.next_request()?;
        self.download.check(&request)
    }

    /// Queues a request again that got no valid answer.
    pub fn give_back(&mut self, request: PartRequest) {
        self.download.give_back(request);
    }

    /// Verifies an answer and accepts it.
    ///
    /// # Errors
    /// When the answer is wrong, after which the request is still open, and as [`StateCopy::accept`].
    pub fn take(&mut self, request: &PartRequest, part: Part) -> Result<(), CopyFault> {
        if let Some(check) = self.download.check(request) {
            self.accept(check.verify(part)?)?;
        }
        Ok(())
    }

    /// Takes a verified answer. Waits for the disk only when a batch is full before the last one is written.
    ///
    /// # Errors
    /// When the disk fails. The copy is of no use then.
    pub fn accept(&mut self, part: VerifiedPart) -> Result<(), StorageError> {
        let (_, stored) = self.writer.store().base()?;
        let failed = std::cell::Cell::new(None);
        let has_code = |hash: &B256| {
            self.writer.has_code(&stored, hash).unwrap_or_else(|error| {
                failed.set(Some(error));
                false
            })
        };
        let diff = self.download.accept(part, &has_code);
        // While a view is held, the file cannot reuse the pages that it shows.
        drop(stored);
        self.writer.add(diff);
        if let Some(error) = failed.take() {
            return Err(error.into());
        }
        if self.writer.is_full() {
            self.start_write()?;
        }
        Ok(())
    }

    /// Writes what has arrived, with the progress; durable when this returns.
    ///
    /// # Errors
    /// As [`StateCopy::accept`].
    pub fn save(&mut self) -> Result<(), StorageError> {
        self.start_write()?;
        self.writer.wait()
    }

    fn start_write(&mut self) -> Result<(), StorageError> {
        let saved = Saved {
            height: self.block.header.number,
            block: self.block.hash().0,
            peer: self.walk.peer,
            download: self.download.clone(),
        };
        let progress = borsh::to_vec(&saved).expect("writing to a Vec does not fail");
        self.writer.start(progress)
    }
}

/// Stores the state that is copied from a peer, and adopts it. Returned by [`Chain::state_sync`].
#[derive(Clone, Copy, Debug)]
pub struct StateSync<'a> {
    pub(super) inner: &'a Inner,
}

impl StateSync<'_> {
    /// Returns which state was being copied when the last process ended.
    pub fn unfinished_copy(&self) -> Option<UnfinishedCopy> {
        let path = self.inner.dir.join(COPY_FILE);
        let saved = path.exists().then(|| self.read_copy(&path)).flatten();
        saved.map(|(_, saved)| UnfinishedCopy {
            height: Height(saved.height),
            peer: saved.peer,
        })
    }

    /// Replaces the state by a complete copy of a later block, which becomes the head. Returns `false`, and changes nothing,
    /// when the head is as high already, or stands in an epoch that the copied chain does not know: a forced record ended
    /// that chain below. The blocks between are missing afterwards; [`Backfill`](super::Backfill) adds them.
    ///
    /// Called on the thread that appends.
    ///
    /// # Errors
    /// Every error is final: the process must end.
    pub fn adopt(&self, copy: StateCopy) -> Result<bool, StorageError> {
        self.inner.check()?;
        let result = self.try_adopt(copy);
        self.inner.keep_failure(result)
    }

    /// Opens the store of a copy; `None` when it holds none, or is damaged.
    fn read_copy(&self, path: &Path) -> Option<(StateStore, Saved)> {
        let store = open_store(path, &self.inner.options).ok()?;
        let store = store
            .with_addresses(Some(self.inner.layers.store().has_addresses()))
            .ok()?;
        let progress = store.copy_progress().ok().flatten()?;
        let saved = Saved::try_from_slice(&progress).ok()?;
        Some((store, saved))
    }

    /// Opens the store for the copy of the state at a block, and continues where an earlier process ended.
    fn open_copy(
        &self,
        path: &Path,
        block: &Block,
    ) -> Result<(StateStore, Download), StorageError> {
        if path.exists() {
            if let Some((store, mut saved)) = self.read_copy(path)
                && saved.block == block.hash().0
            {
                saved.download.restart();
                return Ok((store, saved.download));
            }
            remove_if_there(path)?;
        }
        let store = open_store(path, &self.inner.options)?;
        let store = store.with_addresses(Some(self.inner.layers.store().has_addresses()))?;
        Ok((store, Download::new(block.header.state_root)))
    }

    /// Writes a block that begins an epoch to the log, unless this node has it: then with its receipts, which are missing
    /// here.
    fn keep_epoch_block(&self, raw: &RawBlock, block: &Block) -> Result<(), CopyFault> {
        let height = Height(block.header.number);
        // Nor is it added with the older blocks meanwhile: without receipts it would take the place of that one.
        let _oldest_stays = self.inner.oldest_moves.lock();
        // The tip stays where it is, so that consensus does not append the same block meanwhile.
        let _tip_stays = self.inner.tip_lock.read();
        let is_ours = height <= self.inner.tip().head.height();
        let own = match self.inner.blocks.read(height) {
            Ok(own) => own,
            // Below the tip it is replaced with its receipts, by what looks for damage; above it was never written.
            Err(BlockLogError::Damaged { .. }) if is_ours => return Ok(()),
            Err(BlockLogError::Damaged { .. }) => None,
            Err(error) => return Err(StorageError::from(error).into()),
        };
        match own {
            Some(own) if own.block() == &raw.block[..] => Ok(()),
            Some(_) if is_ours => Err(CopyFault::OtherChain(height)),
            _ => Ok(self.keep_block(raw, block, None)?),
        }
    }

    /// Writes a block to the log that this node did not execute.
    fn keep_block(
        &self,
        raw: &RawBlock,
        block: &Block,
        receipts: Option<&[Receipt]>,
    ) -> Result<(), StorageError> {
        for signed in &raw.records {
            self.inner.records.lock().put_if_absent(signed)?;
        }
        if let Some(signed) = raw.proof.record() {
            self.inner.records.lock().put_if_absent(signed)?;
        }
        self.inner
            .log_block(block, &raw.block, &raw.proof, receipts)
    }

    fn try_adopt(&self, mut copy: StateCopy) -> Result<bool, StorageError> {
        self.inner.publish()?;
        let oldest_moves = self.inner.oldest_moves.lock();
        // Before the lock of the tip, as everywhere.
        let mut checkpointer = self.inner.checkpointer.lock();
        checkpointer.join()?;
        let tip_moves = self.inner.tip_lock.write();
        let (height, own, tip) = (
            copy.height(),
            self.inner.tip(),
            copy.walk.follower.tip().clone(),
        );
        if height <= own.head.height() || !tip.has_passed(&own) {
            drop(copy.writer);
            remove_if_there(&copy.path)?;
            return Ok(false);
        }
        copy.save()?;
        let store = copy.writer.store();
        // A record that both chains hold may be signed by a later authority here than there.
        let tip = tip.knowing(own.head.generation);
        self.keep_block(&copy.raw, &copy.block, copy.receipts.as_deref())?;
        self.inner.blocks.sync()?;
        self.inner.blocks.sync_index()?;
        self.inner.blocks.set_oldest(height)?;

        let mut last = Pending::default();
        last.add(copy.download.finish());
        last.epochs = copy.walk.epochs;
        let logs = LogTerm::of_receipts(copy.receipts.as_deref().unwrap_or_default());
        last.index(tip.head.hash, height.0, &copy.block.transactions, &logs);
        if store.has_addresses() {
            last.index_addresses(height.0, &copy.block.transactions);
        }
        let checkpoint = tip.checkpoint(
            &self.inner.spec,
            self.inner.checkpoints().log_position(height),
        );
        store.commit(&last, &checkpoint)?;
        replace_state(&self.inner.dir)?;

        let (_, base) = store.base()?;
        self.inner.layers.replace(store, base);
        self.inner.has_state();
        checkpointer.restart(height.0);
        self.inner.set_tip(tip);
        drop(tip_moves);
        drop(checkpointer);
        drop(oldest_moves);
        drop_staged(self.inner)?;
        tracing::info!(%height, "state sync complete; backfilling older blocks in the background");
        self.inner.publish()?;
        Ok(true)
    }
}

/// Lets the copied store take the place of the chain's.
fn replace_state(dir: &Path) -> Result<(), StorageError> {
    let state = dir.join(STATE_FILE);
    fs::rename(dir.join(COPY_FILE), &state).at("replace", &state)?;
    Ok(sync_dir(dir)?)
}

/// Completes an adoption that a crash has interrupted after the copied store had its checkpoint. Returns the path of the chain's store.
pub(super) fn finish_adoption(
    dir: &Path,
    options: &StorageOptions,
) -> Result<PathBuf, StorageError> {
    let path = dir.join(COPY_FILE);
    // An unreadable copy is removed when the next one begins.
    let has_checkpoint = |store: StateStore| {
        store
            .base()
            .is_ok_and(|(checkpoint, _)| checkpoint.is_some())
    };
    if path.exists() && open_store(&path, options).is_ok_and(has_checkpoint) {
        match options.access {
            Access::ReadWrite => replace_state(dir)?,
            Access::ReadOnly => return Ok(path),
        }
    }
    Ok(dir.join(STATE_FILE))
}
