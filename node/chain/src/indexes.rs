//! Finds transactions by hash or address, and blocks by their logs.
//!
//! The index of transactions may hold only a prefix of each hash, so the block decides.

use std::ops::{Range, RangeInclusive};

use alloy_primitives::{Address, B256};
use axolotl_common::{BlockRanges, Height};
use axolotl_storage::state_store::{LogTerm, Order};

use super::{BlockReader, Chain, StorageError};

/// What a node knows about a transaction's hash.
#[derive(Debug)]
pub enum TransactionLookup {
    /// The transaction is in this block, at this index.
    Found(BlockReader, usize),
    /// It may be in this block, which was pruned.
    NotHeld(Height),
    /// It is in no block that this node has indexed.
    Unknown,
}

/// Transactions that an address sent or received, and the one that created it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddressTransactions {
    /// Lowest height from which on none is missing.
    pub complete_from: Height,
    /// Height and index of each.
    pub places: Vec<(Height, usize)>,
}

/// Searches the indexes of transactions, addresses and logs. Returned by [`Chain::indexes`].
#[derive(Clone, Copy, Debug)]
pub struct ChainIndexes<'a> {
    pub(super) chain: &'a Chain,
}

impl ChainIndexes<'_> {
    /// Returns the heights and indexes at which a transaction may be, without reading a block. Other transactions may stand there.
    ///
    /// # Errors
    /// When the store fails.
    pub fn possible_places(&self, hash: &B256) -> Result<Vec<(Height, usize)>, StorageError> {
        let places = self.chain.inner.layers.possible_places(hash)?.into_iter();
        let head = self.chain.head().height();
        Ok(places
            .map(|(height, index)| (Height(height), index as usize))
            .filter(|(height, _)| *height <= head)
            .collect())
    }

    /// Looks up the transaction with this hash.
    ///
    /// # Errors
    /// When the store fails, or the transaction may be in a damaged block.
    pub fn transaction(&self, hash: &B256) -> Result<TransactionLookup, StorageError> {
        // An unreadable block must not hide a transaction in another one.
        let mut otherwise = Ok(TransactionLookup::Unknown);
        for (height, index) in self.possible_places(hash)? {
            match self.transaction_at(hash, height, index) {
                Ok(TransactionLookup::Unknown) => {}
                found @ Ok(TransactionLookup::Found(..)) => return found,
                Err(error) if error.is_fatal() => return Err(error),
                undecided => otherwise = undecided,
            }
        }
        otherwise
    }

    fn transaction_at(
        &self,
        hash: &B256,
        height: Height,
        index: usize,
    ) -> Result<TransactionLookup, StorageError> {
        let Some(block) = BlockReader::new(self.chain, height)? else {
            return Ok(TransactionLookup::NotHeld(height));
        };
        Ok(match block.transaction_hash(index)? == Some(*hash) {
            true => TransactionLookup::Found(block, index),
            false => TransactionLookup::Unknown,
        })
    }

    /// Returns the transactions of an address within a range of heights and indexes, at most so many; `None` where this node
    /// does not keep the index ([`StorageOptions::address_index`](super::StorageOptions)).
    ///
    /// # Errors
    /// When the store fails.
    pub fn transactions_of(
        &self,
        address: &Address,
        places: Range<(Height, usize)>,
        order: Order,
        most: usize,
    ) -> Result<Option<AddressTransactions>, StorageError> {
        let stored = |(Height(height), index)| (height, u32::try_from(index).unwrap_or(u32::MAX));
        // Blocks below the oldest one were dropped, though not their entries.
        let oldest = self.chain.oldest_block();
        let start = stored(places.start.max((oldest, 0)));
        let end = stored(places.end.min((self.chain.head().height().next(), 0)));
        let layers = &self.chain.inner.layers;
        let Some((from, places)) = layers.transactions_of(address, start..end, order, most)? else {
            return Ok(None);
        };
        let places = places.into_iter();
        Ok(Some(AddressTransactions {
            complete_from: Height(from).max(oldest),
            places: places
                .map(|(height, index)| (Height(height), index as usize))
                .collect(),
        }))
    }

    /// Heights of a range whose blocks may hold logs that have one term at least of each group, ascending. All other blocks
    /// of the range hold none. Without a group, these are the blocks with any logs.
    ///
    /// # Errors
    /// When the store fails.
    pub fn blocks_with_logs(
        &self,
        groups: &[Vec<LogTerm>],
        heights: RangeInclusive<u64>,
    ) -> Result<Vec<Height>, StorageError> {
        let any = [vec![LogTerm::any()]];
        let groups = if groups.is_empty() { &any[..] } else { groups };
        let mut common: Option<Vec<u64>> = None;
        for group in groups {
            let mut found = Vec::new();
            for term in group {
                found.append(
                    &mut self
                        .chain
                        .inner
                        .layers
                        .blocks_with_logs(*term, heights.clone())?,
                );
            }
            found.sort_unstable();
            found.dedup();
            if let Some(common) = &common {
                found.retain(|height| common.binary_search(height).is_ok());
            }
            common = Some(found);
        }
        let mut found = common.unwrap_or_default();
        // The index knows nothing of these, and a search must not pass over them silently.
        let searched = BlockRanges::of(Height(*heights.start()), Height(*heights.end()));
        let unknown = self
            .chain
            .repairs()
            .without_receipts()
            .intersection(&searched);
        if !unknown.is_empty() {
            found.extend(unknown.iter().flatten());
            found.sort_unstable();
            found.dedup();
        }
        Ok(found.into_iter().map(Height).collect())
    }
}
