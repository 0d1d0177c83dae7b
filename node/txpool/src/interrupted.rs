//! Transactions whose execution did not end in the time that a block may take.
//!
//! Such a transaction is *heavy*: it stays in the pool, ordinary blocks pass it over
//! ([`super::best`]), and it waits for a block of its own. If it exceeds the limits there too, it
//! is *set aside*: it leaves the pool, and neither gossip, nor the journal, nor a client can add it
//! again while its hash is remembered. A faster validator may still include it, so the transactions
//! behind it stay queued. It is forgotten when its nonce is used.
//!
//! The status is kept by hash, apart from the pooled transaction, so that a transaction that is
//! evicted and returns by gossip keeps it.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use alloy_primitives::{Address, B256};

/// How many interrupted transactions are remembered. Beyond that, the oldest is forgotten and may
/// be tried again. Each entry costs its sender a signature, and this node at most one block's time
/// budget. A minute has a few hundred such budgets, so filling the set takes more than ten minutes
/// of doing nothing else.
pub const INTERRUPTED_MAX: usize = 4_096;

/// Status of an interrupted transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InterruptionStatus {
    /// It waits for a block of its own.
    Heavy,
    /// It exceeds the limits of a transaction.
    SetAside,
}

/// An interrupted transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InterruptedTransaction {
    pub hash: B256,
    pub sender: Address,
    pub nonce: u64,
    pub status: InterruptionStatus,
}

/// The interrupted transactions that are remembered, at most [`INTERRUPTED_MAX`].
#[derive(Debug, Default)]
pub(super) struct InterruptedTransactions {
    by_hash: HashMap<B256, (InterruptedTransaction, u64)>,
    by_nonce: BTreeSet<(Address, u64, B256)>,
    hash_by_insertion_number: BTreeMap<u64, B256>,
    /// Numbers the insertions. `by_hash` and `hash_by_insertion_number` hold each entry's number.
    insertion_count: u64,
}

impl InterruptedTransactions {
    pub(super) fn insert(&mut self, new: InterruptedTransaction) {
        self.remove(&new.hash);
        self.insertion_count += 1;
        self.by_hash.insert(new.hash, (new, self.insertion_count));
        self.by_nonce.insert((new.sender, new.nonce, new.hash));
        self.hash_by_insertion_number
            .insert(self.insertion_count, new.hash);

        if self.hash_by_insertion_number.len() > INTERRUPTED_MAX
            && let Some((_, oldest)) = self.hash_by_insertion_number.pop_first()
        {
            self.remove(&oldest);
        }
    }

    fn remove(&mut self, hash: &B256) {
        if let Some((removed, insertion_number)) = self.by_hash.remove(hash) {
            self.by_nonce
                .remove(&(removed.sender, removed.nonce, removed.hash));
            self.hash_by_insertion_number.remove(&insertion_number);
        }
    }

    /// Removes a sender's transactions with nonces below `next`.
    pub(super) fn forget_nonces_below(&mut self, sender: Address, next: u64) {
        if self.by_hash.is_empty() {
            return;
        }

        let used_nonces = (sender, 0, B256::ZERO)..(sender, next, B256::ZERO);
        let stale_hashes: Vec<B256> = self
            .by_nonce
            .range(used_nonces)
            .map(|(_, _, hash)| *hash)
            .collect();
        for hash in stale_hashes {
            self.remove(&hash);
        }
    }

    pub(super) fn is_heavy(&self, hash: &B256) -> bool {
        let standing = self.by_hash.get(hash).map(|(known, _)| known.status);
        standing == Some(InterruptionStatus::Heavy)
    }

    pub(super) fn is_set_aside(&self, hash: &B256) -> bool {
        let standing = self.by_hash.get(hash).map(|(known, _)| known.status);
        standing == Some(InterruptionStatus::SetAside)
    }

    pub(super) fn len(&self) -> usize {
        self.by_hash.len()
    }

    /// Iterates over all entries, the oldest first.
    pub(super) fn iter(&self) -> impl DoubleEndedIterator<Item = InterruptedTransaction> {
        self.hash_by_insertion_number
            .values()
            .filter_map(|hash| self.by_hash.get(hash))
            .map(|(known, _)| *known)
    }
}

#[cfg(test)]
mod tests;
