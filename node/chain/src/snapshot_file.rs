//! The state of a chain in a file, with the proofs that a node gets which copies it from a peer.
//!
//! A file is a recorded copy: the requests of a copying node in their order, each with its answer. So there is one way to
//! take over a state, and one to verify it, whatever it comes from:
//!
//! | command | answers come from | they go to |
//! |---|---|---|
//! | export | the chain, and are recorded | a check that keeps nothing |
//! | stream | the same, while the node runs | the same check, without the older blocks |
//! | verify | the file | the same check |
//! | import | the file | the store of a new node |
//!
//! A file holds nothing of the node that made it: no key, volume id, vote, seal or promise.
//!
//! The check takes the memory of one record, and 32 bytes for each different code in the state.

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
    snapshot::{Part, PartError, PartRequest, Progress},
};

use self::{
    check::{EpochCheck, Proven},
    format::{Counts, Failures, OldBlock, RecordReader, VERSION, with_failures},
    recorder::Recorder,
};
use super::{
    Backfill, Chain, CopyFault, EpochWalk, History, RawBlock, RepairFault, Replacement,
    SnapshotAnswer, SnapshotRequest, StateCopy, StorageError, ancestry::Certificates,
};

/// Why a file cannot be made, verified or imported.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotFileError {
    /// The file is something else.
    #[error("it is not a snapshot of a chain; use a file created by `axolotl snapshot export`")]
    NoSnapshot,
    /// A program with another format wrote it.
    #[error(
        "it has format version {0}, and this program reads versions up to {VERSION}; use the release that created it, or a newer one"
    )]
    Version(u32),
    /// It is the state of another chain.
    #[error(
        "it belongs to the chain with genesis block {found}, not {expected}; use that chain's genesis document"
    )]
    OtherChain {
        /// Hash of block 0 in the file.
        found: B256,
        /// Hash of block 0 of this chain.
        expected: B256,
    },
    /// The file is shorter than it was.
    #[error("it is truncated after {0} bytes; copy it again, or export again")]
    Truncated(u64),
    /// The file was changed.
    #[error("it is damaged at byte {0}; copy it again, or export again")]
    Damaged(u64),
    /// The contents are not proven by the validators.
    #[error("it does not match what the validators finalised: {0}; use another file")]
    Unproven(CopyFault),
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
    DamagedState(CopyFault),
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

impl From<CopyFault> for SnapshotFileError {
    fn from(fault: CopyFault) -> Self {
        match fault {
            CopyFault::Storage(error) => error.into(),
            fault => Self::Unproven(fault),
        }
    }
}

/// Contents of a verified file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotContents {
    /// Height of the block whose state it holds.
    pub height: Height,
    /// Hash of that block.
    pub block: B256,
    /// Root of the state.
    pub state_root: B256,
    /// Accounts.
    pub accounts: u64,
    /// Slots of all accounts.
    pub slots: u64,
    /// Blocks that begin epochs.
    pub epochs: u64,
    /// Blocks below, with their receipts; they end right below the block.
    pub older_blocks: u64,
}

impl SnapshotContents {
    /// Returns its lowest block.
    pub fn oldest_block(&self) -> Height {
        Height(self.height.0 - self.older_blocks)
    }
}

/// Progress of an export.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExportProgress {
    /// Height of the block whose state is written.
    pub height: Height,
    /// How much of the state is written.
    pub state: Progress,
    /// Older blocks that are written.
    pub older_blocks: u64,
}

/// Follows the epochs up to the block whose state is copied.
trait Walk {
    type State: TakeState;

    fn height(&self) -> Height;
    fn follow(&mut self, block: &RawBlock) -> Result<(), CopyFault>;
    fn copy(self, head: &RawBlock, receipts: Option<&Bytes>) -> Result<Self::State, CopyFault>;
}

/// Takes the parts of a state.
trait TakeState {
    type Older: TakeOlder;

    /// Takes the failures of the block whose state it is. Nothing proves them, so a check has no use for them.
    fn add_failures(&mut self, _encoded: &[u8]) {}
    fn next_request(&mut self) -> Option<PartRequest>;
    fn take(&mut self, request: &PartRequest, part: Part) -> Result<(), CopyFault>;
    fn progress(&self) -> Progress;
    /// Ends the copy when every part was taken.
    fn finish(self) -> Result<Self::Older, CopyFault>;
}

/// Takes the blocks below, the newest first.
trait TakeOlder {
    /// Takes blocks in the order of their heights, which end right below those taken before.
    fn add(&mut self, blocks: &[Replacement]) -> Result<(), StorageError>;
}

impl Walk for EpochWalk {
    type State = StateCopy;

    fn height(&self) -> Height {
        Self::height(self)
    }

    fn follow(&mut self, block: &RawBlock) -> Result<(), CopyFault> {
        Self::follow(self, block)
    }

    fn copy(self, head: &RawBlock, receipts: Option<&Bytes>) -> Result<StateCopy, CopyFault> {
        Self::copy(self, head, receipts)
    }
}

impl TakeState for StateCopy {
    type Older = Backfill;

    fn add_failures(&mut self, encoded: &[u8]) {
        Self::add_failures(self, encoded);
    }

    fn next_request(&mut self) -> Option<PartRequest> {
        Self::next_request(self)
    }

    fn take(&mut self, request: &PartRequest, part: Part) -> Result<(), CopyFault> {
        Self::take(self, request, part)
    }

    fn progress(&self) -> Progress {
        Self::progress(self)
    }

    fn finish(self) -> Result<Backfill, CopyFault> {
        let chain = self.chain().clone();
        chain.state_sync().adopt(self)?;
        Ok(Backfill::with(chain, Certificates::Verified)?)
    }
}

impl TakeOlder for Backfill {
    fn add(&mut self, blocks: &[Replacement]) -> Result<(), StorageError> {
        Self::add(self, blocks)
    }
}

/// Gives what a copying node asks for.
trait Source {
    fn ask(&mut self, request: SnapshotRequest) -> Result<SnapshotAnswer, SnapshotFileError>;
    /// Returns the receipts of the block whose state is copied.
    fn receipts(&mut self, head: Height) -> Result<Option<Vec<u8>>, SnapshotFileError>;
    /// Returns the next older blocks, in the order of their heights; none after the last.
    fn older(&mut self) -> Result<Vec<OldBlock>, SnapshotFileError>;
    /// Returns the failures of the blocks whose receipts came last, by height.
    fn failures(&mut self) -> Result<Failures, SnapshotFileError>;
    /// Ends the copy, after so much was taken.
    fn end(&mut self, counts: Counts) -> Result<(), SnapshotFileError>;
}

/// Copies a state as a node does that is far behind, one request after the other.
fn copy(
    source: &mut impl Source,
    mut walk: impl Walk,
    report: &mut dyn FnMut(ExportProgress),
) -> Result<SnapshotContents, SnapshotFileError> {
    let head = match source.ask(SnapshotRequest::Head(None))? {
        SnapshotAnswer::Head(head) => RawBlock::from(head),
        _ => return Err(other_kind()),
    };
    let height = head.proof.height();
    let mut counts = Counts::default();
    loop {
        let after = walk.height();
        let request = SnapshotRequest::Epochs {
            head: height,
            after,
        };
        let SnapshotAnswer::Epochs(blocks) = source.ask(request)? else {
            return Err(other_kind());
        };
        if blocks.is_empty() {
            break;
        }
        for block in blocks {
            walk.follow(&block.into())?;
            counts.epochs += 1;
        }
    }
    let receipts = source.receipts(height)?.map(Bytes::from);
    let mut state = walk.copy(&head, receipts.as_ref())?;
    if let Some(encoded) = source.failures()?.get(&height) {
        state.add_failures(encoded);
    }
    while let Some(request) = state.next_request() {
        let part = request.clone();
        let asked = SnapshotRequest::Part { head: height, part };
        let SnapshotAnswer::Part(part) = source.ask(asked)? else {
            return Err(other_kind());
        };
        state.take(&request, part)?;
        report(ExportProgress {
            height,
            state: state.progress(),
            older_blocks: 0,
        });
    }
    let taken = state.progress();
    (counts.accounts, counts.slots) = (taken.accounts, taken.slots);
    let mut older = state.finish()?;
    loop {
        let blocks = source.older()?;
        if blocks.is_empty() {
            break;
        }
        counts.older_blocks += blocks.len() as u64;
        let blocks = with_failures(blocks, source.failures()?);
        older.add(&blocks).map_err(|error| match error {
            StorageError::Repair { height, why } => {
                SnapshotFileError::Unproven(StorageError::Repair { height, why }.into())
            }
            error => error.into(),
        })?;
        report(ExportProgress {
            height,
            state: taken,
            older_blocks: counts.older_blocks,
        });
    }
    source.end(counts)?;
    let header = read_header(&head.block).map_err(|why| CopyFault::from(RepairFault::from(why)))?;
    Ok(SnapshotContents {
        height,
        block: header.hash_slow(),
        state_root: header.state_root,
        accounts: counts.accounts,
        slots: counts.slots,
        epochs: counts.epochs,
        older_blocks: counts.older_blocks,
    })
}

/// The answer is of another kind than the request.
fn other_kind() -> SnapshotFileError {
    SnapshotFileError::Unproven(PartError::Kind.into())
}

/// Verifies a file. Needs no data directory, and reads the file once, from its beginning to its end.
///
/// # Errors
/// When the file is damaged, of another chain, or not proven by the validators of its chain.
pub fn verify_snapshot(
    spec: &Arc<ChainSpec>,
    file: &mut dyn Read,
) -> Result<SnapshotContents, SnapshotFileError> {
    Ok(verify_epochs(spec, file)?.0)
}

/// As [`verify_snapshot`]. Returns the records of all epochs after that of the genesis, too, in their order.
///
/// # Errors
/// As [`verify_snapshot`].
pub fn verify_epochs(
    spec: &Arc<ChainSpec>,
    file: &mut dyn Read,
) -> Result<(SnapshotContents, Vec<SignedRecord>), SnapshotFileError> {
    let (contents, proven) = prove(spec, file)?;
    Ok((contents, proven.records))
}

/// As [`verify_snapshot`]. Also returns what verifies the blocks after the snapshot.
///
/// # Errors
/// As [`verify_snapshot`].
pub fn verify_history(
    spec: &Arc<ChainSpec>,
    file: &mut dyn Read,
) -> Result<(SnapshotContents, History), SnapshotFileError> {
    let (contents, proven) = prove(spec, file)?;
    Ok((contents, History(proven.follower)))
}

/// As [`verify_history`], without reading the older blocks.
///
/// # Errors
/// As [`verify_snapshot`].
pub fn verify_state(
    spec: &Arc<ChainSpec>,
    file: &mut dyn Read,
) -> Result<History, SnapshotFileError> {
    let source = RecordReader::new(file, spec.genesis_hash_block())?;
    let mut proven = Proven::new(spec);
    let check = EpochCheck::new(spec.clone(), &mut proven);
    copy(&mut StateOnly(source), check, &mut |_| {})?;
    Ok(History(proven.follower))
}

/// Returns how many older blocks a file has according to its last record; `None` if that is missing or damaged.
pub fn older_blocks_in(file: impl Read + Seek) -> Option<u64> {
    Some(format::read_end(file)?.older_blocks)
}

/// Hands the blocks of a file to `take`, in runs from the newest down, until that returns `false`. Nothing is verified but checksums.
///
/// # Errors
/// When the file is damaged, or of another chain.
pub fn read_snapshot_blocks(
    spec: &ChainSpec,
    file: &mut dyn Read,
    take: &mut dyn FnMut(Vec<Replacement>) -> bool,
) -> Result<(), SnapshotFileError> {
    let mut source = RecordReader::new(file, spec.genesis_hash_block())?;
    let (head, failures, mut older) = source.skip_state()?;
    let mut is_wanted = take(with_failures(vec![head], failures));
    while is_wanted && !older.is_empty() {
        is_wanted = take(with_failures(older, source.failures()?));
        older = source.older()?;
    }
    Ok(())
}

/// A file whose older blocks are left unread.
struct StateOnly<S>(S);

impl<S: Source> Source for StateOnly<S> {
    fn ask(&mut self, request: SnapshotRequest) -> Result<SnapshotAnswer, SnapshotFileError> {
        self.0.ask(request)
    }

    fn receipts(&mut self, head: Height) -> Result<Option<Vec<u8>>, SnapshotFileError> {
        self.0.receipts(head)
    }

    fn older(&mut self) -> Result<Vec<OldBlock>, SnapshotFileError> {
        Ok(Vec::new())
    }

    fn failures(&mut self) -> Result<Failures, SnapshotFileError> {
        self.0.failures()
    }

    fn end(&mut self, _: Counts) -> Result<(), SnapshotFileError> {
        Ok(())
    }
}

fn prove(
    spec: &Arc<ChainSpec>,
    file: &mut dyn Read,
) -> Result<(SnapshotContents, Proven), SnapshotFileError> {
    let (mut source, mut proven) = (
        RecordReader::new(file, spec.genesis_hash_block())?,
        Proven::new(spec),
    );
    let contents = copy(
        &mut source,
        EpochCheck::new(spec.clone(), &mut proven),
        &mut |_| {},
    )?;
    Ok((contents, proven))
}

/// Exports and imports snapshot files. Returned by [`Chain::snapshots`].
#[derive(Clone, Copy, Debug)]
pub struct SnapshotFiles<'a> {
    pub(super) chain: &'a Chain,
}

impl SnapshotFiles<'_> {
    /// Writes the state of the last checkpoint to a file, with its proofs, and verifies both on the way; `with_blocks`
    /// adds every older block that this node has. The caller syncs the file.
    ///
    /// # Errors
    /// When the chain cannot be read or the file cannot be written: it is of no use then.
    pub fn export(
        &self,
        file: &mut dyn Write,
        with_blocks: bool,
        report: &mut dyn FnMut(ExportProgress),
    ) -> Result<SnapshotContents, SnapshotFileError> {
        let mut proven = Proven::new(self.chain.spec());
        let check = EpochCheck::new(self.chain.spec().clone(), &mut proven);
        self.record(file, with_blocks, check, report)
    }

    /// As [`Self::export`], for a running node: verifying the older blocks, which is most of the work, is left to
    /// the reader.
    ///
    /// # Errors
    /// As [`Self::export`].
    pub fn stream(
        &self,
        stream: &mut dyn Write,
        with_blocks: bool,
    ) -> Result<SnapshotContents, SnapshotFileError> {
        let mut proven = Proven::new(self.chain.spec());
        let check = EpochCheck::new(self.chain.spec().clone(), &mut proven).skipping_older();
        self.record(stream, with_blocks, check, &mut |_| {})
    }

    fn record(
        &self,
        file: &mut dyn Write,
        with_blocks: bool,
        check: EpochCheck<'_>,
        report: &mut dyn FnMut(ExportProgress),
    ) -> Result<SnapshotContents, SnapshotFileError> {
        let mut recorder = Recorder::new(self.chain, file, with_blocks)?;
        copy(&mut recorder, check, report).map_err(|error| match error {
            SnapshotFileError::Unproven(fault) => SnapshotFileError::DamagedState(fault),
            error => error,
        })
    }

    /// Takes over state and blocks of a file. The chain must have no block yet. After an error it is of no use.
    ///
    /// # Errors
    /// When the file is not good ([`verify_snapshot`]), or the disk fails.
    pub fn import(&self, file: &mut dyn Read) -> Result<SnapshotContents, SnapshotFileError> {
        let mut source = RecordReader::new(file, self.chain.spec().genesis_hash_block())?;
        copy(&mut source, EpochWalk::new(self.chain.clone()), &mut |_| {})
    }

    /// As [`Self::import`], without the older blocks.
    ///
    /// # Errors
    /// As [`Self::import`].
    pub fn import_state(&self, file: &mut dyn Read) -> Result<SnapshotContents, SnapshotFileError> {
        let source = RecordReader::new(file, self.chain.spec().genesis_hash_block())?;
        copy(
            &mut StateOnly(source),
            EpochWalk::new(self.chain.clone()),
            &mut |_| {},
        )
    }
}
