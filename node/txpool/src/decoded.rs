//! A cache that lets the node decode each transaction only once.
//!
//! Recovering the sender from the signature costs more than everything else that a node does for a
//! transfer. The pool alone is not enough as a cache: a block may bring a transaction before gossip
//! does, and gossip may bring one that the pool refuses but a block includes. So recently decoded
//! transactions are kept, whether they are in the pool or not.

#[cfg(test)]
mod tests;

use std::{
    collections::{HashMap, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use alloy_primitives::{B256, keccak256};
use axolotl_ledger::{Block, BlockError, Cores, Transaction, TransactionError, Tx};
use parking_lot::Mutex;

use super::{TxPool, queue::estimated_memory};

/// The cache's memory limit. It holds about 3,700 transfers, or one second of a busy chain, which
/// is the time within which gossip and blocks bring the same transactions.
const MAX_CACHE_BYTES: usize = 4 << 20;
/// How many unknown transactions of a block justify one decoding thread. Starting a thread takes
/// about as long as decoding one transaction.
const TRANSACTIONS_PER_THREAD: usize = 8;

/// The transactions that were decoded last.
#[derive(Debug)]
pub(super) struct DecodeCache {
    recently_decoded: Mutex<CachedTransactions>,
    cores: Cores,
}

#[derive(Debug, Default)]
struct CachedTransactions {
    by_hash: HashMap<B256, Tx>,
    insertion_order: VecDeque<B256>,
    bytes: usize,
}

impl Default for DecodeCache {
    fn default() -> Self {
        Self {
            recently_decoded: Mutex::default(),
            cores: Cores::available(),
        }
    }
}

impl DecodeCache {
    fn get(&self, hash: &B256) -> Option<Tx> {
        self.recently_decoded.lock().by_hash.get(hash).cloned()
    }
}

impl CachedTransactions {
    fn insert(&mut self, tx: &Tx) {
        if self.by_hash.insert(tx.hash(), Arc::clone(tx)).is_some() {
            return;
        }
        self.insertion_order.push_back(tx.hash());
        self.bytes += estimated_memory(tx);
        while self.bytes > MAX_CACHE_BYTES
            && let Some(oldest) = self.insertion_order.pop_front()
        {
            if let Some(tx) = self.by_hash.remove(&oldest) {
                self.bytes -= estimated_memory(&tx);
            }
        }
    }
}

impl TxPool {
    /// Decodes a transaction and recovers its sender, unless the result is cached. `hash` is the
    /// hash of `raw`.
    ///
    /// # Errors
    /// See [`Transaction::decode`].
    pub fn decode(&self, hash: &B256, raw: &[u8]) -> Result<Tx, TransactionError> {
        if let Some(known) = self.decode_cache.get(hash) {
            return Ok(known);
        }
        let tx = Arc::new(Transaction::decode(raw, self.spec.chain.id)?);
        self.decode_cache.recently_decoded.lock().insert(&tx);
        Ok(tx)
    }

    /// Decodes a block. Its transactions that are not known yet are decoded on all cores.
    ///
    /// # Errors
    /// See [`Block::decode`].
    pub fn decode_block(&self, bytes: &[u8]) -> Result<Block, BlockError> {
        Block::decode_with(bytes, |raws| self.decode_all(raws))
    }

    fn decode_all(&self, raws: &[&[u8]]) -> Result<Vec<Tx>, BlockError> {
        let hashes: Vec<B256> = raws.iter().map(keccak256).collect();
        let mut slots: Vec<Option<Tx>> = hashes.iter().map(|hash| self.get(hash)).collect();
        let unknown: Vec<usize> = (0..raws.len())
            .filter(|index| slots[*index].is_none())
            .collect();

        // One invalid transaction makes the block invalid, so the threads then skip the rest.
        let is_invalid = AtomicBool::new(false);
        let decode = |index: &usize| {
            if is_invalid.load(Relaxed) {
                return None;
            }
            self.decode(&hashes[*index], raws[*index])
                .inspect_err(|_| is_invalid.store(true, Relaxed))
                .ok()
        };
        let cores = self
            .decode_cache
            .cores
            .for_work(unknown.len(), TRANSACTIONS_PER_THREAD);
        for (index, tx) in unknown.iter().zip(cores.map(&unknown, decode)) {
            slots[*index] = tx;
        }

        slots
            .into_iter()
            .enumerate()
            .map(|(index, slot)| match slot {
                Some(tx) => Ok(tx),
                // This transaction is invalid or was skipped above. Decode it here, to get the
                // error of the first invalid one.
                None => self
                    .decode(&hashes[index], raws[index])
                    .map_err(|source| BlockError::Transaction { index, source }),
            })
            .collect()
    }
}
