//! The hashes of recently mined transactions.

use std::collections::{HashSet, VecDeque};

use alloy_primitives::B256;

/// Hashes of mined transactions that are remembered; the oldest is forgotten first.
const MAX_RECENT_HASHES: usize = 16_384;

/// The newest [`MAX_RECENT_HASHES`] hashes.
#[derive(Debug, Default)]
pub(super) struct RecentHashes {
    insertion_order: VecDeque<B256>,
    hashes: HashSet<B256>,
}

impl RecentHashes {
    pub(super) fn insert(&mut self, hash: B256) {
        if self.hashes.insert(hash) {
            self.insertion_order.push_back(hash);
            if self.insertion_order.len() > MAX_RECENT_HASHES
                && let Some(oldest) = self.insertion_order.pop_front()
            {
                self.hashes.remove(&oldest);
            }
        }
    }

    pub(super) fn contains(&self, hash: &B256) -> bool {
        self.hashes.contains(hash)
    }
}
