//! Maps whose keys are hashes: the state, its history, and the indexes of transactions and blocks.
//!
//! Hashes are spread evenly, so in one large B-tree each changed entry would rewrite a page of its own. Such a map is therefore a
//! series of tables of growing size, its levels. Changes go into the first. What exceeds a level's capacity moves on to the
//! next one as a run of neighbouring keys, which share pages there; the next run begins where this one ended. These are the rolling
//! merges of O'Neil et al., "The log-structured merge-tree" (1996), section 2.
//!
//! A commit moves at most as many entries out of each level as it adds, so there is no compaction to wait for.
//!
//! A run rewrites every page in its range anyway, so it writes them full. Single inserts split pages and leave a third unused.

mod run;
mod view;

use std::ops::Bound;

use redb::{
    Key, ReadableTable, ReadableTableMetadata, Table, TableHandle, Value, WriteTransaction,
};

use self::run::RawEntry;
pub(super) use self::{run::Run, view::LevelsView};
use crate::schema::{LEVELS, Levels, META};

/// Entries that each level but the last one holds at most. An empty level with a capacity of 0 is skipped.
type Capacities = [u64; LEVELS - 1];

/// The first level of an index is about two checkpoints under full load. One that is 16 times as large as the one before takes some
/// eight entries of a run into each of its pages.
const INDEX_CAPACITIES: Capacities = [1 << 15, 1 << 19, 1 << 23, 1 << 27];
/// A transfer changes two accounts, and an account is larger than an entry of an index.
const STATE_CAPACITIES: Capacities = [1 << 16, 1 << 19, 1 << 22, 1 << 25];
/// Each level costs every read a lookup, so the state uses one only when the last level is this many times as large.
const MIN_STATE_RATIO: u64 = 4;

/// Entries of a run that are merged at once, with at most 1 MiB of the table.
const MERGED_ENTRIES: usize = 512;
/// Most bytes of a table that are rewritten for each new entry: half a page, so a sparser run leaves pages untouched.
/// This also bounds the work for hashes that a sender has chosen.
const MAX_REWRITTEN_BYTES: usize = 2_048;

/// Says whether an entry stands for a removal. It hides its key in later levels, and is dropped when it reaches the last one.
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
    pub(super) write: &'a WriteTransaction,
    state_capacities: Capacities,
    /// Called after every few milliseconds of work.
    pause: &'a mut dyn FnMut(),
    /// Whether one of the state's maps that were written has entries outside its last level.
    pub(super) has_state_levels: bool,
}

impl<'a> LevelWriter<'a> {
    pub(super) fn new(write: &'a WriteTransaction, pause: &'a mut dyn FnMut()) -> Self {
        Self {
            write,
            state_capacities: STATE_CAPACITIES,
            pause,
            has_state_levels: false,
        }
    }

    /// Writes the state straight to its last level: for a bulk load, whose keys are neighbours already.
    pub(super) fn bulk(self) -> Self {
        Self {
            state_capacities: Capacities::default(),
            ..self
        }
    }

    /// Adds entries to an index.
    pub(super) fn add_to_index<K: Key, V: Value>(
        &mut self,
        levels: &Levels<K, V>,
        run: Run,
    ) -> Result<(), redb::Error> {
        self.add(levels, INDEX_CAPACITIES, run, &|_| false)
            .map(drop)
    }

    /// Changes a map of the state or of its history.
    pub(super) fn change_state<K: Key, V: Value>(
        &mut self,
        levels: &Levels<K, V>,
        run: Run,
        is_tombstone: IsTombstone<'_>,
    ) -> Result<(), redb::Error> {
        let entries = self.write.open_table(levels[LEVELS - 1])?.len()?;
        let if_it_pays = |capacity| {
            if entries >= MIN_STATE_RATIO * capacity {
                capacity
            } else {
                0
            }
        };
        let capacities = self.state_capacities.map(if_it_pays);
        self.has_state_levels |= self.add(levels, capacities, run, is_tombstone)?;
        Ok(())
    }

    /// Returns whether the map then has entries outside its last level.
    fn add<K: Key, V: Value>(
        &mut self,
        levels: &Levels<K, V>,
        capacities: Capacities,
        mut run: Run,
        is_tombstone: IsTombstone<'_>,
    ) -> Result<bool, redb::Error> {
        let ([upper @ .., last], write) = (levels, self.write);
        let (mut meta, mut has_upper) = (write.open_table(META)?, false);
        for (level, capacity) in upper.iter().zip(capacities) {
            let mut table = write.open_table(*level)?;
            if capacity == 0 && table.is_empty()? {
                continue;
            }
            self.merge_run(&mut table, &run, &|_| false)?;
            let excess = table.len()?.saturating_sub(capacity) as usize;
            let cursor = meta.get(level.name())?.map(|key| key.value().to_vec());
            run = take_run(&mut table, cursor.as_deref(), excess.min(run.len()))?;
            if let Some((key, _)) = run.entries().next_back() {
                meta.insert(level.name(), key)?;
            }
            has_upper |= !table.is_empty()?;
        }
        self.merge_run(&mut write.open_table(*last)?, &run, is_tombstone)?;
        Ok(has_upper)
    }

    fn merge_run<K: Key, V: Value>(
        &mut self,
        table: &mut Table<'_, K, V>,
        run: &Run,
        is_dropped: IsTombstone<'_>,
    ) -> Result<(), redb::Error> {
        for entries in sorted(run.entries()).chunks(MERGED_ENTRIES) {
            merge(table, entries, is_dropped)?;
            (self.pause)();
        }
        Ok(())
    }
}

/// Sorts entries by key. Of two with one key, the first stays.
fn sorted<'a>(entries: impl Iterator<Item = RawEntry<'a>>) -> Vec<RawEntry<'a>> {
    let mut entries: Vec<_> = entries.collect();
    entries.sort_by_key(|(key, _)| *key);
    entries.dedup_by_key(|(key, _)| *key);
    entries
}

/// Applies entries with ascending keys. Where they are dense, their range of the table is rewritten in full pages.
fn merge<K: Key, V: Value>(
    table: &mut Table<'_, K, V>,
    entries: &[RawEntry<'_>],
    is_dropped: IsTombstone<'_>,
) -> Result<(), redb::Error> {
    let (Some(&(first, _)), Some(&(last, _))) = (entries.first(), entries.last()) else {
        return Ok(());
    };
    let range = || K::from_bytes(first)..=K::from_bytes(last);
    let (mut stored, most) = (Run::default(), MAX_REWRITTEN_BYTES * entries.len());
    for entry in table.range(range())? {
        stored.push_stored(&entry?);
        if stored.bytes() > most {
            break;
        }
    }
    if stored.bytes() > most {
        for &(key, value) in entries {
            match is_dropped((key, value)) {
                true => table.remove(K::from_bytes(key))?,
                false => table.insert(K::from_bytes(key), V::from_bytes(value))?,
            };
        }
        return Ok(());
    }
    table.retain_in(range(), |_, _| false)?;
    let mut gap = table.lower_bound_mut(Bound::Included(K::from_bytes(first)))?;
    for (key, value) in sorted(entries.iter().copied().chain(stored.entries())) {
        if !is_dropped((key, value)) {
            gap.insert_before(K::from_bytes(key), V::from_bytes(value))?;
        }
    }
    Ok(gap.close()?)
}

/// Removes `count` entries from `cursor` on, and returns them. After the highest key it continues with the lowest.
fn take_run<K: Key, V: Value>(
    table: &mut Table<'_, K, V>,
    cursor: Option<&[u8]>,
    count: usize,
) -> Result<Run, redb::Error> {
    let mut run = Run::default();
    for first in [cursor, None] {
        let start = first.map_or(Bound::Unbounded, |key| Bound::Included(K::from_bytes(key)));
        let mut entries = table.extract_from_if((start, Bound::Unbounded), |_, _| true)?;
        for entry in entries.by_ref().take(count - run.len()) {
            run.push_stored(&entry?);
        }
        entries.close()?;
    }
    Ok(run)
}

#[cfg(test)]
mod tests;
