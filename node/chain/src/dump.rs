//! The state at the head in the format of `geth dump`, from which another chain or client can start.
//!
//! A dump names addresses and slots, and the store knows only their hashes:
//!
//! ```text
//! genesis, blocks ──replay on a scratch store──▶ preimages ──sorted on disk──▶ values from the head ──▶ lines
//! ```
//!
//! The state root is computed again from what is written, so a dump that lacks anything fails. Memory grows with neither the
//! state nor the chain.

mod lines;
mod replay;
#[cfg(test)]
mod tests;

use std::{
    io::{self, Write},
    path::{Path, PathBuf},
};

use alloy_primitives::B256;
use axolotl_common::Height;
use axolotl_files::{FileError, hint};
use axolotl_ledger::{ExecutionError, StateError};
use axolotl_storage::state_store::StoreError;

use crate::{Chain, Replay, StorageError};

/// Why the state cannot be dumped.
#[derive(Debug, thiserror::Error)]
pub enum DumpError {
    /// The node lacks the first blocks.
    #[error(
        "the blocks below {oldest} were pruned or never fetched, and a dump replays all blocks to find addresses and storage \
         slots; use a node that has them (HISTORY_BLOCKS=all), or import a snapshot with all blocks"
    )]
    Pruned {
        /// Lowest height from which on the node has every block.
        oldest: Height,
    },
    /// A block cannot be read.
    #[error(
        "block {0} is missing or damaged on this node; start the node so that it fetches the block from its peers, or use \
         another node"
    )]
    MissingBlock(Height),
    /// The node has not finished state sync.
    #[error("this node has no state yet; start it and wait until it has caught up")]
    NoState,
    /// The genesis document has other accounts than the genesis block.
    #[error(
        "the accounts in {} do not match the genesis block; use the genesis document of this chain",
        path.display()
    )]
    OtherGenesis {
        /// The document.
        path: PathBuf,
    },
    /// A block does not execute as it did.
    #[error("block {height} cannot be replayed: {why}; use the newest release, or another node")]
    Replay {
        /// Height of the block.
        height: Height,
        /// Cause.
        why: Box<ExecutionError>,
    },
    /// What was written is not the state of the head.
    #[error(
        "the dumped accounts have state root {found}, and the block has {expected}; use another node, and report a bug if \
         that fails too"
    )]
    Root {
        /// Root of what was written.
        found: B256,
        /// Root in the header.
        expected: B256,
    },
    /// The chain on disk failed, or the genesis document cannot be read.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// A state cannot be read.
    #[error(transparent)]
    State(#[from] StateError),
    /// A file for sorting failed.
    #[error(transparent)]
    File(#[from] FileError),
    /// The output failed.
    #[error("the dump cannot be written: {0}{advice}", advice = hint(.0))]
    Write(io::Error),
}

impl From<StoreError> for DumpError {
    fn from(error: StoreError) -> Self {
        Self::Storage(error.into())
    }
}

impl From<io::Error> for DumpError {
    fn from(error: io::Error) -> Self {
        Self::Write(error)
    }
}

/// Progress of a dump, once the genesis is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DumpProgress {
    /// The blocks are being executed again.
    Replaying(Replay),
    /// The state is being written.
    Writing {
        /// Accounts and slots that are written.
        done: u64,
        /// Accounts and slots at the last checkpoint.
        total: u64,
    },
}

/// Size of a dumped state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DumpContents {
    /// Accounts.
    pub accounts: u64,
    /// Slots of all accounts.
    pub slots: u64,
}

/// Writes the state at the head as `geth dump` does. `genesis` is the document with its accounts. `scratch` is an empty
/// directory, which the caller removes.
///
/// # Errors
/// When a block is missing or a disk fails: the output is of no use then.
pub fn dump_state(
    chain: &Chain,
    genesis: &Path,
    scratch: &Path,
    out: &mut dyn Write,
    report: &mut dyn FnMut(DumpProgress),
) -> Result<DumpContents, DumpError> {
    let oldest = chain.oldest_block();
    if !chain.origin().is_history_complete(oldest) {
        return Err(DumpError::Pruned { oldest });
    }
    if chain.lacks_state() {
        return Err(DumpError::NoState);
    }
    let head = chain.head();
    let height = head.header.number;
    let preimages = replay::preimages(&chain.inner, height, genesis, scratch, report)?;
    let total = chain.inner.layers.base().leaves();
    let state = chain.inner.state_at(height);
    lines::write(
        &state,
        &head.header,
        preimages.sorted()?,
        out,
        &mut |done| {
            report(DumpProgress::Writing { done, total });
        },
    )
}
