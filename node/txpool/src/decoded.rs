//! Decoding, once for each transaction.
//!
//! Recovering a sender costs more than everything else that a node does for a transfer. A block may bring a
//! transaction before gossip does, and gossip may bring one that the pool refuses and a block includes all the same:
//! what was decoded last is remembered, whether it is in the pool or not.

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

use super::{TxPool, queue::size_of};

/// Most memory of the transactions that are remembered, bytes: some 3,700 transfers, about a second of a busy chain, within
/// which gossip and blocks bring the same ones.
const DECODED_BYTES: usize = 4 << 20;
/// Unknown transactions of a block for each thread that decodes them: starting a thread takes about as long as one of them.
const DECODED_PER_THREAD: usize = 8;

/// The transactions that were decoded last.
#[derive(Debug)]
pub(super) struct Decoded {
    newest: Mutex<Newest>,
    cores: Cores,
}

#[derive(Debug, Default)]
struct Newest {
    by_hash: HashMap<B256, Tx>,
    order: VecDeque<B256>,
    bytes: usize,
}

impl Default for Decoded {
    fn default() -> Self {
        Self {
            newest: Mutex::default(),
            cores: Cores::available(),
        }
    }
}

impl Decoded {
    fn get(&self, hash: &B256) -> Option<Tx> {
        self.newest.lock().by_hash.get(hash).cloned()
    }
}

impl Newest {
    fn insert(&mut self, tx: &Tx) {
        if self.by_hash.insert(tx.hash(), Arc::clone(tx)).is_some() {
            return;
        }
        self.order.push_back(tx.hash());
        self.bytes += size_of(tx);
        while self.bytes > DECODED_BYTES
            && let Some(oldest) = self.order.pop_front()
        {
            if let Some(tx) = self.by_hash.remove(&oldest) {
                self.bytes -= size_of(&tx);
            }
        }
    }
}

impl TxPool {
    /// Decodes a transaction and recovers its sender, unless that was done a moment ago. `hash` is that of its
    /// encoding.
    ///
    /// # Errors
    /// See [`Transaction::decode`].
    pub fn decode(&self, hash: &B256, raw: &[u8]) -> Result<Tx, TransactionError> {
        if let Some(known) = self.decoded.get(hash) {
            return Ok(known);
        }
        let tx = Arc::new(Transaction::decode(raw, self.spec.chain.id)?);
        self.decoded.newest.lock().insert(&tx);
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
        let known = hashes.iter().map(|hash| self.get(hash));
        let mut slots: Vec<Option<Tx>> = known.collect();
        let unknown: Vec<usize> = (0..raws.len())
            .filter(|index| slots[*index].is_none())
            .collect();
        // Once the block is invalid, the others need not be decoded.
        let is_invalid = AtomicBool::new(false);
        let decode = |index: &usize| {
            if is_invalid.load(Relaxed) {
                return None;
            }
            let decoded = self.decode(&hashes[*index], raws[*index]);
            decoded
                .inspect_err(|_| is_invalid.store(true, Relaxed))
                .ok()
        };
        let cores = self
            .decoded
            .cores
            .for_work(unknown.len(), DECODED_PER_THREAD);
        for (index, tx) in unknown.iter().zip(cores.map(&unknown, decode)) {
            slots[*index] = tx;
        }
        let slots = slots.into_iter().enumerate();
        slots
            .map(|(index, slot)| match slot {
                Some(tx) => Ok(tx),
                // The one at fault is decoded again for its error.
                None => self
                    .decode(&hashes[index], raws[index])
                    .map_err(|source| BlockError::Transaction { index, source }),
            })
            .collect()
    }
}
