//! Reads the levels of a map as one table. Tombstones are returned like any other entry.

use std::{cmp::Ordering, mem};

use redb::{
    AccessGuard, Key, Range, ReadOnlyTable, ReadTransaction, ReadableTable, ReadableTableMetadata,
    StorageError, Value,
};

use crate::schema::Levels;

type StoredEntry<'a, K, V> = (AccessGuard<'a, K>, AccessGuard<'a, V>);

/// The levels that have entries at one checkpoint, the newest first.
pub(in crate::state_store) struct LevelsView<K: Key + 'static, V: Value + 'static> {
    levels: Vec<ReadOnlyTable<K, V>>,
    /// The number of entries in all levels. A key counts once for each level that has it.
    pub(in crate::state_store) entry_count: u64,
}

impl<K: Key, V: Value> LevelsView<K, V> {
    pub(in crate::state_store) fn open(
        read: &ReadTransaction,
        definitions: &Levels<K, V>,
    ) -> Result<Self, redb::Error> {
        let mut levels = Vec::new();
        let mut entry_count = 0;
        for definition in definitions {
            let table = read.open_table(*definition)?;
            entry_count += table.len()?;
            if !table.is_empty()? {
                levels.push(table);
            }
        }
        Ok(Self {
            levels,
            entry_count,
        })
    }

    /// Returns the newest value of a key.
    pub(in crate::state_store) fn get(
        &self,
        key: &[u8],
    ) -> Result<Option<AccessGuard<'_, V>>, StorageError> {
        self.levels
            .iter()
            .find_map(|table| table.get(K::from_bytes(key)).transpose())
            .transpose()
    }

    /// Returns the newest entry of each key from `first` to `last`, inclusive.
    pub(in crate::state_store) fn range(
        &self,
        first: &[u8],
        last: &[u8],
    ) -> Result<MergedRange<'_, K, V>, StorageError> {
        let mut levels = Vec::with_capacity(self.levels.len());
        for table in &self.levels {
            let mut rest = table.range(K::from_bytes(first)..=K::from_bytes(last))?;
            if let Some(next) = rest.next().transpose()? {
                levels.push((next, rest));
            }
        }
        Ok(MergedRange(levels))
    }
}

/// Iterates over a range in ascending order. For each level that is not exhausted, newest first, it
/// holds the next entry and an iterator over the rest.
pub(in crate::state_store) struct MergedRange<'a, K: Key + 'static, V: Value + 'static>(
    Vec<(StoredEntry<'a, K, V>, Range<'a, K, V>)>,
);

impl<'a, K: Key, V: Value> MergedRange<'a, K, V> {
    /// Takes the next entry of a level, and removes the level if that was its last entry.
    fn advance(&mut self, level: usize) -> Result<StoredEntry<'a, K, V>, StorageError> {
        let (next, rest) = &mut self.0[level];
        Ok(match rest.next().transpose()? {
            Some(entry) => mem::replace(next, entry),
            None => self.0.remove(level).0,
        })
    }

    /// Compares the next keys of two levels.
    fn compare(&self, levels: [usize; 2]) -> Ordering {
        let [a, b] = levels.map(|level| {
            let ((key, _), _) = &self.0[level];
            key.value()
        });
        K::compare(K::as_bytes(&a).as_ref(), K::as_bytes(&b).as_ref())
    }

    /// Takes the newest entry with the lowest key, and skips older entries with that key.
    fn take_lowest(&mut self) -> Result<StoredEntry<'a, K, V>, StorageError> {
        let mut lowest = 0;
        let mut level = 1;
        while level < self.0.len() {
            match self.compare([level, lowest]) {
                Ordering::Less => {
                    lowest = level;
                    level += 1;
                }
                Ordering::Greater => level += 1,
                // The newer level `lowest` has the same key, which hides this level's entry.
                Ordering::Equal => drop(self.advance(level)?),
            }
        }
        self.advance(lowest)
    }
}

impl<'a, K: Key, V: Value> Iterator for MergedRange<'a, K, V> {
    type Item = Result<StoredEntry<'a, K, V>, StorageError>;

    fn next(&mut self) -> Option<Self::Item> {
        (!self.0.is_empty()).then(|| self.take_lowest())
    }
}
