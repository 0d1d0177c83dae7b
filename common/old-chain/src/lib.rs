//! A copy of the blocks and receipts of the chain that this one continues (decision 94).
//!
//! `axolotl genesis import --history` writes it, and a gateway or follower serves it as its
//! `HISTORY_URL`. The copy keeps the JSON that the old node sent, so clients get the fields that
//! they are used to.
//!
//! ```text
//! proof       checks a block and its receipts against the block's hash; pure
//! chunk       a few hundred blocks as lines of JSON: the unit of compression
//! log_filter  which addresses and topics the logs of a chunk have
//! segment     a file of chunks
//! index       a file that finds heights by the hashes of blocks and transactions
//! manifest    the list of those files, whose replacement commits them
//! writer      appends blocks
//! reader      looks up blocks, and verifies a whole copy
//! run         chunks in memory, as a backup stores them
//! ```
//!
//! Only the manifest is ever replaced. A checksum covers every byte that an answer depends on, and
//! the checksums of a file are seeded with its heights and the hash of its last block. So a file
//! that is damaged, or that belongs to another copy, causes an error rather than a wrong answer.

mod chunk;
mod error;
mod files;
pub mod fuzzing;
mod index;
mod log_filter;
mod manifest;
mod proof;
mod reader;
mod run;
pub mod sample;
mod segment;
#[cfg(test)]
mod tests;
mod writer;

pub use self::{
    chunk::{Body, CopiedBlock},
    error::ChainCopyError,
    log_filter::ChunkLogFilter,
    proof::{ProofFault, ProvenBlock, check_block_hash, is_private, raw_transaction},
    reader::ChainCopy,
    run::{BlockRun, BlockRunBuilder},
    writer::ChainCopyWriter,
};
