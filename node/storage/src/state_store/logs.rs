//! The index of logs: which blocks hold logs of an address, or with a topic.
//!
//! An entry holds all blocks of one checkpoint with such logs, so that a busy contract has one
//! entry for a thousand blocks, and a search of a million blocks reads a thousand entries.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
};

use alloy_primitives::{Address, B256, keccak256};
use axolotl_ledger::Receipt;
use redb::{ReadableTable, WriteTransaction};

use super::{StateStoreError, base::CheckpointView};
use crate::schema::LOGS;

/// A search term for logs: an address, or a topic at its position. It is stored as the prefix of a
/// hash. A collision only makes a search read a block without matching logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogSearchTerm(u64);

impl LogSearchTerm {
    /// Returns the term for the logs of a contract.
    pub fn address(address: &Address) -> Self {
        Self::hashed(0, address.as_slice())
    }

    /// Returns the term for logs with `topic` at `position`, which is from 0 to 3.
    pub fn topic(position: u8, topic: &B256) -> Self {
        Self::hashed(1 + position, topic.as_slice())
    }

    /// Returns the term that every log matches. It lets a search without an address or topic skip
    /// the blocks that have no logs.
    pub fn any() -> Self {
        Self::hashed(5, &[])
    }

    fn hashed(kind: u8, value: &[u8]) -> Self {
        let hash = keccak256([&[kind], value].concat());
        let start = hash.first_chunk().expect("a hash has 32 bytes");
        Self(u64::from_be_bytes(*start))
    }

    /// Returns every term that the logs in `receipts` match.
    pub fn of_receipts(receipts: &[Receipt]) -> BTreeSet<Self> {
        let mut terms = BTreeSet::new();
        for log in receipts.iter().flat_map(|receipt| &receipt.logs) {
            terms.insert(Self::any());
            terms.insert(Self::address(&log.address));
            let topics = (0..).zip(log.topics());
            terms.extend(topics.map(|(position, topic)| Self::topic(position, topic)));
        }
        terms
    }

    fn key(self, height: u64) -> [u8; 16] {
        let mut key = [0; 16];
        key[..8].copy_from_slice(&self.0.to_be_bytes());
        key[8..].copy_from_slice(&height.to_be_bytes());
        key
    }
}

/// Encodes the distances between ascending heights as LEB128. The first height is not included,
/// because it is part of the key.
fn encode_heights(heights: &[u64]) -> Vec<u8> {
    let mut out = Vec::new();
    for pair in heights.windows(2) {
        let mut distance = pair[1] - pair[0];
        while distance > 0x7f {
            out.push(distance as u8 | 0x80);
            distance >>= 7;
        }
        out.push(distance as u8);
    }
    out
}

/// Calls `f` with `first`, and then with each height that [`encode_heights`] wrote.
fn decode_heights(first: u64, bytes: &[u8], f: &mut dyn FnMut(u64)) {
    f(first);

    let mut height = first;
    let mut distance = 0_u64;
    let mut shift = 0;
    for byte in bytes {
        distance |= u64::from(byte & 0x7f) << shift;
        shift += 7;
        if byte & 0x80 == 0 {
            height += distance;
            f(height);
            distance = 0;
            shift = 0;
        }
    }
}

/// Adds the logs of a checkpoint's blocks.
pub(super) fn add(
    write: &WriteTransaction,
    logs: &BTreeMap<LogSearchTerm, Vec<u64>>,
) -> Result<(), redb::Error> {
    let mut table = write.open_table(LOGS)?;
    for (term, heights) in logs {
        if let Some(first) = heights.first() {
            table.insert(&term.key(*first), encode_heights(heights).as_slice())?;
        }
    }
    Ok(())
}

/// Adds the logs of one block whose neighbours are already indexed. Keeps the entries of a term
/// from overlapping, which searches rely on.
pub(super) fn add_late(
    write: &WriteTransaction,
    height: u64,
    terms: &BTreeSet<LogSearchTerm>,
) -> Result<(), redb::Error> {
    let mut table = write.open_table(LOGS)?;
    for term in terms {
        let mut heights = BTreeSet::from([height]);

        // If the preceding entry spans `height`, add the block to that entry instead of a new one.
        let lo = term.key(0);
        let hi = term.key(height);
        if let Some(entry) = table.range(&lo..=&hi)?.next_back() {
            let (key, distances) = entry?;
            let mut indexed_heights = Vec::new();
            decode_heights(first_height(key.value()), distances.value(), &mut |found| {
                indexed_heights.push(found);
            });
            if indexed_heights.last() >= Some(&height) {
                heights.extend(indexed_heights);
            }
        }

        let heights = Vec::from_iter(heights);
        table.insert(&term.key(heights[0]), encode_heights(&heights).as_slice())?;
    }
    Ok(())
}

/// Returns the first height of the entry with this key.
fn first_height(key: &[u8; 16]) -> u64 {
    u64::from_be_bytes(*key.last_chunk().expect("a key has 16 bytes"))
}

impl CheckpointView {
    /// Calls `f`, in ascending order, with each of `heights` whose block may hold logs that match
    /// `term`.
    ///
    /// # Errors
    /// When the store fails.
    pub fn blocks_with_logs(
        &self,
        term: LogSearchTerm,
        heights: RangeInclusive<u64>,
        f: &mut dyn FnMut(u64),
    ) -> Result<(), StateStoreError> {
        // The entry that begins at or before the range may reach into it.
        let lo = term.key(0);
        let hi = term.key(*heights.start());
        let preceding_entry = self
            .log_index
            .range(&lo..=&hi)
            .map_err(|e| self.failed(e))?
            .next_back();
        let first = match preceding_entry {
            Some(entry) => *entry.map_err(|e| self.failed(e))?.0.value(),
            None => hi,
        };
        let last = term.key(*heights.end());

        let range = self.log_index.range(&first..=&last);
        for entry in range.map_err(|e| self.failed(e))? {
            let (key, distances) = entry.map_err(|e| self.failed(e))?;
            let entry_start = first_height(key.value());
            decode_heights(entry_start, distances.value(), &mut |height| {
                if heights.contains(&height) {
                    f(height);
                }
            });
        }
        Ok(())
    }
}
