//! Reads every table in batches, so that damage is found before a block or a client needs the damaged place.
//!
//! The file cannot simply be read from end to end: free blocks need not have their checksum. Each batch has a transaction of
//! its own, since one that lasted for hours would keep the store from reusing any space.

use std::ops::Bound;

use redb::{Key, ReadTransaction, ReadableDatabase, TableDefinition, TableHandle, Value};

use super::{StateStore, StoreError};
use crate::schema::{
    ACCOUNT_BRANCHES, ACCOUNT_HISTORY, ACCOUNTS, ADDRESSES, BLOCKS, CHANGES, CODE, EPOCHS, LOGS,
    META, SHORT_TRANSACTIONS, STORAGE, STORAGE_BRANCHES, STORAGE_HISTORY, TRANSACTIONS,
};

/// Where a scrub of the store continues. The default is the beginning.
#[derive(Clone, Debug, Default)]
pub struct ScrubCursor {
    /// Index into [`tables`].
    table: usize,
    /// The last key that was read there, encoded.
    after: Option<Vec<u8>>,
}

impl StateStore {
    /// Reads about `bytes` of keys and values. Returns where to continue, or `None` at the end of the store. Blocks that
    /// are in the cache are not read from disk.
    ///
    /// # Errors
    /// When the store is damaged or fails.
    pub fn scrub(
        &self,
        from: ScrubCursor,
        mut bytes: usize,
    ) -> Result<Option<ScrubCursor>, StoreError> {
        self.check_damage()?;
        let read = self
            .database
            .begin_read()
            .map_err(|e| self.file.failed(e))?;
        let mut after = from.after;
        for (table, definition) in tables().enumerate().skip(from.table) {
            let scanned = definition.scan(&read, after.as_deref(), &mut bytes);
            after = scanned.map_err(|e| self.file.failed(e))?;
            if after.is_some() {
                return Ok(Some(ScrubCursor { table, after }));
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
    /// Reads the entries after a key and takes their size from `budget`. Returns the key at which that ran out, if it did.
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
            // The index by address and the short one are optional.
            Err(redb::TableError::TableDoesNotExist(_)) => return Ok(None),
            opened => opened?,
        };
        let start = after.map_or(Bound::Unbounded, |key| Bound::Excluded(K::from_bytes(key)));
        for entry in table.range((start, Bound::Unbounded))? {
            let (key, value) = entry?;
            let (key, value) = (key.value(), value.value());
            let (key, value) = (K::as_bytes(&key), V::as_bytes(&value));
            *budget = budget.saturating_sub(key.as_ref().len() + value.as_ref().len());
            if *budget == 0 {
                return Ok(Some(key.as_ref().to_vec()));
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
        StateHistory,
        tests::{checkpoint, pending},
    };

    #[test]
    fn a_scrub_reads_every_entry_of_every_table_once() {
        let dir = tempfile::tempdir().unwrap();
        let store = StateStore::open(&dir.path().join("state"), 1 << 20, StateHistory::All);
        let store = store.unwrap().with_addresses(Some(true)).unwrap();
        store.begin_short_index();
        let mut pending = pending(300);
        pending.transactions.insert(Default::default(), (1, 0));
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
