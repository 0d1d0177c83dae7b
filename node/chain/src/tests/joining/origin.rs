//! Chains that continue another one.

use axolotl_common::genesis::GenesisDocument;

use super::*;

pub(super) const ORIGIN: u64 = (1 << 40) + 5;
const OLD_HEAD: B256 = B256::repeat_byte(7);

fn moved_spec() -> (Arc<ChainSpec>, axolotl_ledger::StateDiff) {
    let mut document = spec_of(1_000, &[1, 2, 3, 4]).0.genesis.value().clone();
    document["number"] = ORIGIN.into();
    document["parentHash"] = OLD_HEAD.to_string().into();
    ChainSpec::from_document(GenesisDocument::from_value(document).unwrap()).unwrap()
}

fn open_moved(dir: &Path, awaits_state_from: Option<u64>) -> Chain {
    let (spec, diff) = moved_spec();
    let options = StorageOptions {
        min_blocks_for_state_sync: awaits_state_from,
        ..options(NEVER)
    };
    Chain::open(dir, spec, diff, options, &mut |_| {}).unwrap()
}

/// A peer with 30 blocks, which serves the state of the 20th.
pub(super) fn peer(dir: &Path) -> Chain {
    let peer = open_moved(dir, None);
    assert_eq!(ask(&peer, &SnapshotRequest::Head(None)), None);
    grow_by(&peer, ORIGIN + 20, &[1, 2, 3]);
    peer.close().unwrap();
    grow_by(&peer, ORIGIN + 30, &[1, 2, 3]);
    peer
}

#[test]
fn a_chain_continuing_an_older_one_starts_as_the_child_of_its_head_without_earlier_blocks() {
    let dir = tempfile::tempdir().unwrap();
    drop(open_moved(dir.path(), None));
    let chain = open_moved(dir.path(), None);
    let head = chain.head();
    assert_eq!(
        (head.header.number, head.header.parent_hash),
        (ORIGIN, OLD_HEAD)
    );
    assert_eq!(head.block_builder, None);
    assert_eq!(chain.height_of(&head.hash).unwrap(), Some(Height(ORIGIN)));
    for old in [0, 1, ORIGIN - 1] {
        assert!(chain.block(Height(old)).unwrap().is_none());
        assert!(chain.state(Height(old)).is_err());
    }
}

#[test]
fn a_chain_with_a_nonzero_genesis_height_rebuilds_a_lost_index_or_state() {
    let dir = tempfile::tempdir().unwrap();
    let head = peer(dir.path()).head();
    let index = dir.path().join("blocks/heights.idx");
    for lost in [&index, &dir.path().join("state.redb")] {
        fs::remove_file(lost).unwrap();
        let chain = open_moved(dir.path(), Some(31));
        assert_eq!(chain.head().hash, head.hash);
        assert_eq!(fs::metadata(&index).unwrap().len(), 8 + 30 * 8);
    }
}

#[test]
fn after_state_sync_a_node_backfills_blocks_down_to_a_nonzero_genesis_height() {
    let (peer_dir, dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (peer, chain) = (peer(peer_dir.path()), open_moved(dir.path(), Some(0)));
    join(&chain, &peer);
    assert!(!chain.origin().is_history_complete(chain.oldest_block()));
    fill(&chain, &peer, ORIGIN + 1);
    assert_eq!(
        Backfill::new(chain.clone())
            .unwrap()
            .heights_to_fetch(9, Height(0)),
        None
    );
    follow(&chain, &peer, ORIGIN + 30);
    check_head(&chain, &peer, ORIGIN + 30);
}

#[test]
fn without_state_sync_a_node_builds_the_genesis_state_at_a_nonzero_height_and_catches_up() {
    let (peer_dir, dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (peer, chain) = (peer(peer_dir.path()), open_moved(dir.path(), Some(0)));
    assert!(chain.lacks_state());
    chain.build_state(moved_spec().1).unwrap();
    follow(&chain, &peer, ORIGIN + 30);
    check_head(&chain, &peer, ORIGIN + 30);
}
