//! Maps whose keys are hashes: the state, its history, and the indexes of transactions and blocks.
//!
//! Hashes are spread evenly, so in one large B-tree each changed entry would rewrite a page of its
//! own. Such a map is therefore a series of tables of growing size, called *levels*. Changes go
//! into the first level. Entries beyond a level's capacity move to the next level as a *run* of
//! neighbouring keys, which share pages there. Each run starts where the previous one ended. These
//! are the rolling merges of O'Neil et al., "The log-structured merge-tree" (1996), section 2.
//!
//! A commit moves at most as many entries out of each level as it adds, so there is no compaction
//! to wait for.
//!
//! A run rewrites every page in its range anyway, so it writes them full. Single inserts split
//! pages and leave a third unused.

mod run;
mod view;

use std::ops::Bound;

use redb::{
    Key, ReadableTable, ReadableTableMetadata, Table, TableHandle, Value, WriteTransaction,
};

use self::run::RawEntry;
pub(super) use self::{run::LevelEntryBatch, view::LevelsView};
use crate::schema::{LEVELS, Levels, META};

/// The maximum number of entries in each level but the last. An empty level with a capacity of 0 is
/// skipped.
type Capacities = [u64; LEVELS - 1];

/// The first level of an index holds about two checkpoints under full load. Each further level is
/// 16 times as large, so a run puts some eight entries into each page that it touches.
const INDEX_CAPACITIES: Capacities = [1 << 15, 1 << 19, 1 << 23, 1 << 27];
/// These differ from the capacities of an index, because a transfer changes two accounts, and an
/// account is larger than an index entry.
const STATE_CAPACITIES: Capacities = [1 << 16, 1 << 19, 1 << 22, 1 << 25];
/// Each level adds a lookup to every read, so the state uses a level only if the last level has at
/// least this many times its capacity.
const MIN_STATE_RATIO: u64 = 4;

/// How many entries of a run are merged at once. Together they rewrite at most 1 MiB of the table.
const MERGE_CHUNK_ENTRIES: usize = 512;
/// The most bytes of a table that are rewritten for each new entry. This is half a page, because a
/// sparser run would leave pages untouched if inserted singly. It also bounds the work for hashes
/// that a sender has chosen.
const MAX_REWRITTEN_BYTES_PER_ENTRY: usize = 2_048;

/// Returns whether an entry marks a removal. Such a tombstone hides its key in later levels, and is
/// dropped when it reaches the last level.
type IsTombstone<'a> = &'a dyn Fn(RawEntry<'_>) -> bool;

/// Creates the levels that do not exist.
pub(super) fn create<K: Key, V: Value>(
    write: &WriteTransaction,
    levels: &Levels<K, V>,
) -> Result<(), redb::Error> {
    for level in levels {
        write.open_table(*level)?;
    }
    Ok(())
}

/// Changes maps within one transaction.
pub(super) struct LevelWriter<'a> {
    pub(super) transaction: &'a WriteTransaction,
    state_level_capacities: Capacities,
    /// Called after every few milliseconds of work.
    between_work_slices_hook: &'a mut dyn FnMut(),
}

impl<'a> LevelWriter<'a> {
    pub(super) fn new(write: &'a WriteTransaction, pause: &'a mut dyn FnMut()) -> Self {
        Self {
            transaction: write,
            state_level_capacities: STATE_CAPACITIES,
            between_work_slices_hook: pause,
        }
    }

    /// Writes the state straight to its last level: for a bulk load, whose keys are neighbours
    /// already.
    pub(super) fn bulk(self) -> Self {
        Self {
            state_level_capacities: Capacities::default(),
            ..self
        }
    }

    /// Adds entries to an index.
    pub(super) fn add_to_index<K: Key, V: Value>(
        &mut self,
        levels: &Levels<K, V>,
        run: LevelEntryBatch,
    ) -> Result<(), redb::Error> {
        self.add(levels, INDEX_CAPACITIES, run, &|_| false)
    }

    /// Changes a map of the state or of its history.
    pub(super) fn change_state<K: Key, V: Value>(
        &mut self,
        levels: &Levels<K, V>,
        run: LevelEntryBatch,
        is_tombstone: IsTombstone<'_>,
    ) -> Result<(), redb::Error> {
        let last_level_entries = self.transaction.open_table(levels[LEVELS - 1])?.len()?;
        let capacity_if_worthwhile = |capacity| {
            if last_level_entries >= MIN_STATE_RATIO * capacity {
                capacity
            } else {
                0
            }
        };
        let capacities = self.state_level_capacities.map(capacity_if_worthwhile);
        self.add(levels, capacities, run, is_tombstone)
    }

    /// Merges `run` into the first level in use, and moves each level's excess to the next.
    fn add<K: Key, V: Value>(
        &mut self,
        levels: &Levels<K, V>,
        capacities: Capacities,
        mut run: LevelEntryBatch,
        is_tombstone: IsTombstone<'_>,
    ) -> Result<(), redb::Error> {
        let [upper @ .., last] = levels;
        let write = self.transaction;
        let mut meta = write.open_table(META)?;

        for (level, capacity) in upper.iter().zip(capacities) {
            let mut table = write.open_table(*level)?;
            if capacity == 0 && table.is_empty()? {
                continue;
            }
            self.merge_run(&mut table, &run, &|_| false)?;

            // Take out the excess for the next level, but no more entries than were just added.
            // `meta` records where the previous run ended.
            let excess = table.len()?.saturating_sub(capacity) as usize;
            let cursor = meta.get(level.name())?.map(|key| key.value().to_vec());
            run = take_run(&mut table, cursor.as_deref(), excess.min(run.len()))?;
            if let Some((key, _)) = run.entries().next_back() {
                meta.insert(level.name(), key)?;
            }
        }

        self.merge_run(&mut write.open_table(*last)?, &run, is_tombstone)
    }

    fn merge_run<K: Key, V: Value>(
        &mut self,
        table: &mut Table<'_, K, V>,
        run: &LevelEntryBatch,
        is_dropped: IsTombstone<'_>,
    ) -> Result<(), redb::Error> {
        for entries in sorted_unique(run.entries()).chunks(MERGE_CHUNK_ENTRIES) {
            merge(table, entries, is_dropped)?;
            (self.between_work_slices_hook)();
        }
        Ok(())
    }
}

/// Sorts entries by key. Of several entries with the same key, only the first is kept.
fn sorted_unique<'a>(entries: impl Iterator<Item = RawEntry<'a>>) -> Vec<RawEntry<'a>> {
    let mut entries: Vec<_> = entries.collect();
    entries.sort_by_key(|(key, _)| *key);
    entries.dedup_by_key(|(key, _)| *key);
    entries
}

/// Applies entries with ascending keys. Where they are dense, their range of the table is rewritten
/// in full pages.
fn merge<K: Key, V: Value>(
    table: &mut Table<'_, K, V>,
    entries: &[RawEntry<'_>],
    is_dropped: IsTombstone<'_>,
) -> Result<(), redb::Error> {
    let (Some(&(first, _)), Some(&(last, _))) = (entries.first(), entries.last()) else {
        return Ok(());
    };
    let range = || K::from_bytes(first)..=K::from_bytes(last);

    // Read what the table holds in the range, but stop once that is too much to rewrite.
    let mut stored = LevelEntryBatch::default();
    let max_rewritten_bytes = MAX_REWRITTEN_BYTES_PER_ENTRY * entries.len();
    for entry in table.range(range())? {
        stored.push_stored(&entry?);
        if stored.bytes() > max_rewritten_bytes {
            break;
        }
    }

    let is_sparse = stored.bytes() > max_rewritten_bytes;
    if is_sparse {
        for &(key, value) in entries {
            if is_dropped((key, value)) {
                table.remove(K::from_bytes(key))?;
            } else {
                table.insert(K::from_bytes(key), V::from_bytes(value))?;
            }
        }
        return Ok(());
    }

    // Rewrite the range. New entries come first in the chain, so they replace stored ones.
    table.retain_in(range(), |_, _| false)?;
    let mut gap = table.lower_bound_mut(Bound::Included(K::from_bytes(first)))?;
    for (key, value) in sorted_unique(entries.iter().copied().chain(stored.entries())) {
        if !is_dropped((key, value)) {
            gap.insert_before(K::from_bytes(key), V::from_bytes(value))?;
        }
    }
    Ok(gap.close()?)
}

/// Removes `count` entries, starting at the key `cursor`, and returns them. Wraps around from the
/// highest key to the lowest.
fn take_run<K: Key, V: Value>(
    table: &mut Table<'_, K, V>,
    cursor: Option<&[u8]>,
    count: usize,
) -> Result<LevelEntryBatch, redb::Error> {
    let mut run = LevelEntryBatch::default();
    for first in [cursor, None] {
        let start = first.map_or(Bound::Unbounded, |key| Bound::Included(K::from_bytes(key)));
        let mut entries = table.extract_if((start, Bound::Unbounded), |_, _| true)?;
        for entry in entries.by_ref().take(count - run.len()) {
            run.push_stored(&entry?);
        }
        entries.close()?;
    }
    Ok(run)
}

#[cfg(test)]
mod tests;
