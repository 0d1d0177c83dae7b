//! The index of transactions by the first bytes of their hashes.
//!
//! A transaction's position (block height and index) is part of the key, so transactions with the
//! same prefix all keep their entries. The reader must compare the full hash with that of the
//! transaction in the block.
//!
//! ```text
//! prefix of the hash 7 | height 5 | index 2
//! ```

use alloy_primitives::B256;
use redb::{ReadTransaction, StorageError, TableError};

use super::{TxPosition, levels::LevelsView};
use crate::schema::SHORT_TRANSACTIONS;

/// With a billion transactions, one lookup in 72 million reads a block needlessly. A sender can
/// find two transactions of its own that share a prefix, but each further one with that prefix
/// takes 2^56 signatures.
const PREFIX_BYTES: usize = 7;
const HEIGHT_BYTES: usize = 5;
const KEY_BYTES: usize = PREFIX_BYTES + HEIGHT_BYTES + size_of::<u16>();

/// Returns the key of a transaction, or `None` if its position does not fit. Such a transaction
/// needs an entry with the full hash.
pub(super) fn key(hash: &B256, (height, index): TxPosition) -> Option<[u8; KEY_BYTES]> {
    let index = u16::try_from(index).ok()?;
    let position = (u128::from(height) << u16::BITS | u128::from(index)).to_be_bytes();
    let (overflow, position) = position.split_at(size_of::<u128>() - (KEY_BYTES - PREFIX_BYTES));
    let height_fits = overflow.iter().all(|byte| *byte == 0);

    let mut key = padded_prefix(hash, 0);
    key[PREFIX_BYTES..].copy_from_slice(position);
    height_fits.then_some(key)
}

/// Returns a key that starts with the prefix of `hash` and is filled up with `padding`.
fn padded_prefix(hash: &B256, padding: u8) -> [u8; KEY_BYTES] {
    let mut key = [padding; KEY_BYTES];
    key[..PREFIX_BYTES].copy_from_slice(&hash[..PREFIX_BYTES]);
    key
}

fn decode_position([.., a, b, c, d, e, high, low]: [u8; KEY_BYTES]) -> TxPosition {
    let index = u16::from_be_bytes([high, low]);
    (u64::from_be_bytes([0, 0, 0, a, b, c, d, e]), index.into())
}

/// The index at one checkpoint.
pub(super) struct TxHashPrefixIndex(LevelsView<&'static [u8; KEY_BYTES], ()>);

impl TxHashPrefixIndex {
    /// Opens the index. Returns `None` if the store has never had a short index.
    pub(super) fn open(read: &ReadTransaction) -> Result<Option<Self>, redb::Error> {
        match read.open_table(SHORT_TRANSACTIONS[0]) {
            Err(TableError::TableDoesNotExist(_)) => return Ok(None),
            opened => drop(opened?),
        }
        Ok(Some(Self(LevelsView::open(read, &SHORT_TRANSACTIONS)?)))
    }

    /// Returns the positions of all transactions whose hash has the same prefix as `hash`, in
    /// ascending order.
    pub(super) fn positions(&self, hash: &B256) -> Result<Vec<TxPosition>, StorageError> {
        let entries = self
            .0
            .range(&padded_prefix(hash, 0), &padded_prefix(hash, u8::MAX))?;
        entries
            .map(|entry| Ok(decode_position(*entry?.0.value())))
            .collect()
    }
}
