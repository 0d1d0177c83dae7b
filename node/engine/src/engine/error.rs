//! Fatal errors of consensus.

use std::io;

use alloy_primitives::B256;
use axolotl_chain::{StateUnavailable, StorageError};
use axolotl_common::{Epoch, Hash, Height, recovery::Conflict};
use axolotl_consensus::{DecodeError, FatalError};
use axolotl_ledger::{BlockError, ExecutionError, InvalidBlock, StateError, UnknownFork};
use axolotl_storage::{data_dir::DataDirError, record_log::LogError};

use super::promises::PromiseError;

/// Why the engine ended.
#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    /// The chain cannot be read or written.
    #[error(transparent)]
    Chain(#[from] StorageError),
    /// The state cannot be read.
    #[error(transparent)]
    State(#[from] StateError),
    /// This release cannot follow the chain any further.
    #[error(transparent)]
    UnknownFork(#[from] UnknownFork),
    /// The state of the head is not there.
    #[error(transparent)]
    NoState(StateUnavailable),
    /// The promises to registries cannot be read or written.
    #[error(transparent)]
    Promises(#[from] PromiseError),
    /// A small record cannot be read or written.
    #[error(transparent)]
    Data(#[from] DataDirError),
    /// The consensus log cannot be read or written.
    #[error("consensus log: {0}")]
    Log(#[from] LogError),
    /// The consensus log holds something else than records.
    #[error("the consensus log cannot be read: {0}")]
    Record(#[from] DecodeError),
    /// Consensus cannot continue.
    #[error(transparent)]
    Consensus(#[from] FatalError),
    /// This chain and a record of the authority exclude each other.
    #[error(
        "this chain contradicts a record of the authority: {0}; the data directory is kept for investigation and can no longer \
         vote: let the node rejoin with a new one"
    )]
    Conflict(ChainConflict),
    /// This node built a block that it would not accept.
    #[error("a locally built block is invalid: {0}")]
    OwnBlock(ExecutionError),
    /// Votes and chain differ.
    #[error(
        "block {block} was decided at height {height}, where the chain has a different block or none"
    )]
    OtherBlock {
        /// Hash of the decided block.
        block: Hash,
        /// Its height.
        height: Height,
    },
    /// A block has another hash than the votes for it.
    #[error("decided {decided} but executed {executed}")]
    OtherHash {
        /// Hash in the votes.
        decided: Hash,
        /// Hash of the executed block.
        executed: B256,
    },
    /// A decided block cannot be executed.
    #[error("the decided block {block} cannot be executed: {why}")]
    Decided {
        /// Its hash.
        block: Hash,
        /// Why not.
        why: Box<ExecutionRefusal>,
    },
    /// An execution without a time limit was interrupted.
    #[error("an execution without a limit was interrupted")]
    Interrupted,
    /// A thread did not start.
    #[error("the {name} thread did not start: {source}")]
    Thread {
        /// Its name.
        name: &'static str,
        /// Cause.
        source: io::Error,
    },
    /// A task panicked.
    #[error("engine task: {0}")]
    Task(#[from] tokio::task::JoinError),
    /// The worker thread has ended.
    #[error("the worker thread exited")]
    WorkerEnded,
}

/// A contradiction between this chain and a record of the authority.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChainConflict {
    /// The blocks contradict the record.
    #[error(transparent)]
    Blocks(#[from] Conflict),
    /// The same validators have also finalised another block.
    #[error(
        "the registry or its archive holds a certificate for block {block} at height {height}, where this node has another: the chain has forked"
    )]
    Certified {
        /// Hash of the other block.
        block: Hash,
        /// Its height.
        height: Height,
    },
    /// Votes of an epoch that a record has ended decided a block.
    #[error(
        "block {block} of height {height} was decided by epoch {decided_by}, but a record has put epoch \
         {in_force} into force there: one of the two is a fork"
    )]
    Epochs {
        /// Hash of the block.
        block: Hash,
        /// Its height.
        height: Height,
        /// Epoch whose votes decided it.
        decided_by: Epoch,
        /// The epoch of the record.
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
    /// This release cannot execute the block.
    #[error(transparent)]
    UnknownFork(#[from] UnknownFork),
    /// The block was not executed to its end, or its time stamp is ahead of this node's clock.
    #[error("its execution did not complete")]
    NotYet,
}

impl From<ExecutionError> for ExecutionRefusal {
    fn from(error: ExecutionError) -> Self {
        match error {
            ExecutionError::Interrupted => Self::NotYet,
            ExecutionError::State(error) => Self::State(error),
            ExecutionError::UnknownFork(why) => Self::UnknownFork(why),
            ExecutionError::Invalid(why) => Self::Invalid(why),
        }
    }
}
