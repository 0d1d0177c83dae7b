//! What a node that joins knows from others than the peer whose state it takes, and what it has already.

use std::assert_matches;

use axolotl_ledger::block::requests_hash;

use super::*;

/// Height of a served block, and the newest epoch that proves it.
fn place(peer: &Chain, block: &RawBlock) -> (Height, Epoch) {
    (block.proof.height(), block.vouching_epoch(peer.spec()))
}

#[test]
fn a_state_of_an_old_epoch_is_refused_and_the_peer_writes_a_newer_checkpoint() {
    let (peer_dir, dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let peer = open_four(peer_dir.path(), options(NEVER));
    grow_by(&peer, 30, &[1, 2, 3]);
    peer.close().unwrap();
    plan(&peer, 3, [1, 2, 3, 8], &[1, 2, 3]);
    grow_by(&peer, 40, &[1, 2, 3]);
    let chain = open_four(dir.path(), options(NEVER));
    let taken = |head: &RawBlock, trusted: u64| {
        let receipts = peer.raw_receipts(head.proof.height()).unwrap();
        let walk = walk(&peer, &chain, head).with_peer(key(1).public(), Epoch(trusted));
        walk.start_download(head, receipts.as_ref())
    };

    let old = served(&peer, &chain);
    assert_eq!(place(&peer, &old), (Height(30), Epoch(0)));
    let fault = taken(&old, 3).unwrap_err();
    assert!(
        matches!(
            fault,
            StateSyncFault::OldEpoch {
                block_epoch: Epoch(0),
                ..
            }
        ) && !fault.is_peer_fault(),
        "{fault:?}"
    );
    assert_eq!(chain.state_sync().unfinished(), None);

    // That it was asked is enough: perhaps there is no next block before others have joined.
    peer.shared.checkpointer.lock().join().unwrap();
    let new = served(&peer, &chain);
    assert_eq!(place(&peer, &new), (Height(40), Epoch(3)));
    let fault = taken(&new, 4).unwrap_err();
    assert_matches!(fault, StateSyncFault::OldEpoch { .. });
    let mut copy = taken(&new, 3).unwrap();
    copy_parts(&mut copy, &peer, usize::MAX);
    chain.state_sync().adopt(copy).unwrap();
    check_head(&chain, &peer, 40);
}

#[test]
fn state_sync_accepts_a_block_named_by_a_recovery_record_before_the_new_epoch_has_a_block() {
    let (peer_dir, dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let peer = open_four(peer_dir.path(), options(NEVER));
    grow_by(&peer, 30, &[1, 2, 3]);
    peer.close().unwrap();
    grow_by(&peer, 40, &[1, 2, 3]);
    let record = sign(&peer, two_survive(&peer, 5, None), &[1, 2, 6]);
    peer.recovery().activate(&record, None).unwrap();
    let chain = open_four(dir.path(), options(NEVER));

    // The next block needs validators that have not joined yet.
    let old = served(&peer, &chain);
    assert_eq!(place(&peer, &old), (Height(30), Epoch(0)));
    peer.shared.checkpointer.lock().join().unwrap();
    let head = served(&peer, &chain);
    assert_eq!(place(&peer, &head), (Height(40), Epoch(5)));
    let receipts = peer.raw_receipts(Height(40)).unwrap();
    let taken = |head: &RawBlock| {
        let walk = walk(&peer, &chain, head).with_peer(key(1).public(), Epoch(5));
        walk.start_download(head, receipts.as_ref())
    };

    let mut forged = head.clone();
    let stranger = record.record.clone().sign(&peer.spec().chain, &key(66));
    forged.epoch_records = vec![Arc::new(stranger)];
    let fault = taken(&forged).unwrap_err();
    let is_old = matches!(
        fault,
        StateSyncFault::OldEpoch {
            block_epoch: Epoch(0),
            ..
        }
    );
    assert!(is_old, "{fault:?}");

    let mut copy = taken(&head).unwrap();
    assert_eq!(copy.epoch(), Epoch(5));
    copy_parts(&mut copy, &peer, usize::MAX);
    assert!(chain.state_sync().adopt(copy).unwrap());
    check_head(&chain, &peer, 40);
    drop(chain);
    let chain = open_four(dir.path(), options(NEVER));
    check_head(&chain, &peer, 40);
    assert_eq!(
        chain.head().record_awaiting_next_block,
        peer.head().record_awaiting_next_block
    );
    grow_by(&chain, 42, &[1, 2, 5]);
}

#[test]
fn an_epochs_last_block_counts_for_the_next_epoch_only_if_a_quorum_of_the_new_set_signed_it() {
    for (voters, proven) in [([1_u8, 2, 3], Epoch(3)), ([1, 2, 4], Epoch(0))] {
        let (peer_dir, dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let peer = open_four(peer_dir.path(), options(NEVER));
        grow_by(&peer, 30, &[1, 2, 3]);
        peer.close().unwrap();
        grow_by(&peer, 39, &[1, 2, 3]);
        plan(&peer, 3, [1, 2, 3, 8], &voters);
        let chain = open_four(dir.path(), options(NEVER));

        // The next block needs validators that have not joined yet. A newer checkpoint is written where that helps.
        assert_eq!(place(&peer, &served(&peer, &chain)), (Height(30), Epoch(0)));
        peer.shared.checkpointer.lock().join().unwrap();
        let is_newer = peer.shared.layered_state.base().height() == 40;
        assert_eq!(is_newer, proven == Epoch(3));
        peer.close().unwrap();
        let head = served(&peer, &chain);
        assert_eq!(place(&peer, &head), (Height(40), proven));
        let receipts = peer.raw_receipts(Height(40)).unwrap();
        let walk = walk(&peer, &chain, &head).with_peer(key(1).public(), Epoch(3));
        let copy = walk.start_download(&head, receipts.as_ref());
        if proven < Epoch(3) {
            assert_matches!(copy, Err(StateSyncFault::OldEpoch { .. }));
            continue;
        }
        let mut copy = copy.unwrap();
        assert_eq!(copy.epoch(), Epoch(3));
        copy_parts(&mut copy, &peer, usize::MAX);
        assert!(chain.state_sync().adopt(copy).unwrap());
        check_head(&chain, &peer, 40);
        grow_by(&chain, 42, &[1, 2, 8]);
    }
}

#[test]
fn a_certified_block_is_refused_if_its_validator_change_lacks_the_authoritys_signature() {
    let (peer_dir, dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let peer = many_epochs(peer_dir.path());
    let chain = open_four(dir.path(), options(NEVER));
    // The first block that begins an epoch, once more, with a record that somebody else signed.
    let head = served(&peer, &chain).proof.height();
    let mut forged = epochs(&peer, head, Height(0)).remove(0);
    let mut block = Block::decode(&forged.encoded_block, CHAIN_ID.into(), &|_| None).unwrap();
    let record = block.record().unwrap().record;
    let chain_ref = &chain.spec().chain;
    let request = encode_record(&record.sign(chain_ref, &key(66)));
    block.header.requests_hash = Some(requests_hash(std::slice::from_ref(&request)));
    block.requests = vec![request];
    let hash = Hash(block.header.hash_slow().0);
    let FinalityProof::Certificate(certificate) = &mut forged.proof else {
        panic!("{:?}", forged.proof);
    };
    certificate.block_hash = hash;
    let vote = axolotl_common::certificate::vote_sign_bytes(
        chain_ref,
        certificate.epoch,
        certificate.height,
        certificate.round,
        axolotl_common::VoteKind::Precommit,
        Some(hash),
    );
    certificate.signatures = [1, 2, 3]
        .map(|seed| (key(seed).public(), key(seed).sign(&vote)))
        .to_vec();
    forged.encoded_block = Block::new(block.header, block.transactions, block.requests)
        .encode()
        .into();
    let fault = StateSyncEpochWalk::new(chain).follow(&forged).unwrap_err();
    let expected = matches!(
        fault,
        StateSyncFault::Follow(EpochTransitionFault::Planned { .. })
    );
    assert!(expected && fault.is_peer_fault(), "{fault:?}");
}

#[test]
fn state_sync_stores_the_blocks_that_begin_epochs_only_after_verifying_all_of_them() {
    let (peer_dir, dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let peer = many_epochs(peer_dir.path());
    let chain = open_four(dir.path(), options(NEVER));
    let head = served(&peer, &chain);
    let blocks = epochs(&peer, head.proof.height(), Height(0));
    let mut survey = EpochWalkDryRun::new(chain.spec().clone());
    for block in &blocks {
        survey.follow(block).unwrap();
    }
    let (epoch, found) = survey.end_at(&head).unwrap();
    assert_eq!((epoch, found.len()), (Epoch(9), EPOCHS.len()));
    let is_empty = |chain: &Chain| chain.shared.block_log.top() == Height(0);
    assert!(is_empty(&chain));

    // The peer gives another block the second time.
    let mut walk = StateSyncEpochWalk::new(chain.clone()).with_expected_blocks(found[1..].to_vec());
    let fault = walk.follow(&blocks[0]).unwrap_err();
    let expected = matches!(
        fault,
        StateSyncFault::Follow(EpochTransitionFault::OutOfOrder(_))
    );
    assert!(expected && is_empty(&chain), "{fault:?}");
    let mut walk = StateSyncEpochWalk::new(chain.clone()).with_expected_blocks(found);
    for block in &blocks {
        walk.follow(block).unwrap();
    }
    assert!(walk.start_download(&head, None).is_ok() && !is_empty(&chain));
}

#[test]
fn older_blocks_in_a_snapshot_verify_across_validator_changes_and_recoveries() {
    let dir = tempfile::tempdir().unwrap();
    let chain = many_epochs(dir.path());
    chain.close().unwrap();
    let mut file = Vec::new();
    let contents = chain.snapshots().export(&mut file, true, &mut |_| {});
    let contents = contents.unwrap();
    let found = (contents.epoch_start_block_count, contents.older_block_count);
    assert_eq!(found, (EPOCHS.len() as u64, HEAD - 1));
    assert_eq!(
        verify_snapshot(chain.spec(), &mut &file[..]).unwrap(),
        contents
    );
}

#[test]
fn the_ancestry_check_accepts_only_consecutive_descendants_of_the_trusted_block() {
    let dir = tempfile::tempdir().unwrap();
    let chain = many_epochs(dir.path());
    let raw = chain.raw_blocks(Height(1), 1_000, usize::MAX).unwrap();
    let trusted = chain.block(Height(50)).unwrap().unwrap();
    let mut lineage = TrustedBlockDescendant::new(Height(50), trusted.hash);
    assert!(
        lineage.ends_with(&raw[49].encoded_block) && !lineage.ends_with(&raw[48].encoded_block)
    );
    assert!(!lineage.follow(&raw[49].encoded_block) && !lineage.follow(&raw[51].encoded_block));
    assert!(!lineage.follow(b"garbage"));
    for block in &raw[50..] {
        assert!(
            lineage.follow(&block.encoded_block),
            "{}",
            block.proof.height()
        );
    }
    assert_eq!(lineage.height(), Height(HEAD));
    assert!(lineage.ends_with(&raw[HEAD as usize - 1].encoded_block));
    let mut other = TrustedBlockDescendant::new(Height(50), trusted.block.header.parent_hash);
    assert!(!other.follow(&raw[50].encoded_block));
}

#[test]
fn backfill_does_not_fetch_blocks_that_the_node_executed_before_state_sync() {
    let (peer_dir, dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let peer = many_epochs(peer_dir.path());
    let chain = open_four(dir.path(), options(NEVER));
    follow(&chain, &peer, 25);
    join(&chain, &peer);
    follow(&chain, &peer, HEAD);
    assert_eq!(fill_missing(&chain, &peer, 1), SERVED as usize - 1 - 25);
    check_all(&chain, &peer);
    drop(chain);
    check_all(&open_four(dir.path(), options(NEVER)), &peer);
}

#[test]
fn blocks_skipped_by_state_sync_still_count_as_missing_after_pruning() {
    let (peer_dir, dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let peer = open_four(peer_dir.path(), options(NEVER));
    grow_by(&peer, 1_250, &[1, 2, 3]);
    peer.close().unwrap();
    let small_segments = StorageOptions {
        block_log_segment_bytes: 64 << 10,
        ..options(NEVER)
    };
    let chain = open_four(dir.path(), small_segments);
    follow(&chain, &peer, 300);
    join(&chain, &peer);
    // Block 250 is there, and 301 is not.
    prune_blocks(&chain, 1_000, Height(u64::MAX)).unwrap();
    assert_eq!(chain.oldest_block(), Height(1_250));
    assert_eq!(fill_missing(&chain, &peer, 1), 1_249 - 300);
    prune_blocks(&chain, 1_000, Height(u64::MAX)).unwrap();
    let oldest = chain.oldest_block();
    assert!(oldest > Height(1) && oldest <= Height(250), "{oldest}");
}
