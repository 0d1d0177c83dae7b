//! The compact formats: when a chain begins to use them, and what colliding hashes and damage do to them.

use alloy_primitives::{B256, keccak256};
use axolotl_common::{
    ParamsChange,
    params::{ParamsRequest, ParamsUpdate},
};
use axolotl_storage::{
    DiskAccess,
    block_log::BLOCK_LOG_OPTIONS,
    record_log::{LogScanItem, RECORD_HEADER_BYTES, RecordLogReader},
    state_store::PendingChanges,
};

use super::*;

fn uncached() -> StorageOptions {
    StorageOptions {
        block_cache_bytes: 0,
        ..options(4)
    }
}

/// Appends the block whose record ends rollback to 0.5.
fn end_rollback(chain: &Chain) {
    let values = ParamsUpdate {
        enables_short_form_signing: true,
        ..ParamsUpdate::default()
    };
    let request = ParamsRequest {
        new_values: values,
        activation_height: None,
    };
    let head = chain.head();
    let record = next_record(
        chain,
        1,
        RecordKind::Params(ParamsChange::Set(Box::new(request))),
    );
    let request = encode_record(&record.sign(&chain.spec().chain, &authority()));
    append(chain, block_txs(head.header.number + 1), vec![request]);
    chain.publish().unwrap();
}

/// Makes a chain of twelve blocks, of which the third ends rollback.
fn switched(dir: &Path, options: StorageOptions) -> Chain {
    let chain = open(dir, options);
    grow(&chain, 2);
    end_rollback(&chain);
    grow(&chain, 12);
    chain.close().unwrap();
    chain
}

/// Returns the version, the position and the length of each record in the block log.
fn records(dir: &Path) -> Vec<(u8, usize, usize)> {
    let log = RecordLogReader::open(&dir.join("blocks"), BLOCK_LOG_OPTIONS).unwrap();
    let record = |item| match item {
        Ok(LogScanItem::Record(record)) => {
            let length = RECORD_HEADER_BYTES as usize + record.payload.len();
            (record.payload[0], record.position as usize, length)
        }
        other => panic!("{other:?}"),
    };
    log.records(0).map(record).collect()
}

fn flip(dir: &Path, at: usize, bit: u8) {
    let mut bytes = fs::read(segment(dir)).unwrap();
    bytes[at] ^= 1 << bit;
    fs::write(segment(dir), bytes).unwrap();
}

/// Returns another hash with the same prefix.
fn twin(mut hash: B256) -> B256 {
    hash[31] ^= 1;
    hash
}

#[test]
fn compact_disk_formats_are_written_only_after_the_chain_enables_short_signatures() {
    let dir = tempfile::tempdir().unwrap();
    let version = dir.path().join("version");
    fs::write(&version, "1\n").unwrap();
    let chain = open(dir.path(), uncached());
    grow(&chain, 5);
    chain.close().unwrap();
    assert_eq!(fs::read(&version).unwrap(), b"1\n");
    assert!(!chain.shared.layered_state.store().has_short_index());

    end_rollback(&chain);
    assert_eq!(fs::read(&version).unwrap(), b"2\n");
    grow(&chain, 7);
    drop(chain);
    // Before a checkpoint has the record, and after one.
    for height in [8, 9] {
        let chain = open(dir.path(), uncached());
        grow(&chain, height);
        chain.close().unwrap();
    }
    let versions = records(dir.path()).into_iter().map(|(version, ..)| version);
    assert_eq!(Vec::from_iter(versions), [2, 2, 2, 2, 2, 2, 3, 3, 3]);

    let expected = view(&open(dir.path(), uncached()));
    for lost in ["state.redb", "blocks/heights.idx"] {
        fs::remove_file(dir.path().join(lost)).unwrap();
        let chain = open(dir.path(), uncached());
        assert_eq!(view(&chain), expected, "{lost}");
        assert!(
            chain.shared.layered_state.store().has_short_index(),
            "{lost}"
        );
    }

    fs::write(&version, "1\n").unwrap();
    let inspecting = StorageOptions {
        disk_access_mode: DiskAccess::ReadOnly,
        ..uncached()
    };
    assert_eq!(view(&open(dir.path(), inspecting)), expected);
    assert_eq!(fs::read(&version).unwrap(), b"1\n");
}

#[test]
fn colliding_hash_prefixes_never_return_the_wrong_transaction() {
    let dir = tempfile::tempdir().unwrap();
    let chain = switched(dir.path(), uncached());
    let hash = block_txs(9)[1].hash();
    assert_eq!(
        chain.indexes().possible_positions(&twin(hash)).unwrap(),
        [(Height(9), 1)]
    );
    assert_eq!(place_of(&chain, &twin(hash)).unwrap(), None);

    // As if transactions in an earlier and a later block had the same prefix.
    for height in [6, 10] {
        let mut other = PendingChanges::default();
        other.transaction_positions.insert(twin(hash), (height, 0));
        let add = |store: &axolotl_storage::state_store::StateStore| store.add_index(&other);
        chain.shared.write_store(add).unwrap();
    }
    assert_eq!(chain.indexes().possible_positions(&hash).unwrap().len(), 3);
    assert_eq!(place_of(&chain, &hash).unwrap(), Some((Height(9), 1)));

    // A damaged block neither hides the transaction, nor lets another hash pass for unknown.
    flip(dir.path(), records(dir.path())[5].1 + 40, 0);
    assert_eq!(place_of(&chain, &hash).unwrap(), Some((Height(9), 1)));
    let error = place_of(&chain, &twin(hash)).unwrap_err();
    assert!(
        matches!(
            error,
            StorageError::Damaged {
                height: Height(6),
                ..
            }
        ),
        "{error}"
    );
}

#[test]
fn looking_up_a_transaction_in_a_pruned_block_reports_the_block_as_unavailable() {
    let dir = tempfile::tempdir().unwrap();
    let options = StorageOptions {
        block_log_segment_bytes: 1 << 10,
        ..uncached()
    };
    let chain = switched(dir.path(), options);
    assert!(
        chain
            .shared
            .block_log
            .drop_below(Height(11), &|_| false)
            .unwrap()
    );
    let lookup = chain
        .indexes()
        .transaction(&block_txs(6)[0].hash())
        .unwrap();
    assert!(
        matches!(lookup, TransactionLookup::NotHeld(Height(6))),
        "{lookup:?}"
    );
}

#[test]
fn a_flipped_bit_in_a_compressed_log_damages_only_one_block_which_a_peer_repairs() {
    let peer_dir = tempfile::tempdir().unwrap();
    let peer = switched(peer_dir.path(), uncached());
    for seed in 0..24_u8 {
        let [block, high, low, bit, ..] = keccak256([seed]).0;
        let dir = tempfile::tempdir().unwrap();
        drop(switched(dir.path(), uncached()));
        let height = u64::from(block % 12) + 1;
        let (_, position, length) = records(dir.path())[height as usize - 1];
        let within = usize::from(u16::from_be_bytes([high, low])) % length;
        flip(dir.path(), position + within, bit % 8);

        let chain = open(dir.path(), uncached());
        let damaged = (1..=12).filter(|height| chain.block(Height(*height)).is_err());
        assert_eq!(Vec::from_iter(damaged), [height], "seed {seed}");
        let replacement = scrub::proven(&peer, height);
        chain
            .repairs()
            .repair(Height(height), &replacement)
            .unwrap();
        drop(chain);
        let chain = open(dir.path(), uncached());
        assert_eq!(scrub::given(&chain, height), replacement, "seed {seed}");
        assert_eq!(view(&chain).len(), view(&peer).len(), "seed {seed}");
    }
}
