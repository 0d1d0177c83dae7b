//! Errors of the chain on disk.

use std::{io, path::PathBuf, sync::Arc};

use alloy_primitives::B256;
use axolotl_common::{Height, certificate::CertificateError};
use axolotl_files::FileError;
use axolotl_ledger::{BlockError, InvalidBlock, StateError, UnknownFork};
use axolotl_storage::{
    block_log::{BlockLogError, BlockRecordFault},
    genesis_file::GenesisFileError,
    record_log::RecordLogError,
    state_store::{DamagedFileBlock, StateStoreError},
};

/// An error of an operation on the chain.
#[derive(Clone, Debug, thiserror::Error)]
pub enum StorageError {
    /// The process must end with this reason.
    #[error(transparent)]
    Fatal(Arc<FatalFault>),
    /// A block is damaged in the log, and must be fetched from peers: see [`super::BlockLogScrub`].
    #[error("block {height} is damaged in the block log at position {block_log_offset}: {why}")]
    Damaged {
        height: Height,
        /// Position in the block log; 0 when it is not known.
        block_log_offset: u64,
        why: BlockRecordFault,
    },
    /// The data directory holds another chain.
    #[error(
        "the data directory holds the chain with genesis block {found}, not {expected}: use another \
         data directory"
    )]
    OtherChain {
        /// Hash of block 0 on disk.
        found: String,
        /// Hash of block 0 of this chain.
        expected: String,
    },
    /// The parent of a block is not the tip.
    #[error("block {height} does not extend the tip {tip}")]
    NotOnTip {
        height: Height,
        /// Height of the tip.
        tip: Height,
    },
    /// Re-executing a block of the log does not reproduce its header.
    #[error(
        "block {height} of the block log cannot be replayed: {why}; it was written by a different release, or the disk is \
         faulty: roll back to the previous release, or, if the chain runs without this node, give it a new data directory"
    )]
    Replay { height: Height, why: ReplayFault },
    /// Bytes that were offered for a damaged block are not that block.
    #[error("not block {height} of this chain: {why}")]
    Repair { height: Height, why: RepairFault },
}

/// Why the process must end: the contents of the disk are unknown (disk full, failed write or
/// sync), or the node cannot continue from them.
#[derive(Debug, thiserror::Error)]
pub enum FatalFault {
    /// The block log failed.
    #[error("block log: {0}")]
    Log(#[from] RecordLogError),
    /// An operation on a file failed.
    #[error(transparent)]
    File(#[from] FileError),
    /// The state store failed.
    #[error(transparent)]
    Store(#[from] StateStoreError),
    /// The accounts of the genesis cannot be read.
    #[error(transparent)]
    Genesis(#[from] GenesisFileError),
    /// The genesis document in the data directory has changed.
    #[error(
        "the accounts in {} do not match block 0 of this chain; replace it with a copy from another node",
        path.display()
    )]
    GenesisAccountsMismatch {
        /// Path of the genesis document.
        path: PathBuf,
    },
    /// The state cannot be read.
    #[error(transparent)]
    State(#[from] StateError),
    /// This release cannot execute the next block.
    #[error(transparent)]
    UnknownFork(#[from] UnknownFork),
    /// An execution without a time limit was interrupted.
    #[error("an execution without a limit was interrupted")]
    Interrupted,
    /// A thread for a checkpoint or other low-priority work did not start.
    #[error("cannot start the checkpoint thread: {0}")]
    ThreadSpawn(io::Error),
    /// A thread for a checkpoint or other low-priority work panicked.
    #[error("the checkpoint thread panicked")]
    ThreadPanic,
    /// The checkpoint names no validators.
    #[error("the checkpoint names no validators")]
    NoValidators,
    /// The state store is still unusable after a rebuild.
    #[error("the state store is still unusable after a rebuild: {0}")]
    UnusableAfterRebuild(UnusableStore),
    /// The file of the staged draft is damaged, and this node has acknowledged that draft.
    #[error(
        "{path} is damaged: {source}; this node has acknowledged its contents: keep the directory, and give the node a new one"
    )]
    DamagedDraft { path: PathBuf, source: io::Error },
}

/// Why a state store is unusable. It can be rebuilt from the block log.
#[derive(Debug, thiserror::Error)]
pub enum UnusableStore {
    /// The store is damaged.
    #[error(transparent)]
    Damaged(StateStoreError),
    /// A disk block of the store's file is damaged.
    #[error("{0}")]
    DamagedBlock(DamagedFileBlock),
    /// The store holds only some of the genesis accounts.
    #[error("the genesis accounts were only partially written")]
    PartialGenesis,
    /// The store's state root differs from the one in the header.
    #[error("its state root at block {height} is {found}, the block says {expected}")]
    RootMismatch {
        /// Height of the checkpoint.
        height: Height,
        /// Root of the state in the store.
        found: B256,
        /// Root in the header.
        expected: B256,
    },
}

/// Why a block of the log cannot be replayed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReplayFault {
    /// The block is invalid.
    #[error(transparent)]
    Invalid(Box<InvalidBlock>),
    /// Executing the block results in another block hash.
    #[error("it gives block {0}")]
    OtherBlock(B256),
    /// The block has no proof of finality.
    #[error("it has no proof")]
    NoProof,
}

/// Why bytes cannot replace a damaged block.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RepairFault {
    /// The bytes are not a block.
    #[error(transparent)]
    Undecodable(Box<BlockError>),
    /// The bytes are another block.
    #[error("its hash is {0}")]
    OtherBlock(B256),
    /// The proof is for another block.
    #[error("the proof is for another block")]
    OtherProof,
    /// The certificate is invalid.
    #[error("certificate: {0}")]
    Certificate(#[from] CertificateError),
    /// The header commits to other transactions or requests.
    #[error("its body does not match its header")]
    OtherBody,
    /// The header commits to other receipts.
    #[error("the receipts do not match the block")]
    OtherReceipts,
}

impl From<InvalidBlock> for ReplayFault {
    fn from(why: InvalidBlock) -> Self {
        Self::Invalid(Box::new(why))
    }
}

impl From<BlockError> for RepairFault {
    fn from(why: BlockError) -> Self {
        Self::Undecodable(Box::new(why))
    }
}

impl StorageError {
    /// Creates an error that ends the process.
    pub(super) fn fatal(fault: impl Into<FatalFault>) -> Self {
        Self::Fatal(Arc::new(fault.into()))
    }

    /// Returns whether the process must end.
    pub fn is_fatal(&self) -> bool {
        matches!(
            self,
            Self::Fatal(_) | Self::OtherChain { .. } | Self::Replay { .. }
        )
    }
}

impl From<RecordLogError> for StorageError {
    fn from(error: RecordLogError) -> Self {
        Self::fatal(error)
    }
}

impl From<StateStoreError> for StorageError {
    fn from(error: StateStoreError) -> Self {
        Self::fatal(error)
    }
}

impl From<FileError> for StorageError {
    fn from(error: FileError) -> Self {
        Self::fatal(error)
    }
}

impl From<StateError> for StorageError {
    fn from(error: StateError) -> Self {
        Self::fatal(error)
    }
}

impl From<BlockLogError> for StorageError {
    fn from(error: BlockLogError) -> Self {
        match error {
            BlockLogError::Log(error) => error.into(),
            BlockLogError::Damaged {
                height,
                position,
                why,
            } => Self::Damaged {
                height,
                block_log_offset: position,
                why,
            },
        }
    }
}

/// Why the state of a block is unavailable.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StateUnavailable {
    /// The node has no state until state sync completes.
    #[error("this node has no state yet: state sync is in progress")]
    Missing,
    /// The block does not exist yet.
    #[error("block {requested_height} does not exist yet; the head is {head}")]
    Future {
        requested_height: Height,
        /// Height of the head.
        head: Height,
    },
    /// The block is older than the first state that this node had.
    #[error(
        "state of block {requested_height} is not available: this node joined at block {first_held_state}, by state sync or from a snapshot, and \
         never had earlier state; ask an archive node"
    )]
    NeverHeld {
        requested_height: Height,
        /// Height of the first state.
        first_held_state: Height,
    },
    /// The block has fallen out of the state history.
    #[error(
        "state of block {requested_height} is not available: this node keeps the state of blocks {oldest_kept_state} to \
         {head}; ask an archive node, or set STATE_HISTORY"
    )]
    Pruned {
        requested_height: Height,
        /// Oldest height whose state is kept.
        oldest_kept_state: Height,
        /// Height of the head.
        head: Height,
    },
    /// The state is available, but computing the block's tries would take too long.
    #[error(
        "proof for block {requested_height} is not available: too many accounts have changed since; ask for a \
         newer block"
    )]
    Unprovable { requested_height: Height },
    /// The state cannot be read.
    #[error(transparent)]
    State(#[from] StateError),
}
