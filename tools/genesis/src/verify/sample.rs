//! Draws a few items from any number, each with the same chance.

use std::{
    collections::BTreeMap,
    hash::{BuildHasher, RandomState},
};

/// The items whose keys have the lowest hashes, under a hash function that differs in each run. An
/// item that is offered twice counts once.
pub(super) struct Sample<T> {
    size: usize,
    hasher: RandomState,
    drawn: BTreeMap<u64, T>,
}

impl<T> Sample<T> {
    pub(super) fn new(size: usize) -> Self {
        Self {
            size,
            hasher: RandomState::new(),
            drawn: BTreeMap::new(),
        }
    }

    pub(super) fn offer(&mut self, key: &[u8], item: T) {
        self.drawn.insert(self.hasher.hash_one(key), item);
        if self.drawn.len() > self.size {
            self.drawn.pop_last();
        }
    }

    pub(super) fn into_items(self) -> impl Iterator<Item = T> {
        self.drawn.into_values()
    }
}

/// Returns so many random heights from `first` to `last`, or all if there are no more.
pub(super) fn heights(first: u64, last: u64, count: usize) -> Vec<u64> {
    let all = last - first + 1;
    if all <= count as u64 {
        return (first..=last).collect();
    }

    let hasher = RandomState::new();
    (0..count)
        .map(|draw| first + hasher.hash_one(draw) % all)
        .collect()
}
