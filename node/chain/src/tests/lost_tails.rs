//! A block log that ends below the checkpoint, and a state store that cannot be rebuilt.

use axolotl_storage::{DiskAccess, state_store::StateHistoryRetention};

use super::*;

/// Leaves a checkpoint at block 9 above a log that ends with block 5. Returns the view at block 5.
fn lose_tail(dir: &Path, options: StorageOptions) -> Vec<String> {
    let chain = open(dir, options);
    grow(&chain, 5);
    let (five, log) = (view(&chain), fs::read(segment(dir)).unwrap());
    grow(&chain, 9);
    chain.close().unwrap();
    drop(chain);
    fs::write(segment(dir), log).unwrap();
    five
}

#[test]
fn a_checkpoint_ahead_of_the_block_log_is_kept_and_the_lost_blocks_are_repaired() {
    let [dir, other] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    lose_tail(dir.path(), options(NEVER));
    let peer = open(other.path(), options(NEVER));
    grow(&peer, 9);

    // Each start finds what the one before has left to repair.
    for height in (6..=9).map(Height) {
        let chain = open(dir.path(), options(NEVER));
        assert_eq!(chain.head().height(), Height(9));
        assert!(chain.repairs().has_lost_head());
        assert_eq!(
            chain.repairs().subscribe_damaged().borrow().first(),
            Some(&height)
        );
        let raw = scrub::proven(&peer, height.0);
        chain
            .repairs()
            .repair(
                height,
                &chain
                    .repairs()
                    .recreate_receipts(raw.encoded_block, raw.proof)
                    .unwrap(),
            )
            .unwrap();
    }
    let chain = open(dir.path(), options(NEVER));
    assert!(!chain.repairs().has_lost_head());
    for height in 6..=9 {
        assert_eq!(scrub::given(&chain, height), scrub::proven(&peer, height));
    }
    grow(&chain, 11);
}

#[test]
fn the_checkpoint_survives_a_deleted_block_log() {
    let dir = tempfile::tempdir().unwrap();
    lose_tail(dir.path(), options(NEVER));
    fs::remove_dir_all(dir.path().join("blocks")).unwrap();
    for _ in 0..2 {
        let chain = open(dir.path(), options(NEVER));
        assert!(chain.repairs().has_lost_head());
        assert_eq!(chain.head().height(), Height(9));
    }
}

#[test]
fn a_read_only_chain_rewinds_to_its_last_readable_block_without_writing() {
    // With and without the state history to roll back by.
    for state_history in [1, 100].map(StateHistoryRetention::Blocks) {
        let dir = tempfile::tempdir().unwrap();
        let options = || StorageOptions {
            state_history,
            ..options(NEVER)
        };
        let five = lose_tail(dir.path(), options());
        let files = || {
            [segment(dir.path()), dir.path().join("state.redb")].map(|path| fs::read(path).unwrap())
        };
        let before = files();
        let chain = open(
            dir.path(),
            StorageOptions {
                disk_access_mode: DiskAccess::ReadOnly,
                ..options()
            },
        );
        assert_eq!(
            view(&rewind_chain(chain, &spec(1_000).1.into()).unwrap()),
            five
        );
        assert!(files() == before);
    }
}

#[test]
fn an_unusable_state_store_is_kept_until_the_rebuild_is_complete() {
    let dir = tempfile::tempdir().unwrap();
    let chain = open(dir.path(), options(NEVER));
    grow(&chain, 9);
    chain.close().unwrap();
    let log = fs::read(segment(dir.path())).unwrap();
    damage(dir.path(), 4);
    drop(chain);
    let (store, aside) = (
        dir.path().join("state.redb"),
        dir.path().join("state.unusable"),
    );
    let mut half = fs::read(&store).unwrap();
    half.truncate(half.len() / 2);
    fs::write(&store, &half).unwrap();

    for _ in 0..2 {
        let chain = open(dir.path(), options(NEVER));
        assert_eq!(chain.head().height(), Height(3));
        chain.close().unwrap();
        assert_eq!(fs::metadata(&aside).unwrap().len(), half.len() as u64);
    }
    fs::write(segment(dir.path()), log).unwrap();
    let chain = open(dir.path(), options(NEVER));
    assert!(aside.exists(), "the log may have lost its tail too");
    grow(&chain, 10);
    chain.close().unwrap();
    assert!(!aside.exists());
}
