//! Finds transactions by hash or address, and blocks by their logs.
//!
//! The *position* of a transaction is the height of its block and its index there. The index of
//! transactions may hold only a prefix of each hash, so a position that it returns must be checked
//! against the block.

use std::ops::{Range, RangeInclusive};

use alloy_primitives::{Address, B256};
use axolotl_common::{BlockRanges, Height};
use axolotl_storage::state_store::{LogSearchTerm, TransactionListOrder};

use super::{BlockReader, Chain, StorageError};

/// What a node knows about a transaction's hash.
#[derive(Debug)]
pub enum TransactionLookup {
    /// The transaction is in this block, at this index.
    Found(BlockReader, usize),
    /// The transaction may be in this block, which was pruned.
    NotHeld(Height),
    /// The transaction is in no block that this node has indexed.
    Unknown,
}

/// Transactions that an address sent or received, and the one that created it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddressTransactions {
    /// Lowest height from which no transaction is missing.
    pub complete_from_height: Height,
    /// The block height and the index of each transaction.
    pub heights_and_transaction_indexes: Vec<(Height, usize)>,
}

/// Searches the indexes of transactions, addresses and logs. Returned by [`Chain::indexes`].
#[derive(Clone, Copy, Debug)]
pub struct ChainIndexes<'a> {
    pub(super) chain: &'a Chain,
}

impl ChainIndexes<'_> {
    /// Returns the positions at which a transaction may be, without reading a block. They may hold
    /// other transactions whose hashes have the same prefix.
    ///
    /// # Errors
    /// When the store fails.
    pub fn possible_positions(&self, hash: &B256) -> Result<Vec<(Height, usize)>, StorageError> {
        let positions = self.chain.shared.layered_state.possible_positions(hash)?;
        let head = self.chain.head().height();
        Ok(positions
            .into_iter()
            .map(|(height, index)| (Height(height), index as usize))
            .filter(|(height, _)| *height <= head)
            .collect())
    }

    /// Looks up the transaction with this hash.
    ///
    /// # Errors
    /// When the store fails, or the transaction may be in a damaged block.
    pub fn transaction(&self, hash: &B256) -> Result<TransactionLookup, StorageError> {
        // The index may return several candidate positions for one hash. Report a pruned or damaged
        // block only after trying them all, because another candidate may hold the transaction.
        let mut fallback_result = Ok(TransactionLookup::Unknown);
        for (height, index) in self.possible_positions(hash)? {
            match self.transaction_at(hash, height, index) {
                Ok(TransactionLookup::Unknown) => {}
                found @ Ok(TransactionLookup::Found(..)) => return found,
                Err(error) if error.is_fatal() => return Err(error),
                inconclusive => fallback_result = inconclusive,
            }
        }
        fallback_result
    }

    /// Checks whether the transaction at a position has this hash.
    fn transaction_at(
        &self,
        hash: &B256,
        height: Height,
        index: usize,
    ) -> Result<TransactionLookup, StorageError> {
        let Some(block) = BlockReader::new(self.chain, height)? else {
            return Ok(TransactionLookup::NotHeld(height));
        };

        if block.transaction_hash(index)? == Some(*hash) {
            Ok(TransactionLookup::Found(block, index))
        } else {
            Ok(TransactionLookup::Unknown)
        }
    }

    /// Returns up to `max_count` transactions of an address within a range of positions; `None` if
    /// this node does not keep the [address index](super::StorageOptions::address_index).
    ///
    /// # Errors
    /// When the store fails.
    pub fn transactions_of(
        &self,
        address: &Address,
        range: Range<(Height, usize)>,
        order: TransactionListOrder,
        max_count: usize,
    ) -> Result<Option<AddressTransactions>, StorageError> {
        let to_stored_position =
            |(Height(height), index)| (height, u32::try_from(index).unwrap_or(u32::MAX));

        // Clamp the range to the blocks from the oldest one to the head. The index also has entries
        // for pruned blocks, and for applied blocks that are not durable and visible yet.
        let oldest_block = self.chain.oldest_block();
        let above_head = self.chain.head().height().next();
        let start = to_stored_position(range.start.max((oldest_block, 0)));
        let end = to_stored_position(range.end.min((above_head, 0)));

        let layers = &self.chain.shared.layered_state;
        let Some((indexed_from, stored_positions)) =
            layers.transactions_of(address, start..end, order, max_count)?
        else {
            return Ok(None);
        };

        Ok(Some(AddressTransactions {
            complete_from_height: Height(indexed_from).max(oldest_block),
            heights_and_transaction_indexes: stored_positions
                .into_iter()
                .map(|(height, index)| (Height(height), index as usize))
                .collect(),
        }))
    }

    /// Returns the heights in a range whose blocks may hold a matching log, in ascending order. The
    /// other blocks of the range certainly hold none.
    ///
    /// A log matches if it has at least one term of each group. Without groups, every log matches.
    ///
    /// # Errors
    /// When the store fails.
    pub fn blocks_with_logs(
        &self,
        groups: &[Vec<LogSearchTerm>],
        heights: RangeInclusive<u64>,
    ) -> Result<Vec<Height>, StorageError> {
        let any_log = [vec![LogSearchTerm::any()]];
        let groups = if groups.is_empty() {
            &any_log[..]
        } else {
            groups
        };

        let mut intersection: Option<Vec<u64>> = None;
        for group in groups {
            let mut matching = self.heights_with_any_term(group, &heights)?;
            if let Some(earlier_matches) = &intersection {
                matching.retain(|height| earlier_matches.binary_search(height).is_ok());
            }
            intersection = Some(matching);
        }
        let mut candidates = intersection.unwrap_or_default();

        // If this node lacks a block's receipts, the block's logs are not indexed. Return such
        // blocks as candidates too, so that the caller notices the missing receipts instead of
        // silently omitting their logs.
        let searched = BlockRanges::of(Height(*heights.start()), Height(*heights.end()));
        let unindexed = self
            .chain
            .repairs()
            .without_receipts()
            .intersection(&searched);
        if !unindexed.is_empty() {
            candidates.extend(unindexed.iter().flatten());
            candidates.sort_unstable();
            candidates.dedup();
        }

        Ok(candidates.into_iter().map(Height).collect())
    }

    /// Returns the sorted heights in a range that the index lists for any of the terms.
    fn heights_with_any_term(
        &self,
        terms: &[LogSearchTerm],
        heights: &RangeInclusive<u64>,
    ) -> Result<Vec<u64>, StorageError> {
        let layers = &self.chain.shared.layered_state;
        let mut matching = Vec::new();
        for term in terms {
            matching.append(&mut layers.blocks_with_logs(*term, heights.clone())?);
        }

        matching.sort_unstable();
        matching.dedup();
        Ok(matching)
    }
}
