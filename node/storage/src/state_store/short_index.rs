//! The index of transactions by the first bytes of their hashes.
//!
//! The place is a part of the key, so transactions with the same prefix all keep their entries. The reader compares the hash with
//! the transaction in the block.
//!
//! ```text
//! prefix of the hash 7 | height 5 | index 2
//! ```

use alloy_primitives::B256;
use redb::{ReadTransaction, StorageError, TableError};

use super::{TxPosition, levels::LevelsView};
use crate::schema::SHORT_TRANSACTIONS;

/// Among a billion transactions, one lookup in 72 million reads a block in vain. A sender can find two of its own with one
/// prefix, but each further one for that prefix takes 2^56 signatures.
const PREFIX_BYTES: usize = 7;
const HEIGHT_BYTES: usize = 5;
const KEY_BYTES: usize = PREFIX_BYTES + HEIGHT_BYTES + size_of::<u16>();

/// Returns the entry of a transaction; `None` if its place does not fit, so that it needs one with the whole hash.
pub(super) fn key(hash: &B256, (height, index): TxPosition) -> Option<[u8; KEY_BYTES]> {
    let index = u16::try_from(index).ok()?;
    let place = u128::from(height) << u16::BITS | u128::from(index);
    let place = place.to_be_bytes();
    let (beyond, place) = place.split_at(size_of::<u128>() - (KEY_BYTES - PREFIX_BYTES));
    let mut key = padded(hash, 0);
    key[PREFIX_BYTES..].copy_from_slice(place);
    beyond.iter().all(|byte| *byte == 0).then_some(key)
}

fn padded(hash: &B256, padding: u8) -> [u8; KEY_BYTES] {
    let mut key = [padding; KEY_BYTES];
    key[..PREFIX_BYTES].copy_from_slice(&hash[..PREFIX_BYTES]);
    key
}

fn place([.., a, b, c, d, e, high, low]: [u8; KEY_BYTES]) -> TxPosition {
    let index = u16::from_be_bytes([high, low]);
    (u64::from_be_bytes([0, 0, 0, a, b, c, d, e]), index.into())
}

/// The index at one checkpoint.
pub(super) struct ShortIndex(LevelsView<&'static [u8; KEY_BYTES], ()>);

impl ShortIndex {
    /// Returns `None` for a store that has never had such entries.
    pub(super) fn open(read: &ReadTransaction) -> Result<Option<Self>, redb::Error> {
        match read.open_table(SHORT_TRANSACTIONS[0]) {
            Err(TableError::TableDoesNotExist(_)) => return Ok(None),
            opened => drop(opened?),
        }
        Ok(Some(Self(LevelsView::open(read, &SHORT_TRANSACTIONS)?)))
    }

    /// Returns the places of all transactions whose hashes begin like this one, ascending.
    pub(super) fn places(&self, hash: &B256) -> Result<Vec<TxPosition>, StorageError> {
        let entries = self.0.range(&padded(hash, 0), &padded(hash, u8::MAX))?;
        entries.map(|entry| Ok(place(*entry?.0.value()))).collect()
    }
}
