//! Transactions whose execution did not end in the time that a block may take.
//!
//! Such a transaction is *heavy*: it stays in the pool, ordinary blocks pass it over ([`super::best`]), and it waits for a
//! block of its own. If it exceeds the limits there too, it is *set aside*: it leaves the pool, and neither gossip, nor the
//! journal, nor a client can add it again while its hash is remembered. A faster validator may still include it, so the
//! transactions behind it stay queued. It is forgotten when its nonce is used.
//!
//! Keyed by hash and not part of the pooled transaction: one that was evicted and returns by gossip keeps its standing.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use alloy_primitives::{Address, B256};

/// Interrupted transactions that are remembered; beyond that the one interrupted first is forgotten,
/// and is tried again. A hash costs its sender a signature and this node at most one time
/// budget, of which a minute has a few hundred: this many are more than ten minutes of nothing else.
pub const INTERRUPTED_MAX: usize = 4_096;

/// Status of an interrupted transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// It waits for a block of its own.
    Heavy,
    /// It exceeds the limits of a transaction.
    SetAside,
}

/// An interrupted transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Interrupted {
    /// Hash of the transaction.
    pub hash: B256,
    /// Its sender.
    pub sender: Address,
    /// Its nonce.
    pub nonce: u64,
    /// Its status.
    pub standing: Standing,
}

/// The interrupted transactions that are remembered, at most [`INTERRUPTED_MAX`].
#[derive(Debug, Default)]
pub(super) struct InterruptedSet {
    by_hash: HashMap<B256, (Interrupted, u64)>,
    by_nonce: BTreeSet<(Address, u64, B256)>,
    by_age: BTreeMap<u64, B256>,
    clock: u64,
}

impl InterruptedSet {
    pub(super) fn insert(&mut self, new: Interrupted) {
        self.remove(&new.hash);
        self.clock += 1;
        self.by_hash.insert(new.hash, (new, self.clock));
        self.by_nonce.insert((new.sender, new.nonce, new.hash));
        self.by_age.insert(self.clock, new.hash);
        if self.by_age.len() > INTERRUPTED_MAX
            && let Some((_, oldest)) = self.by_age.pop_first()
        {
            self.remove(&oldest);
        }
    }

    fn remove(&mut self, hash: &B256) {
        if let Some((gone, age)) = self.by_hash.remove(hash) {
            self.by_nonce.remove(&(gone.sender, gone.nonce, gone.hash));
            self.by_age.remove(&age);
        }
    }

    /// Removes a sender's transactions with nonces below `next`.
    pub(super) fn nonces_used(&mut self, sender: Address, next: u64) {
        if self.by_hash.is_empty() {
            return;
        }
        let used = (sender, 0, B256::ZERO)..(sender, next, B256::ZERO);
        let used: Vec<B256> = self
            .by_nonce
            .range(used)
            .map(|(_, _, hash)| *hash)
            .collect();
        for hash in used {
            self.remove(&hash);
        }
    }

    pub(super) fn is_heavy(&self, hash: &B256) -> bool {
        let standing = self.by_hash.get(hash).map(|(known, _)| known.standing);
        standing == Some(Standing::Heavy)
    }

    pub(super) fn is_set_aside(&self, hash: &B256) -> bool {
        let standing = self.by_hash.get(hash).map(|(known, _)| known.standing);
        standing == Some(Standing::SetAside)
    }

    pub(super) fn len(&self) -> usize {
        self.by_hash.len()
    }

    /// Iterates over all entries, the oldest first.
    pub(super) fn iter(&self) -> impl DoubleEndedIterator<Item = Interrupted> {
        self.by_age
            .values()
            .filter_map(|hash| self.by_hash.get(hash))
            .map(|(known, _)| *known)
    }
}

#[cfg(test)]
mod tests;
