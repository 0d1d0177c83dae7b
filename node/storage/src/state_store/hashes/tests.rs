use std::collections::BTreeSet;

use alloy_primitives::keccak256;
use proptest::{collection::vec, prelude::*};
use redb::{Database, ReadableDatabase, backends::InMemoryBackend};

use super::*;
use crate::schema::BLOCKS;

fn hash(n: u64) -> B256 {
    keccak256(n.to_be_bytes())
}

fn database() -> Database {
    let builder = Database::builder();
    builder.create_with_backend(InMemoryBackend::new()).unwrap()
}

/// Adds entries in one commit, and returns the index after it.
fn commit(
    database: &Database,
    capacities: &Capacities,
    entries: &HashMap<B256, u64>,
) -> HashIndex<u64> {
    let write = database.begin_write().unwrap();
    create(&write, &BLOCKS).unwrap();
    add(&write, &BLOCKS, capacities, entries).unwrap();
    write.commit().unwrap();
    HashIndex::open(&database.begin_read().unwrap(), &BLOCKS).unwrap()
}

fn keys(table: &ReadOnlyTable<&'static Key, u64>) -> BTreeSet<Key> {
    let entries = table.iter().unwrap();
    entries.map(|entry| *entry.unwrap().0.value()).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Hashes come again with other values, and views are read after later commits.
    #[test]
    fn every_view_answers_as_a_map_does(commits in vec(vec((0..400_u64, any::<u64>()), 0..60), 1..20)) {
        let (database, capacities) = (database(), [3, 10, 30, 90]);
        let (mut model, mut views) = (HashMap::new(), Vec::new());
        for entries in commits {
            let entries = entries.into_iter().map(|(n, value)| (hash(n), value)).collect();
            let index = commit(&database, &capacities, &entries);
            for (table, capacity) in index.0.iter().zip(capacities) {
                prop_assert!(table.len().unwrap() <= capacity);
            }
            model.extend(entries);
            views.push((index, model.clone()));
        }
        for hash in (0..400).map(hash) {
            for (index, model) in &views {
                prop_assert_eq!(index.get(&hash).unwrap(), model.get(&hash).copied());
            }
        }
    }
}

/// This is what the index is for: a commit rewrites few pages of a large table.
#[test]
fn a_commit_changes_a_narrow_range_of_a_large_table() {
    const ADDED: u64 = 50;
    let (database, capacities) = (database(), [100, 1_600, u64::MAX, u64::MAX]);
    let mut before = BTreeSet::new();
    for first in (0..10_000).step_by(ADDED as usize) {
        let entries = (first..first + ADDED).map(|n| (hash(n), n)).collect();
        let after = keys(&commit(&database, &capacities, &entries).0[2]);
        // The sixteenths of the key space that have new entries.
        let touched: BTreeSet<u8> = after.difference(&before).map(|key| key[0] >> 4).collect();
        assert!(touched.len() <= 3, "entries from {first} on: {touched:?}");
        before = after;
    }
    assert_eq!(before.len(), 10_000 - 1_700);
}

#[test]
fn runs_leave_full_pages_and_sparse_entries_are_found_too() {
    let (database, capacities) = (database(), [4_000, u64::MAX, u64::MAX, u64::MAX]);
    for first in (0..40_000).step_by(2_000) {
        let entries = (first..first + 2_000).map(|n| (hash(n), n)).collect();
        commit(&database, &capacities, &entries);
    }
    let sparse = (40_000..40_010).map(|n| (hash(n), n)).collect();
    let index = commit(&database, &capacities, &sparse);
    for n in 0..40_010 {
        assert_eq!(index.get(&hash(n)).unwrap(), Some(n));
    }
    assert_eq!(index.0[1].len().unwrap(), 36_010);
    let stats = index.0[1].stats().unwrap();
    let percent = 100 * stats.stored_bytes() / (stats.leaf_pages() * 4_096);
    assert!(percent >= 90, "pages are {percent} % full");
}
