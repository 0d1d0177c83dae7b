//! The errors that end the engine, and with it the process.

use std::io;

use alloy_primitives::B256;
use axolotl_chain::{StateUnavailable, StorageError};
use axolotl_common::{Epoch, Hash, Height, recovery::RecordBaseConflict};
use axolotl_consensus::{DecodeError, FatalError};
use axolotl_ledger::{BlockError, ExecutionError, InvalidBlock, StateError, UnknownFork};
use axolotl_storage::{data_dir::DataDirError, record_log::RecordLogError};

use super::promises::PromiseStoreError;

/// Why the engine ended.
#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    /// The chain cannot be read or written.
    #[error(transparent)]
    Chain(#[from] StorageError),
    /// The state cannot be read.
    #[error(transparent)]
    State(#[from] StateError),
    /// The chain has activated a fork that this release does not know.
    #[error(transparent)]
    UnknownFork(#[from] UnknownFork),
    /// The state of the head is not available.
    #[error(transparent)]
    NoState(StateUnavailable),
    /// The promises to registries cannot be read or written.
    #[error(transparent)]
    Promises(#[from] PromiseStoreError),
    /// A small file in the data directory cannot be read or written.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The consensus log cannot be read or written.
    #[error("consensus log: {0}")]
    Log(#[from] RecordLogError),
    /// A record of the consensus log cannot be decoded.
    #[error("the consensus log cannot be read: {0}")]
    UndecodableLogRecord(#[from] DecodeError),
    /// Consensus cannot continue.
    #[error(transparent)]
    Consensus(#[from] FatalError),
    /// This node's chain contradicts a record of the authority.
    #[error(
        "this chain contradicts a record of the authority: {0}; the data directory is kept for investigation and can no longer \
         vote: let the node rejoin with a new one"
    )]
    Conflict(ChainConflict),
    /// This node built a block that it would not accept.
    #[error("a locally built block is invalid: {0}")]
    InvalidOwnBlock(ExecutionError),
    /// Votes decided a block at a height where the chain holds another block, or none.
    #[error(
        "block {block} was decided at height {height}, where the chain has a different block or none"
    )]
    DecidedBlockNotInChain {
        /// Hash of the decided block.
        block: Hash,
        /// Height of the decided block.
        height: Height,
    },
    /// The bytes of a decided block do not have the hash that was voted for.
    #[error("decided {decided} but executed {executed}")]
    DecidedHashMismatch {
        /// Hash in the votes.
        decided: Hash,
        /// Hash of the executed block.
        executed: B256,
    },
    /// A decided block cannot be executed.
    #[error("the decided block {block} cannot be executed: {why}")]
    DecidedBlockNotExecutable {
        block: Hash,
        /// Why the execution failed.
        why: Box<ExecutionRefusal>,
    },
    /// An execution without a time limit was interrupted.
    #[error("an execution without a limit was interrupted")]
    Interrupted,
    /// A thread did not start.
    #[error("the {name} thread did not start: {source}")]
    ThreadNotStarted {
        name: &'static str,
        source: io::Error,
    },
    /// A task of the agent panicked.
    #[error("engine task: {0}")]
    TaskPanicked(#[from] tokio::task::JoinError),
    /// The worker thread has ended.
    #[error("the worker thread exited")]
    WorkerEnded,
}

/// A contradiction between this node's chain and an epoch record or a commit certificate.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChainConflict {
    /// This node's blocks contradict an epoch record.
    #[error(transparent)]
    BlocksContradictRecord(#[from] RecordBaseConflict),
    /// The same validators have also finalised another block at one of this node's heights.
    #[error(
        "the registry or its archive holds a certificate for block {block} at height {height}, where this node has another: the chain has forked"
    )]
    OtherBlockCertified {
        /// Hash of the other block.
        block: Hash,
        /// Height of both blocks.
        height: Height,
    },
    /// The validators of an epoch decided a block after a record had ended that epoch.
    #[error(
        "block {block} of height {height} was decided by epoch {decided_by}, but a record has put epoch \
         {in_force} into force there: one of the two is a fork"
    )]
    DecidedByEndedEpoch {
        block: Hash,
        height: Height,
        /// The epoch whose validators decided the block.
        decided_by: Epoch,
        /// The epoch that the record has put into force.
        in_force: Epoch,
    },
}

/// Why a block was not executed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ExecutionRefusal {
    /// The bytes are not a block.
    #[error(transparent)]
    Undecodable(#[from] BlockError),
    /// The block is invalid.
    #[error("invalid block: {0}")]
    Invalid(InvalidBlock),
    /// The state could not be read.
    #[error(transparent)]
    State(#[from] StateError),
    /// The block needs a fork that this release does not know.
    #[error(transparent)]
    UnknownFork(#[from] UnknownFork),
    /// The execution was interrupted, or the block's timestamp is too far ahead of this node's
    /// clock. The block may still be valid.
    #[error("its execution did not complete")]
    NotYet,
}

impl From<ExecutionError> for ExecutionRefusal {
    fn from(error: ExecutionError) -> Self {
        match error {
            ExecutionError::Interrupted => Self::NotYet,
            ExecutionError::State(error) => Self::State(error),
            ExecutionError::UnknownFork(fork) => Self::UnknownFork(fork),
            ExecutionError::Invalid(reason) => Self::Invalid(reason),
        }
    }
}
