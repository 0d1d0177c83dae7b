//! A chain that has lost track of its oldest block claims only what it holds, and fetches the rest.

use std::path::PathBuf;

use axolotl_common::BlockRanges;

use super::*;
use crate::stored::{StoppedNodeBlocks, StoredHistory};

/// Blocks that the chain executed itself before it copied a state.
const OWN: u64 = 20;
/// Its oldest block when it stops.
const BACKFILLED: u64 = 150;

fn oldest_file(dir: &Path) -> PathBuf {
    dir.join("blocks").join("oldest")
}

/// Makes a stopped chain that has executed some blocks, copied a state, and backfilled down to a
/// height.
fn stopped(peer: &Chain, own: u64, backfilled: u64) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    let chain = open_four(dir.path(), options(NEVER));
    follow(&chain, peer, own);
    join(&chain, peer);
    follow(&chain, peer, HEAD);
    fill(&chain, peer, backfilled);
    chain.close().unwrap();
    dir
}

#[test]
fn a_missing_or_wrong_oldest_block_file_is_corrected_at_startup() {
    let peer_dir = tempfile::tempdir().unwrap();
    let peer = many_epochs(peer_dir.path());
    let template = stopped(&peer, OWN, BACKFILLED);

    // 7 is one of its own blocks, 121 begins an epoch, 180 is stale, and 151 and 110 have one
    // flipped bit.
    let texts = ["7", "121", "180", "151", "110", "0", "999", "1\u{15}0", ""];
    for text in texts.map(Some).into_iter().chain([None]) {
        let dir = copied(template.path());
        match text {
            Some(text) => fs::write(oldest_file(dir.path()), text).unwrap(),
            None => fs::remove_file(oldest_file(dir.path())).unwrap(),
        }

        let kept = StoppedNodeBlocks::open(dir.path(), peer.origin())
            .unwrap()
            .holds();
        let newest = BlockRanges::of(Height(BACKFILLED), Height(HEAD));
        let others = BlockRanges::from_iter((1..=OWN).chain(EPOCHS).map(Height));
        assert_eq!(kept.without(&others), newest, "{text:?}");

        let chain = open_four(dir.path(), options(NEVER));
        assert_eq!(chain.oldest_block(), Height(BACKFILLED), "{text:?}");
        assert_eq!(fs::read_to_string(oldest_file(dir.path())).unwrap(), "150");
        fill(&chain, &peer, 1);
        check_all(&chain, &peer);
    }
}

#[test]
fn the_oldest_available_block_ignores_unindexed_blocks_left_in_the_log_after_state_sync() {
    let peer_dir = tempfile::tempdir().unwrap();
    let peer = open_four(peer_dir.path(), options(NEVER));
    grow_by(&peer, SERVED, &[1, 2, 3]);
    peer.close().unwrap();
    grow_by(&peer, HEAD, &[1, 2, 3]);

    // The log has every block, but the index went with the state that the copy replaced.
    let dir = stopped(&peer, SERVED - 1, SERVED);
    fs::remove_file(oldest_file(dir.path())).unwrap();

    let chain = open_four(dir.path(), options(NEVER));
    assert_eq!(chain.oldest_block(), Height(SERVED));
    fill(&chain, &peer, 1);
    check_all(&chain, &peer);
}

#[test]
fn a_chain_that_lost_its_block_log_accepts_every_valid_block_as_a_repair() {
    let peer_dir = tempfile::tempdir().unwrap();
    let peer = many_epochs(peer_dir.path());

    for backfilled in [1, BACKFILLED] {
        let dir = stopped(&peer, OWN, backfilled);
        fs::remove_dir_all(dir.path().join("blocks")).unwrap();

        let chain = open_four(dir.path(), options(NEVER));
        for height in 1..=HEAD {
            chain
                .repairs()
                .repair(Height(height), &given(&peer, height))
                .unwrap();
        }
        assert_eq!(chain.oldest_block(), Height(backfilled));
        fill(&chain, &peer, 1);
        check_all(&chain, &peer);
    }
}
