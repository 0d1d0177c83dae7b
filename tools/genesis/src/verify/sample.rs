//! Draws a uniform random sample from any number of items.

use std::{
    collections::BTreeMap,
    hash::{BuildHasher, RandomState},
};

/// The items whose keys have the lowest hashes, under a hash function that differs in each run. An
/// item that is offered twice counts once.
pub(super) struct RandomSample<T> {
    max_items: usize,
    hasher: RandomState,
    items_by_hash: BTreeMap<u64, T>,
}

impl<T> RandomSample<T> {
    pub(super) fn new(size: usize) -> Self {
        Self {
            max_items: size,
            hasher: RandomState::new(),
            items_by_hash: BTreeMap::new(),
        }
    }

    pub(super) fn offer(&mut self, key: &[u8], item: T) {
        self.items_by_hash.insert(self.hasher.hash_one(key), item);
        if self.items_by_hash.len() > self.max_items {
            self.items_by_hash.pop_last();
        }
    }

    pub(super) fn into_items(self) -> impl Iterator<Item = T> {
        self.items_by_hash.into_values()
    }
}

/// Returns `count` random heights from `first` to `last`, or every height in a shorter range.
pub(super) fn heights(first: u64, last: u64, count: usize) -> Vec<u64> {
    let range_len = last - first + 1;
    if range_len <= count as u64 {
        return (first..=last).collect();
    }

    let hasher = RandomState::new();
    (0..count)
        .map(|draw| first + hasher.hash_one(draw) % range_len)
        .collect()
}
