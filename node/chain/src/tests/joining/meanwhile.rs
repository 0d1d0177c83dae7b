//! What goes on at the peer while a node copies its state.

use super::*;

/// Height at which the copy begins: more blocks than a node must keep.
const BEGUN: u64 = 1_100;

/// Decides blocks up to a height, and publishes them at once.
fn advance(chain: &Chain, to: u64, voters: &[u8]) {
    for height in chain.tip().header.number + 1..=to {
        let block = built(chain, block_txs(height), Vec::new());
        let certificate = decided(chain, &block, voters);
        chain.append(block, certificate).unwrap();
    }
    chain.publish().unwrap();
}

#[test]
fn state_sync_completes_while_the_peer_checkpoints_prunes_and_changes_validators() {
    let (peer_dir, dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let small = StorageOptions {
        block_log_segment_bytes: 64 << 10,
        block_cache_bytes: 0,
        ..options(NEVER)
    };
    let peer = open_four(peer_dir.path(), small);
    advance(&peer, BEGUN, &[1, 2, 3]);
    peer.close().unwrap();
    let expected = dump(&*peer.state(Height(BEGUN)).unwrap());
    let chain = open_four(dir.path(), options(NEVER));
    let mut copy = begin(&peer, &chain);
    assert_eq!(copy.height(), Height(BEGUN));

    plan(&peer, 3, [1, 2, 3, 8], &[1, 2, 3]);
    advance(&peer, 2 * BEGUN, &[1, 2, 3]);
    plan(&peer, 4, [1, 2, 8, 9], &[1, 2, 3]);
    let head = peer.head().header.number + 100;
    advance(&peer, head, &[1, 2, 8]);
    peer.close().unwrap();
    // Without the copy all blocks but the last thousand would go.
    prune_blocks(&peer, MIN_RETAINED_BLOCKS, Height(u64::MAX)).unwrap();
    let oldest = peer.oldest_block();
    assert!((Height(2)..=Height(BEGUN)).contains(&oldest), "{oldest}");

    while let Some(request) = copy.next_request() {
        let (head, part) = (copy.height(), request.clone());
        match ask(
            &peer,
            &SnapshotRequest::Part {
                target_height: head,
                part,
            },
        ) {
            Some(SnapshotAnswer::Part(part)) => copy.take(&request, part).unwrap(),
            other => panic!("{request:?}: {other:?}"),
        }
    }
    assert!(chain.state_sync().adopt(copy).unwrap());
    assert_eq!(dump(&*chain.state(Height(BEGUN)).unwrap()), expected);
    follow(&chain, &peer, head);
    check_head(&chain, &peer, head);
    fill(&chain, &peer, oldest.0);
}
