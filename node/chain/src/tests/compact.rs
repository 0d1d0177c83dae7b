//! The compact formats: every chain uses them, and they tolerate colliding hashes and damage.

use std::assert_matches;

use alloy_primitives::{B256, keccak256};
use axolotl_storage::{DiskAccess, state_store::PendingChanges};

use super::*;

fn uncached() -> StorageOptions {
    StorageOptions {
        block_cache_bytes: 0,
        ..options(4)
    }
}

fn twelve_blocks(dir: &Path, options: StorageOptions) -> Chain {
    let chain = open(dir, options);
    grow(&chain, 12);
    chain.close().unwrap();
    chain
}

/// Returns another hash with the same prefix.
fn twin(mut hash: B256) -> B256 {
    hash[31] ^= 1;
    hash
}

#[test]
fn a_chain_that_requires_no_release_is_stored_compactly() {
    let dir = tempfile::tempdir().unwrap();
    let expected = view(&twelve_blocks(dir.path(), uncached()));
    let versions = block_records(dir.path())
        .into_iter()
        .map(|record| record.version);
    assert_eq!(Vec::from_iter(versions), [3; 12]);

    let same_prefix = twin(block_txs(9)[1].hash());
    for lost in ["state.redb", "blocks/heights.idx"] {
        fs::remove_file(dir.path().join(lost)).unwrap();
        let chain = open(dir.path(), uncached());
        assert_eq!(view(&chain), expected, "{lost}");
        chain.close().unwrap();
        let positions = chain.indexes().possible_positions(&same_prefix).unwrap();
        assert_eq!(positions, [(Height(9), 1)], "{lost}");
    }

    let inspecting = StorageOptions {
        disk_access_mode: DiskAccess::ReadOnly,
        ..uncached()
    };
    assert_eq!(view(&open(dir.path(), inspecting)), expected);
}

#[test]
fn colliding_hash_prefixes_never_return_the_wrong_transaction() {
    let dir = tempfile::tempdir().unwrap();
    let chain = twelve_blocks(dir.path(), uncached());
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
    damage(dir.path(), 6);
    assert_eq!(place_of(&chain, &hash).unwrap(), Some((Height(9), 1)));
    let error = place_of(&chain, &twin(hash)).unwrap_err();
    assert_matches!(
        error,
        StorageError::Damaged {
            height: Height(6),
            ..
        }
    );
}

#[test]
fn looking_up_a_transaction_in_a_pruned_block_reports_the_block_as_unavailable() {
    let dir = tempfile::tempdir().unwrap();
    let options = StorageOptions {
        block_log_segment_bytes: 1 << 10,
        ..uncached()
    };
    let chain = twelve_blocks(dir.path(), options);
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
    assert_matches!(lookup, TransactionLookup::NotHeld(Height(6)));
}

#[test]
fn a_flipped_bit_in_a_compressed_log_damages_only_one_block_which_a_peer_repairs() {
    let peer_dir = tempfile::tempdir().unwrap();
    let peer = twelve_blocks(peer_dir.path(), uncached());
    for seed in 0..24_u8 {
        let [block, high, low, bit, ..] = keccak256([seed]).0;
        let dir = tempfile::tempdir().unwrap();
        drop(twelve_blocks(dir.path(), uncached()));
        let height = u64::from(block % 12) + 1;
        let bytes = block_records(dir.path()).remove(height as usize - 1).bytes;
        let within = usize::from(u16::from_be_bytes([high, low])) % bytes.len();
        flip(dir.path(), bytes.start + within, bit % 8);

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
