//! The chain on disk and in memory, and its only writer.
//!
//! # Tip and head
//!
//! A decided block is executed, and then [`Chain::append`] applies it and writes it to the block
//! log. [`Chain::publish`] syncs the log, and only then makes the block visible. The *tip* is the
//! last block that is applied, and the *head* is the last one that is durable and visible. A node
//! that catches up appends a batch of blocks and publishes once, so the batch costs one disk sync.
//!
//! # State
//!
//! The state at the tip is the last *checkpoint* in the state store, plus the *overlay*: the
//! changes of the blocks since then, in memory. A checkpoint is written on its own thread, and
//! includes only durable blocks. Opening the chain *replays* the blocks above the checkpoint, which
//! means that it executes them again.
//!
//! The state of earlier blocks is kept as *reverse diffs*, which hold the values that a block
//! overwrote. Each checkpoint writes them to the store, as far back as the options say.
//!
//! # Damage
//!
//! A damaged block above the checkpoint stops the replay, and the head stays below that block.
//! [`Chain::logged_height`] says how high the block log reaches. The node fetches the missing
//! blocks from its peers and resumes the replay. It must not vote until it is at that height again.
//!
//! A damaged block below the checkpoint is noticed when it is read, at the latest by the next
//! [`BlockLogScrub`], and is replaced by [`BlockRepairs::repair`]. If the log ends below the checkpoint, the
//! checkpoint is kept and the lost blocks count as damaged.
//!
//! # State sync
//!
//! A node that is far behind copies the state of its peers ([`StateSyncDownload`]), and then
//! fetches the blocks below ([`Backfill`]). Until then it may have no state at all: see
//! [`Chain::lacks_state`]. The same data in a file is a backup: see [`SnapshotFiles::export`].
//!
//! # Epochs
//!
//! A planned epoch record is part of a block. Recovery and forced records take effect between two
//! blocks, and so have a store of their own: see [`RecoveryRecords`].
//!
//! # Parts
//!
//! [`Chain`] builds, executes, appends, publishes and reads blocks. Every other responsibility has
//! a part that borrows the chain:
//!
//! | part | accessor | responsibility |
//! |---|---|---|
//! | [`BlockImporter`] | `importer()` | verifies and applies final blocks from peers or a backup |
//! | [`ChainIndexes`] | `indexes()` | finds transactions by hash or address, and blocks by their logs |
//! | [`CheckpointScheduler`] | `checkpoints()` | writes the state changes in memory to the store |
//! | [`EpochHistory`] | `epochs()` | looks up the records and validators of past epochs |
//! | [`RecoveryRecords`] | `recovery()` | stages and activates recovery and forced records |
//! | [`BlockRepairs`] | `repairs()` | tracks damage, and replaces damaged blocks |
//! | [`SnapshotFiles`] | `snapshots()` | exports and imports snapshot files |
//! | [`StateSync`] | `state_sync()` | adopts the state that was copied from a peer |
//!
//! Single operations take the chain as an argument: [`serve_snapshot`], [`prune_blocks`],
//! [`prune_bytes`], [`dump_state`], [`rewind_chain`], [`BlockReader::new`], [`AccountProof::new`],
//! [`HeldBlocks::of`] and [`UnverifiedBlock::read`].
//!
//! # Locks
//!
//! | lock | guards | held |
//! |---|---|---|
//! | `oldest_block_lock` | the lowest height with a block; taken first | while older blocks are added, pruned or repaired, or a state is adopted |
//! | `checkpointer` | the checkpoint thread and its schedule; taken before `tip_lock` | to start a checkpoint, or to wait for one |
//! | `tip_lock` | keeps the tip from moving | read: while a block is built or executed; write: to move the tip |
//! | `layers` | the overlay | for lookups, and to add a block's changes |
//! | `tip`, `block_cache` | the tip; the decoded blocks | to clone or replace a value |
//! | `record_store`, `draft_store` | recovery records and drafts, in memory and on disk | to read or write a file |

mod ancestry;
mod apply;
mod backfill;
mod cache;
mod certificates;
mod chain;
mod checkpoint;
mod cpu_budget;
mod dump;
mod epochs;
mod error;
mod feed;
mod follow;
mod history;
mod indexes;
mod layers;
mod lineage;
mod metrics;
mod oldest;
mod open;
mod priority;
mod proofs;
mod prune;
mod reader;
pub mod receipt_proof;
mod records;
mod recovery;
mod repair;
mod rewind;
mod scrub;
mod serve;
mod shared;
mod snapshot_file;
mod state_sync;
pub mod stored;
mod succession;
#[cfg(test)]
mod tests;
mod trie_cache;
mod types;

/// The shared test support refers to this package by its external name.
#[cfg(test)]
extern crate self as axolotl_chain;

pub use apply::{BlockImporter, FinalBlockExecution, ImportRejection};
pub use axolotl_common::{Timeline, TimelineAncestry};
pub use backfill::Backfill;
pub use chain::Chain;
pub use checkpoint::CheckpointScheduler;
pub use cpu_budget::{CpuBudget, measure_cpu_time};
pub use dump::{DumpError, DumpProgress, StateDumpCounts, dump_state};
pub use error::{
    FatalFault, RepairFault, ReplayFault, StateUnavailable, StorageError, UnusableStore,
};
pub use feed::{BlockFeed, BlockFeedFrame, BlockResults};
pub use follow::{EpochTransitionFault, EpochWalkDryRun};
pub use history::{ChainEndSummary, HeldBlocks, HistoryVerifier, ReplayError};
pub use indexes::{AddressTransactions, ChainIndexes, TransactionLookup};
pub use lineage::{TrustedBlock, TrustedBlockDescendant};
pub use metrics::ChainMetrics;
pub use proofs::{AccountProof, SlotProof};
pub use prune::{MIN_RETAINED_BLOCKS, prune_blocks, prune_bytes};
pub use reader::{BlockReader, LogPosition};
pub use recovery::{RecordActivation, RecordActivationError, RecoveryRecords, StoredRecoveryDraft};
pub use repair::{BlockRepairs, UnverifiedBlock};
pub use rewind::rewind_chain;
pub use scrub::{BlockLogScrub, BlockScrubOutcome};
pub use serve::{
    MAX_FAILURE_BLOCKS, ServedBlock, SnapshotAnswer, SnapshotRequest, StateSyncPriority,
    serve_snapshot,
};
pub use snapshot_file::{
    ExportProgress, SnapshotContents, SnapshotFileError, SnapshotFiles, older_blocks_in,
    read_snapshot_blocks, verify_epochs, verify_history, verify_snapshot, verify_state,
    verify_target_block,
};
pub use state_sync::{
    StateSync, StateSyncDownload, StateSyncEpochWalk, StateSyncFault, UnfinishedStateSync,
};
pub use succession::{EpochChange, EpochHistory};
pub use trie_cache::CacheWarmUp;
pub use types::{
    ChainStats, GenesisState, Head, RawBlock, ReplayProgress, StorageOptions, StoredBlock,
};

pub use axolotl_storage::state_store::{
    LogSearchTerm, MIN_STATE_BLOCKS, ScrubCursor, StateHistoryRetention, TransactionListOrder,
};

use self::shared::SharedChainState;
