//! Finding the transactions of an address.

use std::ops::Range;

use alloy_primitives::Address;
use axolotl_common::Height;

use super::{Chain, Order, StorageError};

/// Transactions that an address sent or received, and the one that created it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddressTransactions {
    /// Lowest height from which on none is missing.
    pub complete_from: Height,
    /// Height and index of each.
    pub places: Vec<(Height, usize)>,
}

impl Chain {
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
        let oldest = self.oldest_block();
        let start = stored(places.start.max((oldest, 0)));
        let end = stored(places.end.min((self.head().height().next(), 0)));
        let layers = &self.inner.layers;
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
}
