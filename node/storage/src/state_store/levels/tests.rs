use std::collections::{BTreeMap, BTreeSet};

use alloy_primitives::keccak256;
use proptest::{collection::vec, prelude::*};
use redb::{Database, ReadTransaction, ReadableDatabase, backends::InMemoryBackend};

use super::*;
use crate::schema::BLOCKS;

const TOMBSTONE: u64 = u64::MAX;

fn hash(n: u64) -> [u8; 32] {
    keccak256(n.to_be_bytes()).0
}

fn database() -> Database {
    let builder = Database::builder();
    builder.create_with_backend(InMemoryBackend::new()).unwrap()
}

/// Adds entries in one commit, and returns the database after it.
fn commit(
    database: &Database,
    capacities: Capacities,
    entries: impl IntoIterator<Item = ([u8; 32], u64)>,
) -> ReadTransaction {
    let write = database.begin_write().unwrap();
    let run = entries
        .into_iter()
        .map(|(key, value)| (key, value.to_le_bytes()))
        .collect();
    LevelWriter::new(&write, &mut || {})
        .add(&BLOCKS, capacities, run, &|(_, value)| {
            value == TOMBSTONE.to_le_bytes()
        })
        .unwrap();
    write.commit().unwrap();
    database.begin_read().unwrap()
}

fn level(read: &ReadTransaction, level: usize) -> BTreeMap<[u8; 32], u64> {
    let table = read.open_table(BLOCKS[level]).unwrap();
    let entries = table.iter().unwrap().map(Result::unwrap);
    entries
        .map(|(key, value)| (*key.value(), value.value()))
        .collect()
}

fn get(view: &LevelsView<&'static [u8; 32], u64>, key: &[u8; 32]) -> Option<u64> {
    let found = view.get(key).unwrap().map(|value| value.value());
    found.filter(|value| *value != TOMBSTONE)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Keys are changed and removed, levels go in and out of use, and views are read after later
    /// commits.
    #[test]
    fn every_view_matches_an_in_memory_map(
        commits in vec((0..8_usize, vec((0..400_u64, prop_oneof![Just(TOMBSTONE), 0..1_000_u64]), 0..60)), 1..20),
    ) {
        const CAPACITIES: Capacities = [3, 10, 30, 90];
        let (database, mut model, mut views) = (database(), BTreeMap::new(), Vec::new());
        for (used, entries) in commits {
            let entries: BTreeMap<_, _> = entries.into_iter().map(|(n, value)| (hash(n), value)).collect();
            let capacities = std::array::from_fn(|n| if n < used { CAPACITIES[n] } else { 0 });
            let read = commit(&database, capacities, entries.clone());
            for (n, capacity) in CAPACITIES.into_iter().enumerate() {
                prop_assert!(level(&read, n).len() as u64 <= capacity);
            }
            prop_assert!(level(&read, LEVELS - 1).values().all(|value| *value != TOMBSTONE));
            model.extend(entries);
            model.retain(|_, value| *value != TOMBSTONE);
            views.push((LevelsView::open(&read, &BLOCKS).unwrap(), model.clone()));
        }
        for (view, model) in &views {
            for key in (0..400).map(hash) {
                prop_assert_eq!(get(view, &key), model.get(&key).copied());
            }
            let (first, last) = ([0x20; 32], [0xd0; 32]);
            let found = view.range(&first, &last).unwrap().map(Result::unwrap);
            let found = found.map(|(key, value)| (*key.value(), value.value()));
            let expected = model.range(first..=last).map(|(key, value)| (*key, *value));
            prop_assert!(found.filter(|(_, value)| *value != TOMBSTONE).eq(expected));
        }
    }
}

/// This is what levels are for: a commit rewrites few pages of a large table.
#[test]
fn a_commit_writes_to_only_a_narrow_key_range_of_a_large_table() {
    const ADDED: u64 = 50;
    let (database, capacities) = (database(), [100, 1_600, u64::MAX, u64::MAX]);
    let mut before = BTreeSet::new();
    for first in (0..10_000).step_by(ADDED as usize) {
        let entries = (first..first + ADDED).map(|n| (hash(n), n));
        let after: BTreeSet<_> = level(&commit(&database, capacities, entries), 2)
            .into_keys()
            .collect();
        // The sixteenths of the key space that have new entries.
        let touched: BTreeSet<u8> = after.difference(&before).map(|key| key[0] >> 4).collect();
        assert!(touched.len() <= 3, "entries from {first} on: {touched:?}");
        before = after;
    }
    assert_eq!(before.len(), 10_000 - 1_700);
}

#[test]
fn bulk_commits_fill_pages_to_90_percent_and_every_entry_stays_readable() {
    let (database, capacities) = (database(), [4_000, u64::MAX, u64::MAX, u64::MAX]);
    for first in (0..40_000).step_by(2_000) {
        commit(
            &database,
            capacities,
            (first..first + 2_000).map(|n| (hash(n), n)),
        );
    }
    let read = commit(
        &database,
        capacities,
        (40_000..40_010).map(|n| (hash(n), n)),
    );
    let view = LevelsView::open(&read, &BLOCKS).unwrap();
    for n in 0..40_010 {
        assert_eq!(get(&view, &hash(n)), Some(n));
    }
    let second = read.open_table(BLOCKS[1]).unwrap();
    assert_eq!(second.len().unwrap(), 36_010);
    let stats = second.stats().unwrap();
    let percent = 100 * stats.stored_bytes() / (stats.leaf_pages() * 4_096);
    assert!(percent >= 90, "pages are {percent} % full");
}
