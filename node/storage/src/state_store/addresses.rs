//! The index of transactions by address: who sent one, who received it, or which contract it created.
//!
//! A node keeps it by setting. It begins where it was switched on, and grows downwards with the older blocks that are
//! fetched, as long as no block is missing in between: what it has from [`Base::addresses_from`] on is complete.

use std::ops::Range;

use alloy_consensus::Transaction as _;
use alloy_primitives::{Address, TxKind};
use axolotl_ledger::Tx;
use redb::{ReadOnlyTable, ReadTransaction, ReadableDatabase, ReadableTable, WriteTransaction};

use super::{ENTRY_BYTES, Pending, StateStore, StoreError, base::Base};
use crate::schema::{ADDRESSES, ADDRESSES_FROM, META, read_height};

/// Place of a transaction: the height of its block, and its index there.
pub type TxPosition = (u64, u32);

/// The end of a range from which transactions are listed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// Descending by place.
    NewestFirst,
    /// Ascending by place.
    OldestFirst,
}

impl Order {
    /// Returns the first `most` items, in this order, of an ascending sequence.
    pub fn take<T>(self, ascending: impl DoubleEndedIterator<Item = T>, most: usize) -> Vec<T> {
        match self {
            Self::NewestFirst => ascending.rev().take(most).collect(),
            Self::OldestFirst => ascending.take(most).collect(),
        }
    }
}

/// An address with the place of a transaction, big-endian: ascending by address, then by age.
pub type AddressKey = [u8; 32];

fn key(address: &Address, (height, index): TxPosition) -> AddressKey {
    let mut key = [0; 32];
    key[..20].copy_from_slice(address.as_slice());
    key[20..28].copy_from_slice(&height.to_be_bytes());
    key[28..].copy_from_slice(&index.to_be_bytes());
    key
}

fn place(key: &AddressKey) -> TxPosition {
    let (mut height, mut index) = ([0; 8], [0; 4]);
    height.copy_from_slice(&key[20..28]);
    index.copy_from_slice(&key[28..]);
    (u64::from_be_bytes(height), u32::from_be_bytes(index))
}

/// The table as of one checkpoint.
pub(super) struct AddressTable {
    table: ReadOnlyTable<&'static AddressKey, ()>,
    /// Lowest height from which on the table is complete.
    from: u64,
}

impl AddressTable {
    /// Opens the table; `None` where the node keeps none.
    pub(super) fn open(read: &ReadTransaction, height: u64) -> Result<Option<Self>, redb::Error> {
        let table = match read.open_table(ADDRESSES) {
            Ok(table) => table,
            Err(redb::TableError::TableDoesNotExist(_)) => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        let stored = read.open_table(META)?.get(ADDRESSES_FROM)?;
        let from = stored.and_then(|value| read_height(value.value()));
        // Before its first checkpoint, the index has the blocks above this one.
        let from = from.unwrap_or(height + 1);
        Ok(Some(Self { table, from }))
    }
}

impl Pending {
    /// Adds the transactions of one more block to the index by address.
    pub fn index_addresses(&mut self, height: u64, transactions: &[Tx]) {
        for (index, tx) in (0..).zip(transactions) {
            let sender = tx.sender();
            let other = match tx.envelope().kind() {
                TxKind::Call(to) => to,
                TxKind::Create => sender.create(tx.nonce()),
            };
            for address in [sender, other] {
                if self.addresses.insert(key(&address, (height, index))) {
                    self.bytes += ENTRY_BYTES;
                }
            }
        }
    }

    /// Returns the places of an address's transactions within a range, ascending.
    pub fn transactions_of(
        &self,
        address: &Address,
        places: Range<TxPosition>,
    ) -> impl DoubleEndedIterator<Item = TxPosition> {
        // An inverted range would panic.
        let end = places.end.max(places.start);
        let range = key(address, places.start)..key(address, end);
        self.addresses.range(range).map(place)
    }
}

impl StateStore {
    /// Keeps the index of transactions by address from now on, or drops it; `None` leaves it as it is.
    ///
    /// # Errors
    /// When the store fails.
    pub fn with_addresses(mut self, wanted: Option<bool>) -> Result<Self, StoreError> {
        let switch = || -> Result<bool, redb::Error> {
            let is_there = match self.database.begin_read()?.open_table(ADDRESSES) {
                Ok(_) => true,
                Err(redb::TableError::TableDoesNotExist(_)) => false,
                Err(error) => return Err(error.into()),
            };
            let wanted = wanted.unwrap_or(is_there);
            if is_there == wanted {
                return Ok(wanted);
            }
            let write = self.database.begin_write()?;
            if wanted {
                write.open_table(ADDRESSES)?;
            } else {
                write.delete_table(ADDRESSES)?;
                write.open_table(META)?.remove(ADDRESSES_FROM)?;
            }
            write.commit()?;
            Ok(wanted)
        };
        self.addresses = switch().map_err(|source| self.file.failed(source))?;
        Ok(self)
    }

    /// Returns whether the store keeps the index of transactions by address.
    pub fn has_addresses(&self) -> bool {
        self.addresses
    }
}

/// Adds the blocks of a checkpoint.
pub(super) fn add(write: &WriteTransaction, pending: &Pending) -> Result<(), redb::Error> {
    insert(write, pending)?;
    let mut meta = write.open_table(META)?;
    let is_set = meta.get(ADDRESSES_FROM)?.is_some();
    if let Some(first) = pending.blocks.values().min()
        && !is_set
    {
        meta.insert(ADDRESSES_FROM, first.to_be_bytes().as_slice())?;
    }
    Ok(())
}

/// Adds older blocks, if the index reaches down to them.
pub(super) fn add_older(write: &WriteTransaction, pending: &Pending) -> Result<(), redb::Error> {
    let heights = pending.blocks.values();
    let (Some(first), Some(last)) = (heights.clone().min(), heights.max()) else {
        return Ok(());
    };
    let mut meta = write.open_table(META)?;
    let from = meta
        .get(ADDRESSES_FROM)?
        .and_then(|value| read_height(value.value()));
    if from.is_none_or(|from| from > last + 1) {
        return Ok(());
    }
    if from.is_some_and(|from| from > *first) {
        meta.insert(ADDRESSES_FROM, first.to_be_bytes().as_slice())?;
    }
    drop(meta);
    insert(write, pending)
}

fn insert(write: &WriteTransaction, pending: &Pending) -> Result<(), redb::Error> {
    let mut table = write.open_table(ADDRESSES)?;
    for key in &pending.addresses {
        table.insert(key, ())?;
    }
    Ok(())
}

impl Base {
    /// Returns the lowest height from which on the index by address is complete; `None` where the node keeps none.
    pub fn addresses_from(&self) -> Option<u64> {
        self.addresses.as_ref().map(|addresses| addresses.from)
    }

    /// Returns the places of an address's transactions within a range; at most so many.
    ///
    /// # Errors
    /// When the store fails.
    pub fn transactions_of(
        &self,
        address: &Address,
        places: Range<TxPosition>,
        order: Order,
        most: usize,
    ) -> Result<Vec<TxPosition>, StoreError> {
        let Some(addresses) = &self.addresses else {
            return Ok(Vec::new());
        };
        if places.start >= places.end {
            return Ok(Vec::new());
        }
        let (lo, hi) = (key(address, places.start), key(address, places.end));
        let range = addresses.table.range::<&AddressKey>(&lo..&hi);
        let entries = range.map_err(|e| self.failed(e))?;
        let places = entries.map(|entry| entry.map(|(key, _)| place(key.value())));
        let found = order.take(places, most).into_iter();
        found.collect::<Result<_, _>>().map_err(|e| self.failed(e))
    }
}
