//! Reads every table in batches, to find damage before a block or a client needs the damaged data.
//!
//! The file cannot simply be read from end to end, because its free blocks need not have a valid
//! checksum. Each batch uses its own read transaction: a transaction that lasted for hours would
//! keep the store from reusing any space.

use std::ops::Bound;

use redb::{
    Key, ReadTransaction, ReadableDatabase, ReadableTable, TableDefinition, TableHandle, Value,
};

use super::{StateStore, StateStoreError};
use crate::schema::{
    ACCOUNT_BRANCHES, ACCOUNT_HISTORY, ACCOUNTS, ADDRESSES, BLOCKS, CHANGES, CODE, EPOCHS, LOGS,
    META, SHORT_TRANSACTIONS, STORAGE, STORAGE_BRANCHES, STORAGE_HISTORY, TRANSACTIONS,
};

/// Where a scrub of the store continues. The default is the beginning.
#[derive(Clone, Debug, Default)]
pub struct ScrubCursor {
    /// Index into [`tables`].
    table_index: usize,
    /// The encoding of the last key that was read in that table.
    last_key: Option<Vec<u8>>,
}

impl StateStore {
    /// Reads about `bytes` of keys and values. Returns where to continue, or `None` at the end of
    /// the store. Blocks that are in the cache are not read from disk.
    ///
    /// # Errors
    /// When the store is damaged or fails.
    pub fn scrub(
        &self,
        from: ScrubCursor,
        mut bytes: usize,
    ) -> Result<Option<ScrubCursor>, StateStoreError> {
        self.check_damage()?;
        let read = self
            .database
            .begin_read()
            .map_err(|e| self.file.to_error(e))?;

        let mut last_key = from.last_key;
        for (table_index, table) in tables().enumerate().skip(from.table_index) {
            last_key = table
                .scan(&read, last_key.as_deref(), &mut bytes)
                .map_err(|e| self.file.to_error(e))?;
            if last_key.is_some() {
                return Ok(Some(ScrubCursor {
                    table_index,
                    last_key,
                }));
            }
        }
        Ok(None)
    }
}

/// Returns all tables, beginning with those that execution needs.
fn tables() -> impl Iterator<Item = &'static dyn Scan> {
    fn all<T: Scan>(tables: &'static [T]) -> impl Iterator<Item = &'static dyn Scan> {
        tables.iter().map(|table| table as &dyn Scan)
    }
    let indexes: [&dyn Scan; _] = [&CHANGES, &EPOCHS, &LOGS, &ADDRESSES];
    all(&[META])
        .chain(all(&ACCOUNTS))
        .chain(all(&STORAGE))
        .chain(all(&[CODE]))
        .chain(all(&ACCOUNT_BRANCHES))
        .chain(all(&STORAGE_BRANCHES))
        .chain(all(&ACCOUNT_HISTORY))
        .chain(all(&STORAGE_HISTORY))
        .chain(indexes)
        .chain(all(&BLOCKS))
        .chain(all(&TRANSACTIONS))
        .chain(all(&SHORT_TRANSACTIONS))
}

/// A table, whatever the types of its keys and values.
trait Scan: TableHandle {
    /// Reads the entries that follow the key `after`, and subtracts their size in bytes from
    /// `budget`. Returns the key at which the budget ran out, or `None` at the end of the table.
    fn scan(
        &self,
        read: &ReadTransaction,
        after: Option<&[u8]>,
        budget: &mut usize,
    ) -> Result<Option<Vec<u8>>, redb::Error>;
}

impl<K: Key, V: Value> Scan for TableDefinition<'_, K, V> {
    fn scan(
        &self,
        read: &ReadTransaction,
        after: Option<&[u8]>,
        budget: &mut usize,
    ) -> Result<Option<Vec<u8>>, redb::Error> {
        let table = match read.open_table(*self) {
            // The index by address and the short transaction index are optional.
            Err(redb::TableError::TableDoesNotExist(_)) => return Ok(None),
            opened => opened?,
        };

        let start = after.map_or(Bound::Unbounded, |key| Bound::Excluded(K::from_bytes(key)));
        for entry in table.range((start, Bound::Unbounded))? {
            let (key, value) = entry?;
            let key = key.value();
            let value = value.value();
            let key_bytes = K::as_bytes(&key);
            let value_bytes = V::as_bytes(&value);

            let entry_size = key_bytes.as_ref().len() + value_bytes.as_ref().len();
            *budget = budget.saturating_sub(entry_size);
            if *budget == 0 {
                return Ok(Some(key_bytes.as_ref().to_vec()));
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, iter::successors};

    use redb::ReadableTableMetadata;

    use super::*;
    use crate::state_store::{
        StateHistoryRetention,
        tests::{checkpoint, pending},
    };

    #[test]
    fn a_scrub_reads_every_entry_of_every_table_once() {
        let dir = tempfile::tempdir().unwrap();
        let store = StateStore::open(
            &dir.path().join("state"),
            1 << 20,
            StateHistoryRetention::All,
        );
        let store = store.unwrap().with_addresses(Some(true)).unwrap();
        let mut pending = pending(300);
        pending
            .transaction_positions
            .insert(Default::default(), (1, 0));
        store.commit(&pending, &checkpoint(1)).unwrap();
        let read = store.database.begin_read().unwrap();
        let stored: Vec<_> = read.list_tables().unwrap().collect();
        let names: BTreeSet<_> = stored.iter().map(TableHandle::name).collect();
        assert_eq!(names, tables().map(TableHandle::name).collect());

        let length = |table| read.open_untyped_table(table).unwrap().len().unwrap() as usize;
        let entries: usize = stored.into_iter().map(length).sum();
        let read_one = |from: &ScrubCursor| store.scrub(from.clone(), 1).unwrap();
        let batches = successors(read_one(&ScrubCursor::default()), read_one);
        assert_eq!(batches.take(entries + 1).count(), entries);
    }
}
