//! The storage of a node: data directory, logs and the state store. This package knows nothing of
//! execution and the rules of the chain; `axolotl-chain` combines block log and state store for the
//! rest of the node.
//!
//! | module | keeps | durable |
//! |---|---|---|
//! | [`data_dir`] | lock, identity, incarnation, genesis, small records | when the call returns |
//! | [`genesis_file`] | nothing: reads documents that are larger than memory | |
//! | [`consensus_log`] | votes, proposals and locks | after `sync` |
//! | [`block_log`] | blocks, receipts, proofs | after `publish` |
//! | [`state_store`] | state and indexes at the last checkpoint | derived from the block log |
//!
//! The state store can be rebuilt from a complete block log. If the log lacks the first blocks, the
//! store is the only copy of the state: see [`replaced_state`]. Tools open everything with
//! [`DiskAccess::ReadOnly`].

mod access;
pub mod block_log;
mod checked_file;
pub mod consensus_log;
#[cfg(test)]
mod damage_tests;
pub mod data_dir;
pub mod genesis_file;
pub mod preimages;
pub mod record_log;
pub mod replaced_state;
pub mod schema;
pub mod sorter;
pub mod state_store;
pub mod usage;

pub use access::DiskAccess;
pub use consensus_log::ConsensusLog;
pub use data_dir::{DataDir, DataDirError};
