use std::{fs::OpenOptions, os::unix::fs::FileExt, process::Command, time::Duration};

use alloy_consensus::Header;
use alloy_primitives::{Address, U256, keccak256};
use axolotl_ledger::{
    Account, FlatState, MemoryState,
    state::{FIRST_KEY, LAST_KEY},
    update_root,
};
use redb::{ReadableTableMetadata, StorageBackend};

use super::*;

const CACHE_BYTES: usize = 64 << 10;

pub(crate) fn checkpoint(height: u64) -> Checkpoint {
    let header = Header {
        number: height,
        ..Header::default()
    };
    Checkpoint {
        genesis_hash: B256::ZERO,
        block_hash: header.hash_slow(),
        header,
        block_log_end: 0,
        validator_sets: Default::default(),
        newest_epoch_starts_at_next_block: false,
        record_due_in_next_block: None,
        highest_authority_generation: 0,
    }
}

/// Accounts, a contract's slots and code, with the tries over them.
pub(crate) fn pending(accounts: u64) -> PendingChanges {
    let key = |n: u64| keccak256(n.to_be_bytes());
    let mut diff = StateDiff::default();
    for n in 0..accounts {
        let account = Account {
            nonce: n + 1,
            ..Account::default()
        };
        diff.accounts.insert(key(n), Some(account));
    }
    let slots = (0..accounts).map(|n| (key(n), U256::from(n + 1)));
    diff.storage.insert(key(0), slots.collect());
    diff.code.insert(key(7), vec![7; 9_000].into());
    update_root(&MemoryState::default(), &mut diff).unwrap();
    let mut pending = PendingChanges::default();
    pending.add(diff);
    pending
}

#[test]
fn blocks_with_logs_are_found_in_every_range() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("state");
    let store = StateStore::open(&path, CACHE_BYTES, StateHistoryRetention::All).unwrap();
    let busy = LogSearchTerm::address(&Address::repeat_byte(1));
    let rare = LogSearchTerm::topic(0, &B256::repeat_byte(1));
    assert_ne!(rare, LogSearchTerm::topic(1, &B256::repeat_byte(1)));
    // Gaps of more than 127 and 16,383 blocks take more bytes.
    let heights = |term| -> Vec<u64> {
        let all = (1..300).chain([500, 20_000, 90_000, 90_001]);
        all.filter(|height| term == busy || height % 97 == 3)
            .collect()
    };
    for (first, last) in [
        (1, 40),
        (41, 41),
        (42, 600),
        (601, 89_999),
        (90_000, 90_050),
    ] {
        let mut pending = PendingChanges::default();
        for term in [busy, rare] {
            let found = heights(term).into_iter();
            let found: Vec<u64> = found
                .filter(|height| (first..=last).contains(height))
                .collect();
            pending.heights_by_log_term.insert(term, found);
        }
        store.commit(&pending, &checkpoint(last)).unwrap();
    }
    let (_, base) = store.checkpoint_view().unwrap();
    for term in [busy, rare, LogSearchTerm::topic(2, &B256::ZERO)] {
        for range in [
            0..=0,
            0..=100_000,
            2..=3,
            39..=43,
            100..=501,
            599..=90_000,
            90_001..=90_001,
        ] {
            let mut found = Vec::new();
            let mut add = |height| found.push(height);
            base.blocks_with_logs(term, range.clone(), &mut add)
                .unwrap();
            let mut expected = heights(term);
            expected.retain(|height| range.contains(height) && (term == busy || term == rare));
            assert_eq!(found, expected, "{range:?}");
        }
    }
}

#[test]
fn a_store_of_version_9_without_levels_keeps_its_state_and_indexes() {
    let dir = tempfile::tempdir().unwrap();
    let open = || {
        StateStore::open(
            &dir.path().join("state"),
            CACHE_BYTES,
            StateHistoryRetention::All,
        )
    };
    let (old, new) = (B256::repeat_byte(1), B256::repeat_byte(2));
    let store = open().unwrap();
    store.commit(&pending(10), &checkpoint(1)).unwrap();
    let write = store.database.begin_write().unwrap();
    let ([.., transactions], [.., blocks]) = (TRANSACTIONS, BLOCKS);
    for level in SHORT_TRANSACTIONS {
        assert!(write.delete_table(level).unwrap());
    }
    assert!(write.delete_table(ACCOUNTS[0]).unwrap());
    let mut stored = checkpoint(1).encode();
    stored[..4].copy_from_slice(&9_u32.to_le_bytes());
    {
        let mut transactions = write.open_table(transactions).unwrap();
        transactions.insert(&old.0, (1, 7)).unwrap();
        write.open_table(blocks).unwrap().insert(&old.0, 1).unwrap();
        let mut meta = write.open_table(META).unwrap();
        meta.insert(CHECKPOINT, stored.as_slice()).unwrap();
    }
    write.commit().unwrap();
    drop(store);

    let store = open().unwrap();
    let mut older = PendingChanges::default();
    older.transaction_positions.insert(new, (0, 3));
    store.add_index(&older).unwrap();
    let (found, base) = store.checkpoint_view().unwrap();
    assert_eq!((found, read(&base).unwrap()), (Some(checkpoint(1)), 20));
    assert_eq!(base.possible_positions(&old).unwrap(), [(1, 7)]);
    assert_eq!(base.possible_positions(&new).unwrap(), [(0, 3)]);
    assert_eq!(base.block(&old).unwrap(), Some(1));

    assert_eq!(version(&store), 9);
    store
        .commit(&PendingChanges::default(), &checkpoint(2))
        .unwrap();
    assert_eq!(version(&store), 11);
}

#[test]
fn the_hash_prefix_index_returns_all_colliding_transactions_and_those_that_do_not_fit() {
    let dir = tempfile::tempdir().unwrap();
    let open = || {
        StateStore::open(
            &dir.path().join("state"),
            CACHE_BYTES,
            StateHistoryRetention::All,
        )
    };
    let with = |entries: &[(B256, TxPosition)]| PendingChanges {
        transaction_positions: entries.iter().copied().collect(),
        ..PendingChanges::default()
    };
    let [high, late] = [8, 9].map(B256::repeat_byte);
    let [first, second, third] = [1, 2, 3].map(B256::with_last_byte);
    let highest = ((1 << 40) - 1, u32::from(u16::MAX));
    let store = open().unwrap();
    let entries = [
        (first, (2, 5)),
        (second, highest),
        (high, (1 << 40, 0)),
        (late, (2, 1 << 16)),
    ];
    store.commit(&with(&entries), &checkpoint(2)).unwrap();
    drop(store);

    let store = open().unwrap();
    store
        .commit(&with(&[(third, (3, 0))]), &checkpoint(3))
        .unwrap();
    let (_, base) = store.checkpoint_view().unwrap();
    let places = |hash| base.possible_positions(&hash).unwrap();
    assert_eq!(places(B256::ZERO), [(2, 5), (3, 0), highest]);
    assert_eq!(places(high), [(1 << 40, 0)]);
    assert_eq!(places(late), [(2, 1 << 16)]);
    assert_eq!(places(B256::repeat_byte(1)), []);
}

#[test]
fn the_hash_prefix_index_finds_transactions_in_every_level_and_stays_compact() {
    const ADDED: u64 = 15_000;
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("state");
    let store = StateStore::open(&path, 8 << 20, StateHistoryRetention::All).unwrap();
    let entry = |n: u64| (keccak256(n.to_be_bytes()), (n / ADDED, (n % ADDED) as u32));
    for height in 0..6 {
        let pending = PendingChanges {
            transaction_positions: (height * ADDED..(height + 1) * ADDED).map(entry).collect(),
            ..PendingChanges::default()
        };
        store.commit(&pending, &checkpoint(height)).unwrap();
    }
    let (_, base) = store.checkpoint_view().unwrap();
    for (hash, place) in (0..6 * ADDED).step_by(7).map(entry) {
        assert_eq!(base.possible_positions(&hash).unwrap(), [place]);
    }
    drop((base, store));
    let mut tables = sizes::of_tables(&path).unwrap();
    tables.retain(|table| table.indexes_transactions() && table.entry_count > 0);
    let bytes: u64 = tables.iter().map(|table| table.page_bytes).sum();
    println!("{bytes} bytes: {tables:?}");
    assert!(tables.len() == 2 && bytes <= 16 * 6 * ADDED, "{tables:?}");
}

/// The fixture has block 1 with a whole hash, and block 2 with two short ones.
#[test]
fn a_store_of_version_11_opens() {
    let dir = tempfile::tempdir().unwrap();
    let store = unpacked("state11.tar.gz", dir.path());
    assert_eq!(version(&store), 11);
    let (_, base) = store.checkpoint_view().unwrap();
    assert_eq!(read(&base).unwrap(), 20);
    let places = |byte| base.possible_positions(&B256::repeat_byte(byte)).unwrap();
    assert_eq!([1, 2, 3].map(places), [[(1, 0)], [(2, 0)], [(2, 258)]]);
}

fn version(store: &StateStore) -> u32 {
    let stored = read_checkpoint(&store.database.begin_read().unwrap()).unwrap();
    u32::from_le_bytes(*stored.unwrap().first_chunk().unwrap())
}

/// A block that takes so many accounts, and a slot of each, from one value to another. At 0 they do not exist.
fn block(height: u64, keys: u64, before: u64, after: u64) -> PendingChanges {
    let state = |nonce: u64| {
        let mut diff = StateDiff::default();
        for key in (0..keys).map(|n| B256::from(U256::from(n))) {
            diff.accounts.insert(
                key,
                (nonce > 0).then(|| Account {
                    nonce,
                    ..Account::default()
                }),
            );
            diff.storage.insert(key, [(key, U256::from(nonce))].into());
        }
        diff
    };
    let mut pending = PendingChanges::default();
    pending.add(state(after));
    pending.add_reverse_diff(Arc::new(ReverseDiff {
        height,
        timestamp_secs: 0,
        overwritten_values: state(before),
    }));
    pending
}

#[test]
fn a_large_store_is_split_into_levels() {
    const LARGE: u64 = 1 << 18;
    let dir = tempfile::tempdir().unwrap();
    let open = || {
        StateStore::open(
            &dir.path().join("state"),
            8 << 20,
            StateHistoryRetention::Blocks(2),
        )
        .unwrap()
    };
    let store = open();
    store
        .commit(&block(1, LARGE, 0, 7), &checkpoint(1))
        .unwrap();
    assert!(!has_upper_levels(&store));
    store
        .commit(&block(2, 70_000, 7, 8), &checkpoint(2))
        .unwrap();
    store.commit(&block(3, 10, 8, 0), &checkpoint(3)).unwrap();
    store
        .commit(&PendingChanges::default(), &checkpoint(3))
        .unwrap();
    drop(store);

    let store = open();
    assert!(has_upper_levels(&store));
    check_three_blocks(&store, LARGE, 70_000);
}

/// The fixture was written with levels of a few entries each.
#[test]
fn a_store_of_version_10_opens() {
    let dir = tempfile::tempdir().unwrap();
    let store = unpacked("state10.tar.gz", dir.path());
    assert_eq!(version(&store), 10);
    check_three_blocks(&store, 400, 200);
}

/// Returns whether some accounts lie outside the last level.
fn has_upper_levels(store: &StateStore) -> bool {
    let read = store.database.begin_read().unwrap();
    let [upper @ .., _] = ACCOUNTS;
    upper
        .into_iter()
        .any(|level| !read.open_table(level).unwrap().is_empty().unwrap())
}

fn unpacked(fixture: &str, dir: &Path) -> StateStore {
    let archive = std::path::absolute("../../tests/formats/state").unwrap();
    let unpacked = Command::new("tar")
        .arg("xzf")
        .arg(archive.join(fixture))
        .current_dir(dir)
        .status();
    assert!(unpacked.unwrap().success());
    StateStore::open(
        &dir.join("state.redb"),
        CACHE_BYTES,
        StateHistoryRetention::All,
    )
    .unwrap()
}

/// Checks a store in which block 1 set `keys` to 7, block 2 set `changed` of them to 8, and block 3 removed ten.
fn check_three_blocks(store: &StateStore, keys: u64, changed: u64) {
    let base = Arc::new(store.checkpoint_view().unwrap().1);
    assert_eq!(base.oldest(), 1);
    assert_eq!(read(&base).unwrap() as u64, 2 * (keys - 10));
    for (n, values) in [
        (9, [7, 8, 0]),
        (10, [7, 8, 8]),
        (changed - 1, [7, 8, 8]),
        (changed, [7, 7, 7_u64]),
    ] {
        let key = B256::from(U256::from(n));
        for (height, value) in (1..).zip(values) {
            let (state, mut slots) = (HistoricalState::new(Arc::clone(&base), height), Vec::new());
            let expected = (value > 0).then_some(value);
            assert_eq!(
                state.account(&key).unwrap().map(|account| account.nonce),
                expected
            );
            assert_eq!(state.storage(&key, &key).unwrap(), U256::from(value));
            state
                .storage_from(&key, FIRST_KEY, LAST_KEY, &mut |_, found| {
                    slots.push(found.to::<u64>());
                })
                .unwrap();
            assert_eq!(slots, expected.as_slice(), "key {n} at {height}");
        }
    }
}

#[test]
fn replaced_pages_are_released_once_no_view_needs_them() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("state");
    let store = StateStore::open(&path, CACHE_BYTES, StateHistoryRetention::All).unwrap();
    let pages = || {
        let write = store.database.begin_write().unwrap();
        write.stats().unwrap().allocated_pages()
    };
    let pending = pending(5_000);
    store.commit(&pending, &checkpoint(1)).unwrap();
    let one_copy = pages();
    // As in a node, the last checkpoint is read while the next one is written.
    let (_, old) = store.checkpoint_view().unwrap();
    store.commit(&pending, &checkpoint(2)).unwrap();
    let (_, new) = store.checkpoint_view().unwrap();
    store.release_pages().unwrap();
    assert_eq!(read(&old).unwrap(), 10_000);
    drop(old);
    assert!(pages() > one_copy * 3 / 2, "{} of {one_copy}", pages());
    store.release_pages().unwrap();
    assert!(pages() < one_copy * 5 / 4, "{} of {one_copy}", pages());
    assert_eq!(read(&new).unwrap(), 10_000);
    assert_eq!(store.checkpoint_view().unwrap().0, Some(checkpoint(2)));
}

/// Reads every account and slot.
fn read(base: &CheckpointView) -> Result<usize, StateError> {
    let mut keys = Vec::new();
    base.accounts_from(FIRST_KEY, LAST_KEY, &mut |key, _| keys.push(key))?;
    let mut slots = 0;
    for key in &keys {
        base.storage_from(key, FIRST_KEY, LAST_KEY, &mut |_, _| slots += 1)?;
    }
    Ok(keys.len() + slots)
}

#[test]
fn a_damaged_store_serves_nothing_and_is_known_as_damaged_from_then_on() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("state");
    let keep = StateHistoryRetention::Time(Duration::ZERO);
    let open = || StateStore::open(&path, CACHE_BYTES, keep);
    let store = open().unwrap();
    store.commit(&pending(5_000), &checkpoint(1)).unwrap();
    drop(store);
    assert_eq!(
        read(&open().unwrap().checkpoint_view().unwrap().1).unwrap(),
        10_000
    );

    // A bit of a value that is somewhere in the middle of the accounts.
    let account = Account {
        nonce: 2_501,
        ..Account::default()
    };
    let value = account.encode();
    let bytes = std::fs::read(&path).unwrap();
    let file = OpenOptions::new().write(true).open(&path).unwrap();
    // One of them is in use, others may be left over from pages that were split.
    for (place, found) in (0..).zip(bytes.windows(value.len())) {
        if *found == value {
            file.write_all_at(&[value[0] ^ 1], place).unwrap();
        }
    }

    let store = open().unwrap();
    let (_, base) = store.checkpoint_view().unwrap();
    let error = read(&base).unwrap_err();
    assert!(error.to_string().contains("damaged"), "{error}");
    // redb goes on with nothing; the reason stays the first one.
    let error = store.commit(&pending(10), &checkpoint(2)).unwrap_err();
    assert!(error.is_damage(), "{error}");
    drop((store, base));
    let error = open().unwrap_err();
    assert!(error.is_damage(), "{error}");
}

/// All tables of the state store lie in such a file, and redb sees no other bytes than those that it returns.
#[test]
fn a_changed_byte_or_truncation_of_the_store_file_never_yields_wrong_data() {
    const BLOCK: usize = 4_096;
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("state");
    let written: Vec<u8> = (0..2 * BLOCK).map(|n| (n % 251) as u8).collect();
    // It declares no length, so that the checks of the blocks have to find each cut.
    let header = &[&[0; 32], &written[32..320]].concat()[..];
    let file = ChecksummedFile::open(&path, DiskAccess::ReadWrite).unwrap();
    file.write(0, header).unwrap();
    file.write(BLOCK as u64, &written).unwrap();
    file.sync_data().unwrap();
    let whole = std::fs::read(&path).unwrap();
    let raw = OpenOptions::new().write(true).open(&path).unwrap();
    let is_refused = |bytes: &[u8], how: &str| {
        raw.set_len(bytes.len() as u64).unwrap();
        raw.write_all_at(bytes, 0).unwrap();
        let file = ChecksummedFile::open(&path, DiskAccess::ReadWrite).unwrap();
        for (offset, expected) in [(0, header), (BLOCK as u64, &written)] {
            let mut read = vec![0; expected.len()];
            if file.read(offset, &mut read).is_err() {
                return file.found().get().is_some();
            }
            assert!(read == expected, "{how}: other bytes were read");
        }
        false
    };
    assert!(!is_refused(&whole, "no change"));
    let mut refused = 0;
    for at in 0..whole.len() {
        assert!(is_refused(&whole[..at], "a cut"), "cut at {at}");
        let mut changed = whole.clone();
        changed[at] ^= 1 << (at % 8);
        refused += usize::from(is_refused(&changed, &format!("byte {at} changed")));
    }
    // The header's sector, two checksums and the blocks. Nothing reads the rest.
    assert_eq!(refused, 512 + 2 * 4 + written.len());
}
