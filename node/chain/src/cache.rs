//! A cache of recently used decoded blocks.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use axolotl_common::FinalityProof;
use axolotl_ledger::failures::Failure;

use super::StoredBlock;

/// Approximate memory of a decoded transaction in addition to its encoded bytes, which it keeps.
const TX_BYTES: usize = 700;
/// Approximate memory of a receipt without its logs.
const RECEIPT_BYTES: usize = 200;
/// Approximate memory of a log without its data.
const LOG_BYTES: usize = 160;
/// Approximate memory of a block without its transactions.
const BLOCK_BYTES: usize = 2 << 10;
/// Number of consecutive partial reads of one block after which the block is cached. Together they
/// cost about as much as decoding the whole block.
pub(super) const PARTIAL_READS_BEFORE_CACHING: u32 = 16;

/// Returns the approximate memory of a decoded block.
fn approximate_bytes(stored: &StoredBlock) -> usize {
    let transaction_bytes: usize = stored
        .block
        .transactions
        .iter()
        .map(|tx| TX_BYTES + 2 * tx.raw().len())
        .sum();
    let log_bytes: usize = stored
        .receipts
        .iter()
        .flat_map(|receipt| &receipt.logs)
        .map(|log| LOG_BYTES + log.data.data.len())
        .sum();
    let failure_bytes: usize = stored
        .receipts
        .iter()
        .flat_map(|receipt| &receipt.failure)
        .map(Failure::size)
        .sum();
    let proof_bytes = stored.proof.as_ref().map_or(0, FinalityProof::size);
    let receipt_bytes = stored.receipts.len() * RECEIPT_BYTES;

    BLOCK_BYTES + proof_bytes + failure_bytes + transaction_bytes + log_bytes + receipt_bytes
}

#[derive(Debug)]
struct CachedBlock {
    block: Arc<StoredBlock>,
    size_bytes: usize,
    /// Value of the cache's access counter when the block was last read or inserted.
    last_access_number: u64,
}

/// An LRU cache with a limit in bytes. The most recently used block stays even if it exceeds the
/// limit, so that a large block is not decoded again for each of its receipts.
#[derive(Debug)]
pub(super) struct BlockCache {
    max_bytes: usize,
    used_bytes: usize,
    /// Counts lookups and insertions, to order the blocks by their last use.
    access_counter: u64,
    blocks_by_height: HashMap<u64, CachedBlock>,
    /// The first height is the next to be evicted.
    heights_by_last_access: BTreeMap<u64, u64>,
    last_partially_read_height: u64,
    consecutive_partial_reads: u32,
}

impl BlockCache {
    pub(super) fn new(max_bytes: usize) -> Self {
        Self {
            max_bytes,
            used_bytes: 0,
            access_counter: 0,
            blocks_by_height: HashMap::new(),
            heights_by_last_access: BTreeMap::new(),
            last_partially_read_height: 0,
            consecutive_partial_reads: 0,
        }
    }

    /// Returns the block at a height, and marks it as the most recently used.
    pub(super) fn get(&mut self, height: u64) -> Option<Arc<StoredBlock>> {
        self.access_counter += 1;
        let cached = self.blocks_by_height.get_mut(&height)?;
        self.heights_by_last_access
            .remove(&cached.last_access_number);
        cached.last_access_number = self.access_counter;
        self.heights_by_last_access
            .insert(self.access_counter, height);
        Some(Arc::clone(&cached.block))
    }

    /// Counts a partial read of a block that is not cached. Returns whether to cache the block,
    /// because a client appears to be reading all of it piece by piece.
    pub(super) fn note_partial_read(&mut self, height: u64) -> bool {
        let reads = if self.last_partially_read_height == height {
            self.consecutive_partial_reads + 1
        } else {
            1
        };

        self.last_partially_read_height = height;
        self.consecutive_partial_reads = reads % PARTIAL_READS_BEFORE_CACHING;
        reads == PARTIAL_READS_BEFORE_CACHING
    }

    /// Adds or replaces a block, and evicts the least recently used ones that no longer fit.
    pub(super) fn insert(&mut self, block: Arc<StoredBlock>) {
        let height = block.block.header.number;
        self.remove(height);

        self.access_counter += 1;
        let size_bytes = approximate_bytes(&block);
        let cached = CachedBlock {
            block,
            size_bytes,
            last_access_number: self.access_counter,
        };
        self.heights_by_last_access
            .insert(self.access_counter, height);
        self.blocks_by_height.insert(height, cached);
        self.used_bytes += size_bytes;

        while self.used_bytes > self.max_bytes && self.blocks_by_height.len() > 1 {
            match self.heights_by_last_access.first_key_value() {
                Some((_, least_recently_used)) => self.remove(*least_recently_used),
                None => break,
            }
        }
    }

    pub(super) fn remove(&mut self, height: u64) {
        if let Some(cached) = self.blocks_by_height.remove(&height) {
            self.heights_by_last_access
                .remove(&cached.last_access_number);
            self.used_bytes -= cached.size_bytes;
        }
    }

    /// Returns the number of cached blocks, and their size in bytes.
    pub(super) fn usage(&self) -> (usize, usize) {
        (self.blocks_by_height.len(), self.used_bytes)
    }
}
