//! The chain on disk and in memory, and its only writer.
//!
//! A decided block is executed, then [`Chain::append`] applies it and writes it to the block log, and
//! [`Chain::publish`] syncs the log once and only then makes it visible: *durable before visible*.
//! Between the two the chain has a *tip* above its *head*; sync appends a batch of blocks and
//! publishes once.
//!
//! State at the tip is the last checkpoint with the blocks since then laid over it in memory. A
//! checkpoint is written on a thread of its own, and holds only blocks that are durable. At open the
//! blocks after it are executed again. The state of earlier blocks is kept by reverse differences, which
//! each checkpoint writes to the store, as far back as the options say.
//!
//! A damaged block after the checkpoint ends the replay: the head stands before it, the block log
//! says how high it reaches ([`Chain::logged_height`]), and the node fetches what is missing from its
//! peers, resumes the replay, and must not vote until it stands at that height again. A damaged block before the
//! checkpoint is noticed when it is read, at the latest by the next [`Scrub`], and replaced by [`Repairs::repair`]. A checkpoint above
//! the log is kept, and the lost blocks count as damaged.
//!
//! A node that is far behind takes over the state of its peers ([`StateCopy`]), and then fetches the blocks below
//! ([`Backfill`]). So it need not have a state before: see [`Chain::lacks_state`]. The same state in a file is a back-up:
//! [`SnapshotFiles::export`].
//!
//! [`Chain`] builds, executes, appends, publishes and reads blocks. Every other responsibility has a part that borrows the chain:
//!
//! | part | accessor | responsibility |
//! |---|---|---|
//! | [`BlockImporter`] | `importer()` | verifies and applies final blocks from peers or a backup |
//! | [`ChainIndexes`] | `indexes()` | finds transactions by hash or address, and blocks by their logs |
//! | [`Checkpoints`] | `checkpoints()` | writes the state changes in memory to the store |
//! | [`EpochHistory`] | `epochs()` | looks up the records and validators of past epochs |
//! | [`RecoveryRecords`] | `recovery()` | stages and activates recovery and forced records |
//! | [`Repairs`] | `repairs()` | tracks damage, and replaces damaged blocks |
//! | [`SnapshotFiles`] | `snapshots()` | exports and imports snapshot files |
//! | [`StateSync`] | `state_sync()` | adopts the state that was copied from a peer |
//!
//! Single operations take the chain as an argument: [`serve_snapshot`], [`prune_blocks`], [`prune_bytes`], [`dump_state`],
//! [`rewind_chain`], [`BlockReader::new`], [`AccountProof::new`], [`Holdings::of`] and [`Replacement::read`].
//!
//! | lock | guards | held |
//! |---|---|---|
//! | `oldest_moves` | the lowest height with a block; taken first | while older blocks are added, dropped or repaired, or a state is adopted |
//! | `tip_lock` | the tip does not move | read: while a block is built or executed; write: by append |
//! | `layers` | state over the checkpoint | for lookups, and for laying a block over it |
//! | `tip`, `cache` | the tip; the cache of blocks | for a copy |
//! | `records`, `staging` | recovery records and drafts, in memory and on disk | for reading or writing a file |
//!
//! Epochs that begin with a planned record follow from the blocks. Recovery and forced records stand
//! between blocks and are kept in a store of their own: see [`RecoveryRecords`].

mod ancestry;
mod apply;
mod backfill;
mod cache;
mod certificates;
mod chain;
mod checkpoint;
mod copy;
mod cpu_budget;
mod dump;
mod epochs;
mod error;
mod feed;
mod follow;
mod format;
mod history;
mod indexes;
mod inner;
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
mod snapshot_file;
pub mod stored;
mod succession;
#[cfg(test)]
mod tests;
mod trie_cache;
mod types;

/// The shared test support refers to this package by its external name.
#[cfg(test)]
extern crate self as axolotl_chain;

pub use apply::{BlockImporter, Execution, Rejection};
pub use axolotl_common::{Timeline, Timelines};
pub use backfill::Backfill;
pub use chain::Chain;
pub use checkpoint::Checkpoints;
pub use copy::{CopyFault, EpochWalk, StateCopy, StateSync, UnfinishedCopy};
pub use cpu_budget::CpuBudget;
pub use dump::{DumpContents, DumpError, DumpProgress, dump_state};
pub use error::{FatalFault, RepairFault, ReplayFault, StateUnavailable, StorageError, Unusable};
pub use feed::{BlockFeed, BlockResults, Frame};
pub use follow::{EpochSurvey, FollowFault};
pub use history::{History, Holdings, Position, ReplayError};
pub use indexes::{AddressTransactions, ChainIndexes, TransactionLookup};
pub use lineage::{Lineage, TrustedBlock};
pub use metrics::ChainMetrics;
pub use proofs::{AccountProof, SlotProof};
pub use prune::{MIN_BLOCKS, prune_blocks, prune_bytes};
pub use reader::{BlockReader, LogPosition};
pub use recovery::{Activated, RecordError, RecoveryRecords, Staged};
pub use repair::{Repairs, Replacement};
pub use rewind::rewind_chain;
pub use scrub::{Scrub, Scrubbed};
pub use serve::{
    MAX_FAILURE_BLOCKS, Requester, ServedBlock, SnapshotAnswer, SnapshotRequest, serve_snapshot,
};
pub use snapshot_file::{
    ExportProgress, SnapshotContents, SnapshotFileError, SnapshotFiles, older_blocks_in,
    read_snapshot_blocks, verify_epochs, verify_history, verify_snapshot, verify_state,
};
pub use succession::{EpochChange, EpochHistory};
pub use trie_cache::WarmUp;
pub use types::{ChainStats, GenesisState, Head, RawBlock, Replay, StorageOptions, StoredBlock};

pub use axolotl_storage::state_store::{
    LogTerm, MIN_STATE_BLOCKS, Order, ScrubCursor, StateHistory,
};

use self::inner::Inner;
