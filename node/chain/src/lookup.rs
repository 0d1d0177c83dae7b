//! Finds a transaction by its hash. The index may hold only a prefix of each hash, so the block decides.

use alloy_primitives::B256;
use axolotl_common::Height;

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

impl Chain {
    /// Returns the heights and indexes at which a transaction may be, without reading a block. Other transactions may stand there.
    ///
    /// # Errors
    /// When the store fails.
    pub fn possible_places(&self, hash: &B256) -> Result<Vec<(Height, usize)>, StorageError> {
        let places = self.inner.layers.possible_places(hash)?.into_iter();
        let head = self.head().height();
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
        let Some(block) = self.block_reader(height)? else {
            return Ok(TransactionLookup::NotHeld(height));
        };
        Ok(match block.transaction_hash(index)? == Some(*hash) {
            true => TransactionLookup::Found(block, index),
            false => TransactionLookup::Unknown,
        })
    }
}
