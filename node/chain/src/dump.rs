//! Writes the state at the head in the format of `geth dump`, from which another chain or client
//! can start.
//!
//! A dump lists addresses and storage slots, but the store knows only their hashes. The
//! *preimages* of those hashes are found by executing the whole chain again:
//!
//! ```text
//! genesis, blocks ──replay on a scratch store──▶ preimages ──sorted on disk──▶ values from the head ──▶ lines
//! ```
//!
//! The state root is recomputed from the output, so an incomplete dump fails. Memory use grows
//! with neither the state nor the chain.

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
use axolotl_storage::state_store::StateStoreError;

use crate::{Chain, ReplayProgress, StorageError};

/// Why the state cannot be dumped.
#[derive(Debug, thiserror::Error)]
pub enum DumpError {
    /// The node lacks the first blocks.
    #[error(
        "the blocks below {oldest_block} were pruned or never fetched, and a dump replays all blocks to find addresses and storage \
         slots; use a node that has them (HISTORY_BLOCKS=all), or import a snapshot with all blocks"
    )]
    Pruned {
        /// The node's oldest block: it holds every block from this height on.
        oldest_block: Height,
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
    /// The accounts in the genesis document do not match the genesis block.
    #[error(
        "the accounts in {} do not match the genesis block; use the genesis document of this chain",
        path.display()
    )]
    OtherGenesis {
        /// Path of the genesis document.
        path: PathBuf,
    },
    /// A block fails when it is executed again.
    #[error("block {height} cannot be replayed: {why}; use the newest release, or another node")]
    Replay {
        height: Height,
        why: Box<ExecutionError>,
    },
    /// The dumped accounts do not add up to the state of the head.
    #[error(
        "the dumped accounts have state root {found}, and the block has {expected}; use another node, and report a bug if \
         that fails too"
    )]
    RootMismatch {
        /// State root of the dumped accounts.
        found: B256,
        /// State root in the head's header.
        expected: B256,
    },
    /// The chain on disk failed, or the genesis document cannot be read.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// A state cannot be read.
    #[error(transparent)]
    State(#[from] StateError),
    /// A temporary file for sorting the preimages cannot be read or written.
    #[error(transparent)]
    File(#[from] FileError),
    /// The output cannot be written.
    #[error("the dump cannot be written: {0}{advice}", advice = hint(.0))]
    Write(io::Error),
}

impl From<StateStoreError> for DumpError {
    fn from(error: StateStoreError) -> Self {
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
    Replaying(ReplayProgress),
    /// The state is being written.
    Writing {
        /// Number of accounts and slots that are written so far.
        written_entries: u64,
        /// Number of accounts and slots at the last checkpoint.
        total_entries: u64,
    },
}

/// Size of a dumped state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StateDumpCounts {
    /// Number of accounts.
    pub accounts: u64,
    /// Number of storage slots in all accounts.
    pub storage_slots: u64,
}

/// Writes the state at the head as `geth dump` does.
///
/// `genesis_path` names the genesis document, including its accounts. `scratch_dir` is an empty
/// directory, which the caller removes afterwards.
///
/// # Errors
/// If a block is missing or a disk fails. The output must be discarded then.
pub fn dump_state(
    chain: &Chain,
    genesis_path: &Path,
    scratch_dir: &Path,
    out: &mut dyn Write,
    report: &mut dyn FnMut(DumpProgress),
) -> Result<StateDumpCounts, DumpError> {
    let oldest = chain.oldest_block();
    if !chain.origin().is_history_complete(oldest) {
        return Err(DumpError::Pruned {
            oldest_block: oldest,
        });
    }
    if chain.lacks_state() {
        return Err(DumpError::NoState);
    }

    let head = chain.head();
    let height = head.header.number;
    let preimages =
        replay::collect_preimages(&chain.shared, height, genesis_path, scratch_dir, report)?;

    let total = chain.shared.layered_state.base().leaves();
    let mut report_written = |done: u64| {
        report(DumpProgress::Writing {
            written_entries: done,
            total_entries: total,
        });
    };
    let state = chain.shared.state_at(height);
    lines::write(
        &state,
        &head.header,
        preimages.sorted()?,
        out,
        &mut report_written,
    )
}
