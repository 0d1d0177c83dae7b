//! The indexes by hash: of transactions, and of blocks.
//!
//! Hashes are spread evenly, so in one large B-tree each new entry would rewrite a page of its own. An index is therefore a
//! series of tables, each [16 times](CAPACITIES) as large as the one before. New entries go into the first. What exceeds a
//! table's capacity moves on to the next one as a run of neighbouring keys, which share pages there; the next run begins where
//! this one ended. These are the rolling merges of O'Neil et al., "The log-structured merge-tree" (1996), section 2.
//!
//! A commit moves at most as many entries out of each table as it adds, so there is no compaction to wait for.
//!
//! A run rewrites every page in its range anyway, so it writes them full. Single inserts split pages and leave a third unused.

use std::{collections::HashMap, ops::Bound};

use alloy_primitives::B256;
use redb::{
    ReadOnlyTable, ReadTransaction, ReadableTable, ReadableTableMetadata, Table, TableHandle,
    Value, WriteTransaction,
};

use crate::schema::{HASH_TABLES, HashTables, META};

/// Entries that each table holds at most, but for the last one. The first is about two checkpoints under full load. A table that is
/// 16 times as large as the one before takes some eight entries of a run into each of its pages.
pub(super) const CAPACITIES: Capacities = [1 << 15, 1 << 19, 1 << 23, 1 << 27];

/// Entries of a run that are merged at once, with less than 1 MiB of the table.
const MERGED_ENTRIES: usize = 512;
/// Most entries of a table that are rewritten for each new one. A page holds about 90, so a sparser run leaves pages untouched.
/// This also bounds the work for hashes that a sender has chosen.
const MAX_REWRITTEN: usize = 32;

type Capacities = [u64; HASH_TABLES - 1];
type Key = [u8; 32];

/// What a hash stands for: a value that is read without borrowing from its page.
pub(super) trait Place: for<'a> Value<SelfType<'a> = Self> + Copy + 'static {}

impl Place for u64 {}
impl Place for (u64, u32) {}

/// Creates the tables of an index that do not exist.
pub(super) fn create<V: Place>(
    write: &WriteTransaction,
    tables: &HashTables<V>,
) -> Result<(), redb::Error> {
    for table in tables {
        write.open_table(*table)?;
    }
    Ok(())
}

/// Adds entries to an index.
pub(super) fn add<V: Place>(
    write: &WriteTransaction,
    tables: &HashTables<V>,
    capacities: &Capacities,
    entries: &HashMap<B256, V>,
) -> Result<(), redb::Error> {
    let entries = entries.iter().map(|(hash, place)| (hash.0, *place));
    let mut run: Vec<(Key, V)> = entries.collect();
    run.sort_unstable_by_key(|(key, _)| *key);
    for (definition, capacity) in tables.iter().zip(capacities.iter().chain([&u64::MAX])) {
        let mut table = write.open_table(*definition)?;
        // A run may continue with the lowest keys.
        for ascending in run.chunk_by(|a, b| a.0 < b.0) {
            for entries in ascending.chunks(MERGED_ENTRIES) {
                merge(&mut table, entries)?;
            }
        }
        let excess = table.len()?.saturating_sub(*capacity);
        if excess == 0 {
            break;
        }
        let mut meta = write.open_table(META)?;
        let stored = meta.get(definition.name())?;
        let cursor = stored.and_then(|cursor| Key::try_from(cursor.value()).ok());
        run = take_run(&mut table, cursor.unwrap_or_default(), excess as usize)?;
        if let Some((last, _)) = run.last() {
            meta.insert(definition.name(), last.as_slice())?;
        }
    }
    Ok(())
}

/// Inserts entries with ascending keys. Where they are dense, their range of the table is rewritten in full pages.
fn merge<V: Place>(
    table: &mut Table<'_, &'static Key, V>,
    entries: &[(Key, V)],
) -> Result<(), redb::Error> {
    let (Some((first, _)), Some((last, _))) = (entries.first(), entries.last()) else {
        return Ok(());
    };
    let most = MAX_REWRITTEN * entries.len();
    let mut merged = entries.to_vec();
    for entry in table.range::<&Key>(first..=last)?.take(most + 1) {
        let (key, place) = entry?;
        merged.push((*key.value(), place.value()));
    }
    if merged.len() > entries.len() + most {
        for (key, place) in entries {
            table.insert(key, place)?;
        }
        return Ok(());
    }
    // The sort is stable: of two entries with one key, the new one stays.
    merged.sort_by_key(|(key, _)| *key);
    merged.dedup_by_key(|(key, _)| *key);
    table.retain_in::<&Key, _>(first..=last, |_, _| false)?;
    let mut gap = table.lower_bound_mut(Bound::Included(first))?;
    for (key, place) in &merged {
        gap.insert_before(key, place)?;
    }
    gap.close()?;
    Ok(())
}

/// Removes `count` entries from `cursor` on, and returns them. After the highest key it continues with the lowest.
fn take_run<V: Place>(
    table: &mut Table<'_, &'static Key, V>,
    cursor: Key,
    count: usize,
) -> Result<Vec<(Key, V)>, redb::Error> {
    let mut run = Vec::with_capacity(count);
    for first in [cursor, Key::default()] {
        let mut entries = table.extract_from_if::<&Key, _>(&first.., |_, _| true)?;
        for entry in entries.by_ref().take(count - run.len()) {
            let (key, place) = entry?;
            run.push((*key.value(), place.value()));
        }
        entries.close()?;
    }
    Ok(run)
}

/// An index as of one checkpoint.
pub(super) struct HashIndex<V: Place>(Vec<ReadOnlyTable<&'static Key, V>>);

impl<V: Place> HashIndex<V> {
    pub(super) fn open(
        read: &ReadTransaction,
        tables: &HashTables<V>,
    ) -> Result<Self, redb::Error> {
        let tables = tables.iter().map(|table| read.open_table(*table));
        Ok(Self(tables.collect::<Result<_, _>>()?))
    }

    /// Looks a hash up, in the newest entries first.
    pub(super) fn get(&self, hash: &B256) -> Result<Option<V>, redb::Error> {
        for table in &self.0 {
            if let Some(place) = table.get(&hash.0)? {
                return Ok(Some(place.value()));
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests;
