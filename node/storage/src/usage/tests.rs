use std::assert_matches;

use alloy_primitives::keccak256;

use super::*;
use crate::{
    DataDir,
    state_store::{
        StateHistoryRetention, StateStore,
        tests::{checkpoint, pending},
    },
};

/// Makes a data directory with 300 accounts and 1,000 transactions.
fn filled(dir: &Path) -> StateStore {
    DataDir::open(dir).unwrap();
    fs::create_dir(dir.join("blocks")).unwrap();
    let store =
        StateStore::open(&dir.join("state.redb"), 1 << 20, StateHistoryRetention::All).unwrap();
    let mut pending = pending(300);
    let places = (0..1_000_u32).map(|n| (keccak256(n.to_be_bytes()), (1, n)));
    pending.transaction_positions = places.collect();
    store.commit(&pending, &checkpoint(1)).unwrap();
    store
}

#[test]
fn disk_usage_by_component_sums_to_the_total_and_measuring_leaves_the_store_unchanged() {
    let dir = tempfile::tempdir().unwrap();
    // A node exits without closing its store.
    let _unclosed = filled(dir.path());
    let stored = || keccak256(fs::read(dir.path().join("state.redb")).unwrap());
    let before = stored();
    let usage = DiskUsage::of(dir.path()).unwrap();
    assert_eq!(stored(), before);
    assert_eq!(usage.indexed_transaction_count, 1_000);
    let sum: u64 = usage.parts.iter().map(|part| part.disk_bytes).sum();
    assert_eq!(sum, usage.total_bytes, "{usage:?}");
    let part = |name: &str| usage.parts.iter().find(|part| part.name == name).unwrap();
    assert_eq!(part("state/accounts").table_entry_count, Some(300));
    let index = part("state/transactions_short_0");
    assert_eq!(
        (index.key_value_bytes, index.disk_bytes % 4_096),
        (Some(14_000), 0)
    );
}

/// redb shortens the file after it has written the header, and a node may exit in between.
#[test]
fn a_file_that_is_longer_than_its_header_says_is_measured() {
    let dir = tempfile::tempdir().unwrap();
    let _unclosed = filled(dir.path());
    let path = dir.path().join("state.redb");
    let file = fs::File::options().write(true).open(path).unwrap();
    let longer = file.metadata().unwrap().len() + (1 << 20);
    file.set_len(longer).unwrap();
    assert_eq!(
        DiskUsage::of(dir.path()).unwrap().indexed_transaction_count,
        1_000
    );
    assert_eq!(file.metadata().unwrap().len(), longer);
}

#[test]
fn a_missing_open_or_damaged_store_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let refusal = || DiskUsage::of(dir.path()).unwrap_err();
    assert_matches!(refusal(), DiskUsageError::NoStore(_));
    drop(filled(dir.path()));
    let running = DataDir::open(dir.path()).unwrap();
    assert_matches!(refusal(), DiskUsageError::InUse(_));
    drop(running);
    DiskUsage::of(dir.path()).unwrap();
    let path = dir.path().join("state.redb");
    let mut bytes = fs::read(&path).unwrap();
    bytes[100] ^= 1;
    fs::write(&path, &bytes).unwrap();
    assert_matches!(refusal(), DiskUsageError::Store(error) if error.is_damage());
    assert!(fs::read(&path).unwrap() == bytes, "the header stays");
}
