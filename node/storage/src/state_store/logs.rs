//! The index of logs: which blocks hold logs of an address, or with a topic.
//!
//! An entry holds all blocks of one checkpoint with such logs, so that a busy contract has one entry for a thousand blocks,
//! and a search of a million blocks reads a thousand entries.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
};

use alloy_primitives::{Address, B256, keccak256};
use axolotl_ledger::Receipt;
use redb::{ReadableTable, WriteTransaction};

use super::{StoreError, base::Base};
use crate::schema::LOGS;

/// What logs are found by: an address, or a topic at its position. It is the beginning of a hash; two that share it only
/// cost a search a look into a block without such logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogTerm(u64);

impl LogTerm {
    /// Logs of a contract.
    pub fn address(address: &Address) -> Self {
        Self::hashed(0, address.as_slice())
    }

    /// Logs with a topic at a position, from 0 to 3.
    pub fn topic(position: u8, topic: &B256) -> Self {
        Self::hashed(1 + position, topic.as_slice())
    }

    /// Any logs at all: a search that names no address and no topic passes over the blocks without logs.
    pub fn any() -> Self {
        Self::hashed(5, &[])
    }

    fn hashed(kind: u8, value: &[u8]) -> Self {
        let hash = keccak256([&[kind], value].concat());
        let start = hash.first_chunk().expect("a hash has 32 bytes");
        Self(u64::from_be_bytes(*start))
    }

    /// Everything by which the logs of a block are found.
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

/// Distances between ascending heights, LEB128.
fn encode(heights: &[u64]) -> Vec<u8> {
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

/// Calls `f` with the first height and each that [`encode`] wrote.
fn decode(first: u64, bytes: &[u8], f: &mut dyn FnMut(u64)) {
    f(first);
    let (mut height, mut distance, mut shift) = (first, 0_u64, 0);
    for byte in bytes {
        distance |= u64::from(byte & 0x7f) << shift;
        shift += 7;
        if byte & 0x80 == 0 {
            height += distance;
            f(height);
            (distance, shift) = (0, 0);
        }
    }
}

/// Adds the logs of a checkpoint's blocks.
pub(super) fn add(
    write: &WriteTransaction,
    logs: &BTreeMap<LogTerm, Vec<u64>>,
) -> Result<(), redb::Error> {
    let mut table = write.open_table(LOGS)?;
    for (term, heights) in logs {
        if let Some(first) = heights.first() {
            table.insert(&term.key(*first), encode(heights).as_slice())?;
        }
    }
    Ok(())
}

/// Adds the logs of one block whose neighbours are indexed already. A search relies on entries that do not overlap.
pub(super) fn add_late(
    write: &WriteTransaction,
    height: u64,
    terms: &BTreeSet<LogTerm>,
) -> Result<(), redb::Error> {
    let mut table = write.open_table(LOGS)?;
    for term in terms {
        let mut heights = BTreeSet::from([height]);
        let (lo, hi) = (term.key(0), term.key(height));
        if let Some(entry) = table.range::<&[u8; 16]>(&lo..=&hi)?.next_back() {
            let (key, distances) = entry?;
            let mut before = Vec::new();
            decode(first_of(key.value()), distances.value(), &mut |one| {
                before.push(one);
            });
            if before.last() >= Some(&height) {
                heights.extend(before);
            }
        }
        let heights = Vec::from_iter(heights);
        table.insert(&term.key(heights[0]), encode(&heights).as_slice())?;
    }
    Ok(())
}

/// Returns the first height of the entry with this key.
fn first_of(key: &[u8; 16]) -> u64 {
    u64::from_be_bytes(*key.last_chunk().expect("a key has 16 bytes"))
}

impl Base {
    /// Calls `f` with the heights of a range whose blocks may hold such logs, ascending.
    ///
    /// # Errors
    /// When the store fails.
    pub fn blocks_with_logs(
        &self,
        term: LogTerm,
        heights: RangeInclusive<u64>,
        f: &mut dyn FnMut(u64),
    ) -> Result<(), StoreError> {
        let (lo, hi) = (term.key(0), term.key(*heights.start()));
        // The entry that begins at or before the range may reach into it.
        let before = self.logs.range::<&[u8; 16]>(&lo..=&hi);
        let before = before.map_err(|e| self.failed(e))?.next_back();
        let first = match before {
            Some(entry) => *entry.map_err(|e| self.failed(e))?.0.value(),
            None => hi,
        };
        let last = term.key(*heights.end());
        let range = self.logs.range::<&[u8; 16]>(&first..=&last);
        for entry in range.map_err(|e| self.failed(e))? {
            let (key, distances) = entry.map_err(|e| self.failed(e))?;
            decode(first_of(key.value()), distances.value(), &mut |height| {
                if heights.contains(&height) {
                    f(height);
                }
            });
        }
        Ok(())
    }
}
