//! The index of transactions by address: who sent one, who received it, or which contract it
//! created.
//!
//! The index is optional. It starts at the height where it was enabled, and grows downwards as
//! older blocks are fetched, as long as no block is missing in between. From
//! [`CheckpointView::addresses_from`] on, the index is complete.

use std::ops::Range;

use alloy_consensus::Transaction as _;
use alloy_primitives::{Address, TxKind};
use axolotl_ledger::Tx;
use redb::{ReadOnlyTable, ReadTransaction, ReadableDatabase, ReadableTable, WriteTransaction};

use super::{ENTRY_BYTES, PendingChanges, StateStore, StateStoreError, base::CheckpointView};
use crate::schema::{ADDRESSES, ADDRESSES_FROM, META, read_height};

/// The position of a transaction: the height of its block, and its index in that block.
pub type TxPosition = (u64, u32);

/// The end of a range from which transactions are listed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionListOrder {
    /// Descending by position.
    NewestFirst,
    /// Ascending by position.
    OldestFirst,
}

impl TransactionListOrder {
    /// Returns the first `max_items` items, in this order, of an ascending sequence.
    pub fn take<T>(
        self,
        ascending: impl DoubleEndedIterator<Item = T>,
        max_items: usize,
    ) -> Vec<T> {
        match self {
            Self::NewestFirst => ascending.rev().take(max_items).collect(),
            Self::OldestFirst => ascending.take(max_items).collect(),
        }
    }
}

/// An address with the position of a transaction, big-endian: ascending by address, then by age.
pub type AddressKey = [u8; 32];

fn key(address: &Address, (height, index): TxPosition) -> AddressKey {
    let mut key = [0; 32];
    key[..20].copy_from_slice(address.as_slice());
    key[20..28].copy_from_slice(&height.to_be_bytes());
    key[28..].copy_from_slice(&index.to_be_bytes());
    key
}

fn position_of(key: &AddressKey) -> TxPosition {
    let mut height = [0; 8];
    let mut index = [0; 4];
    height.copy_from_slice(&key[20..28]);
    index.copy_from_slice(&key[28..]);
    (u64::from_be_bytes(height), u32::from_be_bytes(index))
}

/// The table as of one checkpoint.
pub(super) struct AddressIndexTable {
    table: ReadOnlyTable<&'static AddressKey, ()>,
    /// The lowest height from which the table is complete.
    complete_from_height: u64,
}

impl AddressIndexTable {
    /// Opens the table at the checkpoint of `height`. Returns `None` if the node keeps no such
    /// index.
    pub(super) fn open(read: &ReadTransaction, height: u64) -> Result<Option<Self>, redb::Error> {
        let table = match read.open_table(ADDRESSES) {
            Ok(table) => table,
            Err(redb::TableError::TableDoesNotExist(_)) => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        let meta = read.open_table(META)?;
        let stored = meta.get(ADDRESSES_FROM)?;
        // Until a checkpoint records where the index starts, it covers the blocks above `height`.
        let complete_from = stored
            .and_then(|value| read_height(value.value()))
            .unwrap_or(height + 1);
        Ok(Some(Self {
            table,
            complete_from_height: complete_from,
        }))
    }
}

impl PendingChanges {
    /// Adds the transactions of one more block to the index by address.
    pub fn index_addresses(&mut self, height: u64, transactions: &[Tx]) {
        for (index, tx) in (0..).zip(transactions) {
            let sender = tx.sender();
            let counterparty = match tx.envelope().kind() {
                TxKind::Call(to) => to,
                TxKind::Create => sender.create(tx.nonce()),
            };
            for address in [sender, counterparty] {
                if self
                    .address_index_entries
                    .insert(key(&address, (height, index)))
                {
                    self.memory_bytes += ENTRY_BYTES;
                }
            }
        }
    }

    /// Returns the positions of an address's transactions within a range, ascending.
    pub fn transactions_of(
        &self,
        address: &Address,
        positions: Range<TxPosition>,
    ) -> impl DoubleEndedIterator<Item = TxPosition> {
        // An inverted range would panic.
        let end = positions.end.max(positions.start);
        let range = key(address, positions.start)..key(address, end);
        self.address_index_entries.range(range).map(position_of)
    }
}

impl StateStore {
    /// Enables the index of transactions by address, or deletes it. `None` changes nothing.
    ///
    /// # Errors
    /// When the store fails.
    pub fn with_addresses(mut self, wanted: Option<bool>) -> Result<Self, StateStoreError> {
        let switch = || -> Result<bool, redb::Error> {
            let has_table = match self.database.begin_read()?.open_table(ADDRESSES) {
                Ok(_) => true,
                Err(redb::TableError::TableDoesNotExist(_)) => false,
                Err(error) => return Err(error.into()),
            };
            let wanted = wanted.unwrap_or(has_table);
            if has_table == wanted {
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

        self.has_address_index = switch().map_err(|source| self.file.to_error(source))?;
        Ok(self)
    }

    /// Returns whether the store keeps the index of transactions by address.
    pub fn has_addresses(&self) -> bool {
        self.has_address_index
    }
}

/// Indexes the transactions of a checkpoint's blocks. The first call sets where the index starts.
pub(super) fn add(write: &WriteTransaction, pending: &PendingChanges) -> Result<(), redb::Error> {
    insert(write, pending)?;
    let mut meta = write.open_table(META)?;
    let has_start_height = meta.get(ADDRESSES_FROM)?.is_some();
    if let Some(first) = pending.height_by_block_hash.values().min()
        && !has_start_height
    {
        meta.insert(ADDRESSES_FROM, first.to_be_bytes().as_slice())?;
    }
    Ok(())
}

/// Indexes the transactions of older blocks, unless that would leave a gap in the index.
pub(super) fn add_older(
    write: &WriteTransaction,
    pending: &PendingChanges,
) -> Result<(), redb::Error> {
    let heights = pending.height_by_block_hash.values();
    let (Some(first), Some(last)) = (heights.clone().min(), heights.max()) else {
        return Ok(());
    };

    let mut meta = write.open_table(META)?;
    let complete_from = meta
        .get(ADDRESSES_FROM)?
        .and_then(|value| read_height(value.value()));
    let would_leave_gap = complete_from.is_none_or(|from| from > last + 1);
    if would_leave_gap {
        return Ok(());
    }

    if complete_from.is_some_and(|from| from > *first) {
        meta.insert(ADDRESSES_FROM, first.to_be_bytes().as_slice())?;
    }
    drop(meta);
    insert(write, pending)
}

fn insert(write: &WriteTransaction, pending: &PendingChanges) -> Result<(), redb::Error> {
    let mut table = write.open_table(ADDRESSES)?;
    for key in &pending.address_index_entries {
        table.insert(key, ())?;
    }
    Ok(())
}

impl CheckpointView {
    /// Returns the lowest height from which the index by address is complete, or `None` if the node
    /// keeps no such index.
    pub fn addresses_from(&self) -> Option<u64> {
        self.address_index
            .as_ref()
            .map(|addresses| addresses.complete_from_height)
    }

    /// Returns the positions of up to `max_items` of an address's transactions within a range.
    ///
    /// # Errors
    /// When the store fails.
    pub fn transactions_of(
        &self,
        address: &Address,
        positions: Range<TxPosition>,
        order: TransactionListOrder,
        max_items: usize,
    ) -> Result<Vec<TxPosition>, StateStoreError> {
        let Some(addresses) = &self.address_index else {
            return Ok(Vec::new());
        };
        if positions.start >= positions.end {
            return Ok(Vec::new());
        }

        let start = key(address, positions.start);
        let end = key(address, positions.end);
        let ascending = addresses
            .table
            .range(&start..&end)
            .map_err(|e| self.failed(e))?
            .map(|entry| entry.map(|(key, _)| position_of(key.value())));
        order
            .take(ascending, max_items)
            .into_iter()
            .collect::<Result<_, _>>()
            .map_err(|e| self.failed(e))
    }
}
