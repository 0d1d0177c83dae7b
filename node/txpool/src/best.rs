//! Transactions for a block, best first.
//!
//! Between senders the effective tip decides, then the order of arrival; within a sender the nonce.
//! Nothing is copied beforehand: senders are taken from the pool's index as the block fills, so the
//! cost of a block depends on its contents, not on the size of the pool.
//!
//! A heavy transaction ([`super::interrupted`]) is passed over, and so are the later ones of its sender.

use std::{
    cmp::Reverse,
    collections::{BTreeSet, BinaryHeap},
    sync::Arc,
};

use alloy_primitives::Address;
use axolotl_ledger::{SkipReason, TransactionError, Tx, TxSource};
use parking_lot::Mutex;

use super::{
    dropped::DropReason,
    pool::Pool,
    queue::{HeadKey, Pooled},
};

/// Senders taken from the index at once.
const BATCH: usize = 32;

/// The best transaction of a sender that was not handed out yet.
#[derive(Debug)]
struct Candidate {
    tip: u128,
    seq: Reverse<u64>,
    tx: Tx,
}

impl Candidate {
    /// `None` when it is heavy, or cannot pay this base fee.
    fn new(pool: &Pool, pooled: &Pooled, base_fee: u64) -> Option<Self> {
        if pool.is_heavy(&pooled.tx.hash()) {
            return None;
        }
        Some(Self {
            tip: pooled.tx.effective_tip(base_fee)?,
            seq: Reverse(pooled.seq),
            tx: Arc::clone(&pooled.tx),
        })
    }

    fn key(&self) -> (u128, Reverse<u64>, Address) {
        (self.tip, self.seq, self.tx.sender())
    }
}

impl PartialEq for Candidate {
    fn eq(&self, other: &Self) -> bool {
        self.key() == other.key()
    }
}

impl Eq for Candidate {}

impl PartialOrd for Candidate {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Candidate {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.key().cmp(&other.key())
    }
}

/// Hands out executable transactions, best first. Transactions that arrive during the iteration may
/// or may not be handed out.
#[derive(Debug)]
pub struct BestTransactions {
    pool: Arc<Mutex<Pool>>,
    base_fee: u64,
    candidates: BinaryHeap<Candidate>,
    /// Senders that were taken from the index.
    taken: BTreeSet<Address>,
    cursor: Option<HeadKey>,
    generation: u64,
    /// No sender that is still in the index pays more than this.
    bound: i128,
    exhausted: bool,
    /// Handed out last: its successor is looked up when the next one is asked for.
    last: Option<Tx>,
    skipped: BTreeSet<Address>,
}

impl BestTransactions {
    pub(super) fn new(pool: Arc<Mutex<Pool>>, base_fee: u64) -> Self {
        Self {
            pool,
            base_fee,
            candidates: BinaryHeap::new(),
            taken: BTreeSet::new(),
            cursor: None,
            generation: 0,
            bound: i128::MAX,
            exhausted: false,
            last: None,
            skipped: BTreeSet::new(),
        }
    }

    #[cfg(test)]
    pub(super) fn senders_taken(&self) -> usize {
        self.taken.len()
    }

    fn pull(&mut self) {
        let pool = Arc::clone(&self.pool);
        let pool = pool.lock();
        if self.generation != pool.generation() {
            // The index has another order now; senders taken before are passed over.
            self.generation = pool.generation();
            self.cursor = None;
        }
        let slack = pool.slack(self.base_fee);
        let mut count = 0;
        for (key, pooled) in pool.heads_after(self.cursor, BATCH) {
            count += 1;
            self.cursor = Some(key);
            self.bound = key.price.0.saturating_add(slack);
            if let Some(candidate) = Candidate::new(&pool, pooled, self.base_fee)
                && self.taken.insert(key.sender)
            {
                self.candidates.push(candidate);
            }
        }
        self.exhausted = count < BATCH || self.bound < 0;
    }

    fn push_successor(&mut self, tx: &Tx) {
        let pool = self.pool.lock();
        let next = pool.executable_at(&tx.sender(), tx.nonce().saturating_add(1));
        let next = next.and_then(|pooled| Candidate::new(&pool, pooled, self.base_fee));
        drop(pool);
        self.candidates.extend(next);
    }
}

impl TxSource for BestTransactions {
    fn next(&mut self) -> Option<Tx> {
        if let Some(last) = self.last.take() {
            self.push_successor(&last);
        }
        loop {
            while !self.exhausted
                && self
                    .candidates
                    .peek()
                    .is_none_or(|best| i128::try_from(best.tip).unwrap_or(i128::MAX) < self.bound)
            {
                self.pull();
            }
            let Candidate { tx, .. } = self.candidates.pop()?;
            if self.skipped.contains(&tx.sender()) {
                continue;
            }
            self.last = Some(Arc::clone(&tx));
            return Some(tx);
        }
    }

    fn skip_sender(&mut self, tx: &Tx, why: &SkipReason) {
        tracing::debug!(hash = %tx.hash(), sender = %tx.sender(), %why, "left out of the block");
        self.last.take_if(|last| last.sender() == tx.sender());
        self.skipped.insert(tx.sender());
        self.pool.lock().suspect(tx.sender());
    }

    fn discard(&mut self, tx: &Tx, why: &TransactionError) {
        tracing::info!(hash = %tx.hash(), sender = %tx.sender(), %why, "dropped from the pool: no block can hold it");
        self.last.take_if(|last| last.sender() == tx.sender());
        self.skipped.insert(tx.sender());

        let reason = match why {
            TransactionError::RefusedByAccountRules { .. } => DropReason::NotPermitted,
            _ => DropReason::Invalid,
        };
        self.pool.lock().remove_because(&tx.hash(), reason);
    }

    /// Leaves the sender out for this block; the caller that set the limit decides about the transaction.
    fn interrupted(&mut self, tx: &Tx) {
        self.last.take_if(|last| last.sender() == tx.sender());
        self.skipped.insert(tx.sender());
    }
}
