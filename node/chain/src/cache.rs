//! A cache of recently used decoded blocks.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use axolotl_common::BlockProof;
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
/// Partial reads of one block in a row after which it is cached. Together they cost about as much as decoding it.
pub(super) const HOT_READS: u32 = 16;

/// Returns the approximate memory of a block.
fn size_of(block: &StoredBlock) -> usize {
    let txs: usize = block
        .block
        .transactions
        .iter()
        .map(|tx| TX_BYTES + 2 * tx.raw().len())
        .sum();
    let logs: usize = block
        .receipts
        .iter()
        .flat_map(|receipt| &receipt.logs)
        .map(|log| LOG_BYTES + log.data.data.len())
        .sum();
    let proof = block.proof.as_ref().map_or(0, BlockProof::size);
    let failures = block.receipts.iter().flat_map(|receipt| &receipt.failure);
    let failures: usize = failures.map(Failure::size).sum();
    BLOCK_BYTES + proof + failures + txs + logs + block.receipts.len() * RECEIPT_BYTES
}

#[derive(Debug)]
struct Entry {
    block: Arc<StoredBlock>,
    size: usize,
    used: u64,
}

/// An LRU cache with a limit in bytes. The newest always stays, so that one large block is not
/// decoded for each of its receipts.
#[derive(Debug)]
pub(super) struct BlockCache {
    max_bytes: usize,
    bytes: usize,
    clock: u64,
    entries: HashMap<u64, Entry>,
    order: BTreeMap<u64, u64>,
    /// The height that was last read in part, and how often in a row.
    streak: (u64, u32),
}

impl BlockCache {
    pub(super) fn new(max_bytes: usize) -> Self {
        Self {
            max_bytes,
            bytes: 0,
            clock: 0,
            entries: HashMap::new(),
            order: BTreeMap::new(),
            streak: (0, 0),
        }
    }

    pub(super) fn get(&mut self, height: u64) -> Option<Arc<StoredBlock>> {
        self.clock += 1;
        let entry = self.entries.get_mut(&height)?;
        self.order.remove(&entry.used);
        entry.used = self.clock;
        self.order.insert(self.clock, height);
        Some(Arc::clone(&entry.block))
    }

    /// Counts a partial read of a block that is not cached. Returns whether to cache it: a client is going through it.
    pub(super) fn note_partial_read(&mut self, height: u64) -> bool {
        let (last, reads) = self.streak;
        let reads = if last == height { reads + 1 } else { 1 };
        self.streak = (height, reads % HOT_READS);
        reads == HOT_READS
    }

    pub(super) fn insert(&mut self, block: Arc<StoredBlock>) {
        let height = block.block.header.number;
        self.remove(height);
        self.clock += 1;
        let size = size_of(&block);
        let used = self.clock;
        self.order.insert(used, height);
        self.entries.insert(height, Entry { block, size, used });
        self.bytes += size;
        while self.bytes > self.max_bytes && self.entries.len() > 1 {
            match self.order.first_key_value() {
                Some((_, oldest)) => self.remove(*oldest),
                None => break,
            }
        }
    }

    pub(super) fn remove(&mut self, height: u64) {
        if let Some(entry) = self.entries.remove(&height) {
            self.order.remove(&entry.used);
            self.bytes -= entry.size;
        }
    }

    pub(super) fn usage(&self) -> (usize, usize) {
        (self.entries.len(), self.bytes)
    }
}
