//! Snapshot files: the state of a chain at one block, the *target block*, with its proofs and
//! optionally the older blocks.
//!
//! A file is a recorded state sync: the requests of a joining node in their order, each with its
//! answer. So the same code verifies and adopts a state, whether it comes from a peer or a file.
//! Every command connects a *source* of answers to a *sink*:
//!
//! | command | source | sink |
//! |---|---|---|
//! | export | the chain, whose answers are recorded | a check that stores nothing |
//! | stream | the same, while the node runs | the same check, which skips the older blocks |
//! | verify | the file | the same check |
//! | import | the file | the store of a new node |
//!
//! A file holds nothing of the node that made it: no key, volume ID, vote, seal or promise.
//!
//! The check needs the memory of one record of the file, and 32 bytes for each distinct contract
//! code in the state.

mod check;
mod format;
mod recorder;
#[cfg(test)]
mod tests;

use std::{
    io::{self, Read, Seek, Write},
    sync::Arc,
};

use alloy_primitives::{B256, Bytes};
use axolotl_common::{Height, SignedRecord};
use axolotl_files::hint;
use axolotl_ledger::{
    ChainSpec, read_header,
    snapshot::{Part, PartRequest, Progress, StatePartError},
};

use self::{
    check::{ProvenEpochs, SnapshotEpochVerifier},
    format::{
        RecordReader, RevertReasonsByHeight, SnapshotFileBlock, SnapshotTotals, VERSION,
        with_failures,
    },
    recorder::SnapshotRecorder,
};
use super::{
    Backfill, Chain, HistoryVerifier, RawBlock, RepairFault, SnapshotAnswer, SnapshotRequest,
    StateSyncDownload, StateSyncEpochWalk, StateSyncFault, StorageError, UnverifiedBlock,
    ancestry::CertificateVerification,
};

/// Why a file cannot be made, verified or imported.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotFileError {
    /// The file is not a snapshot.
    #[error("it is not a snapshot of a chain; use a file created by `axolotl snapshot export`")]
    NotASnapshot,
    /// The file has a format version that this program cannot read.
    #[error(
        "it has format version {0}, and this program reads versions up to {VERSION}; use the release that created it, or a newer one"
    )]
    Version(u32),
    /// The file holds the state of another chain.
    #[error(
        "it belongs to the chain with genesis block {found}, not {expected}; use that chain's genesis document"
    )]
    OtherChain {
        /// Hash of block 0 in the file.
        found: B256,
        /// Hash of block 0 of this chain.
        expected: B256,
    },
    /// The file ends prematurely, after this many bytes.
    #[error("it is truncated after {0} bytes; copy it again, or export again")]
    Truncated(u64),
    /// The file is corrupt, in the header or record that starts at this offset.
    #[error("it is damaged at byte {0}; copy it again, or export again")]
    Damaged(u64),
    /// The contents are not proven by the validators.
    #[error("it does not match what the validators finalised: {0}; use another file")]
    Unproven(StateSyncFault),
    /// The chain has no checkpoint above the genesis.
    #[error("the chain has no block yet; export it after the first block")]
    NoBlocks,
    /// This node lacks a block.
    #[error(
        "block {0} is missing or damaged on this node; start the node so that it fetches the block from its peers, and export again"
    )]
    MissingBlock(Height),
    /// This node lacks blocks that prove the epochs.
    #[error(
        "this node lacks blocks that define the validator set of an epoch; export from another node of the chain"
    )]
    MissingEpochs,
    /// The state of this node is damaged.
    #[error(
        "the state of this node is damaged: {0}; start the node so that it rebuilds its state, and export again"
    )]
    DamagedState(StateSyncFault),
    /// The chain on disk failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The file cannot be read.
    #[error("it cannot be read: {0}")]
    Read(io::Error),
    /// The file cannot be written.
    #[error("it cannot be written: {0}{advice}", advice = hint(.0))]
    Write(io::Error),
}

impl From<StateSyncFault> for SnapshotFileError {
    fn from(fault: StateSyncFault) -> Self {
        match fault {
            StateSyncFault::Storage(error) => error.into(),
            fault => Self::Unproven(fault),
        }
    }
}

/// Contents of a verified file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotContents {
    /// Height of the block whose state the file holds.
    pub height: Height,
    /// Hash of that block.
    pub block_hash: B256,
    pub state_root: B256,
    /// Number of accounts.
    pub accounts: u64,
    /// Number of storage slots in all accounts.
    pub storage_slots: u64,
    /// Number of blocks that begin epochs.
    pub epoch_start_block_count: u64,
    /// Number of consecutive blocks, with their receipts, directly below the block at `height`.
    pub older_block_count: u64,
}

impl SnapshotContents {
    /// Returns the height from which on the file holds every block.
    pub fn oldest_block(&self) -> Height {
        Height(self.height.0 - self.older_block_count)
    }
}

/// Progress of an export.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExportProgress {
    /// Height of the block whose state is written.
    pub snapshot_height: Height,
    /// How much of the state is written.
    pub state_progress: Progress,
    /// Number of older blocks that are written so far.
    pub written_older_block_count: u64,
}

/// The first stage of a sink, which follows the epochs up to the target block.
trait EpochBlockSink {
    /// The next stage.
    type State: StatePartSink;

    /// Returns the height of the last block that was followed.
    fn height(&self) -> Height;

    /// Verifies the next block that begins an epoch.
    fn follow(&mut self, block: &RawBlock) -> Result<(), StateSyncFault>;

    /// Verifies the target block and its receipts, and proceeds to its state.
    fn copy(
        self,
        target: &RawBlock,
        receipts: Option<&Bytes>,
    ) -> Result<Self::State, StateSyncFault>;
}

/// The second stage of a sink, which receives the parts of the state.
trait StatePartSink {
    /// The next stage.
    type Older: OlderBlockSink;

    /// Receives the failures of the target block. They cannot be verified, so a sink that stores
    /// nothing ignores them.
    fn add_failures(&mut self, _encoded: &[u8]) {}

    /// Returns the next part to request, or `None` when the state is complete.
    fn next_request(&mut self) -> Option<PartRequest>;

    /// Verifies and accepts the answer to a request.
    fn take(&mut self, request: &PartRequest, part: Part) -> Result<(), StateSyncFault>;

    fn progress(&self) -> Progress;

    /// Proceeds to the older blocks, once the state is complete.
    fn finish(self) -> Result<Self::Older, StateSyncFault>;
}

/// The last stage of a sink, which receives the blocks below the target block, newest batch first.
trait OlderBlockSink {
    /// Adds a batch of blocks, which ascend and end directly below the previous batch.
    fn add(&mut self, blocks: &[UnverifiedBlock]) -> Result<(), StorageError>;
}

impl EpochBlockSink for StateSyncEpochWalk {
    type State = StateSyncDownload;

    fn height(&self) -> Height {
        Self::height(self)
    }

    fn follow(&mut self, block: &RawBlock) -> Result<(), StateSyncFault> {
        Self::follow(self, block)
    }

    fn copy(
        self,
        target: &RawBlock,
        receipts: Option<&Bytes>,
    ) -> Result<StateSyncDownload, StateSyncFault> {
        Self::start_download(self, target, receipts)
    }
}

impl StatePartSink for StateSyncDownload {
    type Older = Backfill;

    fn add_failures(&mut self, encoded: &[u8]) {
        Self::add_failures(self, encoded);
    }

    fn next_request(&mut self) -> Option<PartRequest> {
        Self::next_request(self)
    }

    fn take(&mut self, request: &PartRequest, part: Part) -> Result<(), StateSyncFault> {
        Self::take(self, request, part)
    }

    fn progress(&self) -> Progress {
        Self::progress(self)
    }

    fn finish(self) -> Result<Backfill, StateSyncFault> {
        let chain = self.chain().clone();
        chain.state_sync().adopt(self)?;
        Ok(Backfill::with_certificate_verification(
            chain,
            CertificateVerification::All,
        )?)
    }
}

impl OlderBlockSink for Backfill {
    fn add(&mut self, blocks: &[UnverifiedBlock]) -> Result<(), StorageError> {
        Self::add(self, blocks)
    }
}

/// Supplies the contents of a snapshot, from a file or from a chain. The methods must be called in
/// the order of the file's records.
trait SnapshotFileSource {
    /// Returns the answer to a request of the state sync protocol.
    fn ask(&mut self, request: SnapshotRequest) -> Result<SnapshotAnswer, SnapshotFileError>;

    /// Returns the encoded receipts of the target block.
    fn receipts(&mut self, target_height: Height) -> Result<Option<Vec<u8>>, SnapshotFileError>;

    /// Returns the next batch of older blocks in ascending order. It is empty after the last batch.
    fn older(&mut self) -> Result<Vec<SnapshotFileBlock>, SnapshotFileError>;

    /// Returns the failures of the blocks whose receipts were returned last.
    fn failures(&mut self) -> Result<RevertReasonsByHeight, SnapshotFileError>;

    /// Ends the snapshot. `counts` says how much the sink has received.
    fn end(&mut self, counts: SnapshotTotals) -> Result<(), SnapshotFileError>;
}

/// Runs a state sync and a backfill from `source` into the sink that starts with `walk`. Requests
/// are made one at a time, so that their order is the same for the writer and reader of a file.
fn transfer(
    source: &mut impl SnapshotFileSource,
    walk: impl EpochBlockSink,
    report: &mut dyn FnMut(ExportProgress),
) -> Result<SnapshotContents, SnapshotFileError> {
    let (target, epoch_block_count, mut state_sink) = transfer_target_block(source, walk)?;
    let height = target.proof.height();
    if let Some(encoded) = source.failures()?.get(&height) {
        state_sink.add_failures(encoded);
    }

    // Transfer the state.
    while let Some(part_request) = state_sink.next_request() {
        let request = SnapshotRequest::Part {
            target_height: height,
            part: part_request.clone(),
        };
        let SnapshotAnswer::Part(part) = source.ask(request)? else {
            return Err(wrong_answer_kind());
        };
        state_sink.take(&part_request, part)?;

        report(ExportProgress {
            snapshot_height: height,
            state_progress: state_sink.progress(),
            written_older_block_count: 0,
        });
    }
    let complete_state = state_sink.progress();
    let mut counts = SnapshotTotals {
        accounts: complete_state.received_accounts,
        storage_slots: complete_state.received_slots,
        epoch_start_block_count: epoch_block_count,
        older_block_count: 0,
    };

    // Transfer the older blocks.
    let mut block_sink = state_sink.finish()?;
    loop {
        let batch = source.older()?;
        if batch.is_empty() {
            break;
        }
        counts.older_block_count += batch.len() as u64;

        let blocks = with_failures(batch, source.failures()?);
        block_sink.add(&blocks).map_err(|error| match error {
            // `Repair` means that a block failed verification. Report that as a bad snapshot, not
            // as a failure of this node's storage.
            refusal @ StorageError::Repair { .. } => SnapshotFileError::Unproven(refusal.into()),
            error => error.into(),
        })?;

        report(ExportProgress {
            snapshot_height: height,
            state_progress: complete_state,
            written_older_block_count: counts.older_block_count,
        });
    }
    source.end(counts)?;

    let header = read_header(&target.encoded_block)
        .map_err(|why| StateSyncFault::from(RepairFault::from(why)))?;
    Ok(SnapshotContents {
        height,
        block_hash: header.hash_slow(),
        state_root: header.state_root,
        accounts: counts.accounts,
        storage_slots: counts.storage_slots,
        epoch_start_block_count: counts.epoch_start_block_count,
        older_block_count: counts.older_block_count,
    })
}

/// Verifies the target block, starting from the genesis. Returns that block, the number of blocks
/// that begin epochs, and the sink for the state.
fn transfer_target_block<W: EpochBlockSink>(
    source: &mut impl SnapshotFileSource,
    mut walk: W,
) -> Result<(RawBlock, u64, W::State), SnapshotFileError> {
    let target = match source.ask(SnapshotRequest::Head(None))? {
        SnapshotAnswer::Head(block) => RawBlock::from(block),
        _ => return Err(wrong_answer_kind()),
    };
    let height = target.proof.height();

    let epoch_block_count = transfer_epoch_blocks(source, &mut walk, height)?;
    let receipts = source.receipts(height)?.map(Bytes::from);
    let state_sink = walk.copy(&target, receipts.as_ref())?;
    Ok((target, epoch_block_count, state_sink))
}

/// Passes all blocks that begin epochs from `source` to `walk`, and returns their number.
fn transfer_epoch_blocks(
    source: &mut impl SnapshotFileSource,
    walk: &mut impl EpochBlockSink,
    target_height: Height,
) -> Result<u64, SnapshotFileError> {
    let mut block_count = 0;
    loop {
        let request = SnapshotRequest::Epochs {
            target_height,
            last_known_epoch_block: walk.height(),
        };
        let SnapshotAnswer::Epochs(blocks) = source.ask(request)? else {
            return Err(wrong_answer_kind());
        };
        if blocks.is_empty() {
            return Ok(block_count);
        }

        for block in blocks {
            walk.follow(&block.into())?;
            block_count += 1;
        }
    }
}

/// Returns the error for an answer that is of another kind than its request.
fn wrong_answer_kind() -> SnapshotFileError {
    SnapshotFileError::Unproven(StatePartError::Kind.into())
}

/// Verifies a file. Needs no data directory, and reads the file once, sequentially.
///
/// # Errors
/// If the file is damaged, belongs to another chain, or is not proven by the chain's validators.
pub fn verify_snapshot(
    spec: &Arc<ChainSpec>,
    file: &mut dyn Read,
) -> Result<SnapshotContents, SnapshotFileError> {
    let (contents, _) = verify_file(spec, file)?;
    Ok(contents)
}

/// Verifies a file like [`verify_snapshot`]. Also returns the records of all epochs after the
/// genesis, in ascending order.
///
/// # Errors
/// As [`verify_snapshot`].
pub fn verify_epochs(
    spec: &Arc<ChainSpec>,
    file: &mut dyn Read,
) -> Result<(SnapshotContents, Vec<SignedRecord>), SnapshotFileError> {
    let (contents, proven) = verify_file(spec, file)?;
    Ok((contents, proven.records))
}

/// Verifies a file like [`verify_snapshot`]. Also returns a verifier for the blocks that follow the
/// snapshot.
///
/// # Errors
/// As [`verify_snapshot`].
pub fn verify_history(
    spec: &Arc<ChainSpec>,
    file: &mut dyn Read,
) -> Result<(SnapshotContents, HistoryVerifier), SnapshotFileError> {
    let (contents, proven) = verify_file(spec, file)?;
    Ok((contents, HistoryVerifier(proven.epoch_verifier)))
}

/// Verifies a file like [`verify_history`], but does not read its older blocks.
///
/// # Errors
/// As [`verify_snapshot`].
pub fn verify_state(
    spec: &Arc<ChainSpec>,
    file: &mut dyn Read,
) -> Result<HistoryVerifier, SnapshotFileError> {
    let source = RecordReader::new(file, spec.genesis_block_hash())?;
    let mut proven = ProvenEpochs::new(spec);
    let check = SnapshotEpochVerifier::new(spec.clone(), &mut proven);

    transfer(&mut StateOnlySnapshotSource(source), check, &mut |_| {})?;
    Ok(HistoryVerifier(proven.epoch_verifier))
}

/// Verifies only the start of a file: its epochs and its target block, but not the state.
///
/// # Errors
/// As [`verify_snapshot`].
pub fn verify_target_block(
    spec: &Arc<ChainSpec>,
    file: &mut dyn Read,
) -> Result<HistoryVerifier, SnapshotFileError> {
    let mut source = RecordReader::new(file, spec.genesis_block_hash())?;
    let mut proven = ProvenEpochs::new(spec);
    let check = SnapshotEpochVerifier::new(spec.clone(), &mut proven);

    transfer_target_block(&mut source, check)?;
    Ok(HistoryVerifier(proven.epoch_verifier))
}

/// Returns how many older blocks a file has according to its last record, or `None` if that record
/// is missing or damaged.
pub fn older_blocks_in(file: impl Read + Seek) -> Option<u64> {
    Some(format::read_totals(file)?.older_block_count)
}

/// Passes the blocks of a file to `on_batch` until that returns `false`: first the block whose
/// state the file holds, then ever older batches. Only checksums are verified.
///
/// # Errors
/// If the file is damaged, or belongs to another chain.
pub fn read_snapshot_blocks(
    spec: &ChainSpec,
    file: &mut dyn Read,
    on_batch: &mut dyn FnMut(Vec<UnverifiedBlock>) -> bool,
) -> Result<(), SnapshotFileError> {
    let mut source = RecordReader::new(file, spec.genesis_block_hash())?;
    let (target_block, target_failures) = source.read_target_block()?;
    let mut batch = source.skip_state()?;

    let mut wants_more = on_batch(with_failures(vec![target_block], target_failures));
    while wants_more && !batch.is_empty() {
        wants_more = on_batch(with_failures(batch, source.failures()?));
        batch = source.older()?;
    }
    Ok(())
}

/// Wraps a source so that it ends after the state, and its older blocks stay unread.
struct StateOnlySnapshotSource<S>(S);

impl<S: SnapshotFileSource> SnapshotFileSource for StateOnlySnapshotSource<S> {
    fn ask(&mut self, request: SnapshotRequest) -> Result<SnapshotAnswer, SnapshotFileError> {
        self.0.ask(request)
    }

    fn receipts(&mut self, target_height: Height) -> Result<Option<Vec<u8>>, SnapshotFileError> {
        self.0.receipts(target_height)
    }

    fn older(&mut self) -> Result<Vec<SnapshotFileBlock>, SnapshotFileError> {
        Ok(Vec::new())
    }

    fn failures(&mut self) -> Result<RevertReasonsByHeight, SnapshotFileError> {
        self.0.failures()
    }

    fn end(&mut self, _: SnapshotTotals) -> Result<(), SnapshotFileError> {
        Ok(())
    }
}

/// Verifies a whole file. Returns its contents, and the epochs that it proves.
fn verify_file(
    spec: &Arc<ChainSpec>,
    file: &mut dyn Read,
) -> Result<(SnapshotContents, ProvenEpochs), SnapshotFileError> {
    let mut source = RecordReader::new(file, spec.genesis_block_hash())?;
    let mut proven = ProvenEpochs::new(spec);
    let check = SnapshotEpochVerifier::new(spec.clone(), &mut proven);

    let contents = transfer(&mut source, check, &mut |_| {})?;
    Ok((contents, proven))
}

/// Exports and imports snapshot files. Returned by [`Chain::snapshots`].
#[derive(Clone, Copy, Debug)]
pub struct SnapshotFiles<'a> {
    pub(super) chain: &'a Chain,
}

impl SnapshotFiles<'_> {
    /// Writes the state of the last checkpoint and its proofs to a file, and verifies them while
    /// writing. `with_blocks` adds every older block that this node holds. The caller must sync the
    /// file to disk.
    ///
    /// # Errors
    /// If the chain cannot be read or the file cannot be written. The file must be discarded then.
    pub fn export(
        &self,
        file: &mut dyn Write,
        with_blocks: bool,
        report: &mut dyn FnMut(ExportProgress),
    ) -> Result<SnapshotContents, SnapshotFileError> {
        let mut proven = ProvenEpochs::new(self.chain.spec());
        let check = SnapshotEpochVerifier::new(self.chain.spec().clone(), &mut proven);
        self.write_snapshot(file, with_blocks, check, report)
    }

    /// Writes a snapshot like [`Self::export`], from a running node. Verifying the older blocks is
    /// most of the work, so that is left to the receiver of the stream.
    ///
    /// # Errors
    /// As [`Self::export`].
    pub fn stream(
        &self,
        stream: &mut dyn Write,
        with_blocks: bool,
    ) -> Result<SnapshotContents, SnapshotFileError> {
        let mut proven = ProvenEpochs::new(self.chain.spec());
        let check = SnapshotEpochVerifier::new(self.chain.spec().clone(), &mut proven)
            .skipping_older_blocks();
        self.write_snapshot(stream, with_blocks, check, &mut |_| {})
    }

    fn write_snapshot(
        &self,
        file: &mut dyn Write,
        with_blocks: bool,
        check: SnapshotEpochVerifier<'_>,
        report: &mut dyn FnMut(ExportProgress),
    ) -> Result<SnapshotContents, SnapshotFileError> {
        let mut recorder = SnapshotRecorder::new(self.chain, file, with_blocks)?;
        transfer(&mut recorder, check, report).map_err(|error| match error {
            // The answers come from this node, so a failed check means that its data is damaged.
            SnapshotFileError::Unproven(fault) => SnapshotFileError::DamagedState(fault),
            error => error,
        })
    }

    /// Adopts the state and the blocks of a file. The chain must have no block yet.
    ///
    /// # Errors
    /// If the file fails the checks of [`verify_snapshot`], or the disk fails. The chain must be
    /// discarded then.
    pub fn import(&self, file: &mut dyn Read) -> Result<SnapshotContents, SnapshotFileError> {
        let mut source = RecordReader::new(file, self.chain.spec().genesis_block_hash())?;
        let walk = StateSyncEpochWalk::new(self.chain.clone());
        transfer(&mut source, walk, &mut |_| {})
    }

    /// Imports a file like [`Self::import`], but without its older blocks.
    ///
    /// # Errors
    /// As [`Self::import`].
    pub fn import_state(&self, file: &mut dyn Read) -> Result<SnapshotContents, SnapshotFileError> {
        let source = RecordReader::new(file, self.chain.spec().genesis_block_hash())?;
        let walk = StateSyncEpochWalk::new(self.chain.clone());
        transfer(&mut StateOnlySnapshotSource(source), walk, &mut |_| {})
    }
}
