//! Answers of lying peers, and of peers of another chain.

use std::assert_matches;

use axolotl_ledger::snapshot::{Part, StatePartError};

use super::*;

#[test]
fn state_sync_refuses_invalid_or_out_of_order_epoch_blocks_and_wrong_receipts() {
    let (peer_dir, dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let peer = many_epochs(peer_dir.path());
    let chain = open_four(dir.path(), options(NEVER));
    let head = served(&peer, &chain);
    let blocks = epochs(&peer, head.proof.height(), Height(0));
    let heights: Vec<u64> = blocks.iter().map(|raw| raw.proof.height().0).collect();
    assert_eq!(heights, EPOCHS);
    // Gives a block after so many right ones.
    let refused = |after: usize, raw: &RawBlock| {
        let mut walk = StateSyncEpochWalk::new(chain.clone());
        for known in &blocks[..after] {
            walk.follow(known).unwrap();
        }
        let height = walk.height();
        let error = walk.follow(raw).unwrap_err();
        assert!(error.is_peer_fault(), "{error}");
        assert_eq!(walk.height(), height);
        // The walk goes on with another answer.
        walk.follow(&blocks[after]).unwrap();
        match error {
            StateSyncFault::Follow(fault) => fault,
            other => panic!("{other}"),
        }
    };

    let other_dir = tempfile::tempdir().unwrap();
    let (spec, diff) = spec_of(999, &[1, 2, 3, 4]);
    let other = Chain::open(other_dir.path(), spec, diff, options(NEVER), &mut |_| {}).unwrap();
    grow_by(&other, 30, &[1, 2, 3]);
    plan(&other, 3, [1, 2, 3, 8], &[1, 2, 3]);
    let of_other = other.raw_blocks(Height(31), 1, 1).unwrap().remove(0);
    let without_record = RawBlock {
        epoch_records: Vec::new(),
        ..blocks[3].clone()
    };
    for (after, raw) in [(0, &of_other), (3, &without_record), (3, &blocks[4])] {
        let fault = refused(after, raw);
        let expected = matches!(fault, EpochTransitionFault::Certificate { .. });
        assert!(expected, "{after}: {fault:?}");
    }
    let fault = refused(0, &blocks[1]);
    assert_matches!(fault, EpochTransitionFault::Record { .. });
    let fault = refused(1, &blocks[0]);
    assert_matches!(fault, EpochTransitionFault::OutOfOrder(_));
    let other_proof = RawBlock {
        proof: blocks[4].proof.clone(),
        ..blocks[0].clone()
    };
    let fault = refused(0, &other_proof);
    assert_matches!(fault, EpochTransitionFault::ProofMismatch(_));
    let garbage = RawBlock {
        encoded_block: Bytes::from_static(b"garbage"),
        ..blocks[0].clone()
    };
    let fault = refused(0, &garbage);
    assert_matches!(fault, EpochTransitionFault::Undecodable(_));

    let garbage = Bytes::from_static(b"garbage");
    let copied = walk(&peer, &chain, &head).start_download(&head, Some(&garbage));
    let fault = copied.unwrap_err();
    let expected = matches!(fault, StateSyncFault::Receipts(RepairFault::OtherReceipts));
    assert!(expected && fault.is_peer_fault(), "{fault:?}");
    assert_eq!(chain.head().height(), Height(0));
}

#[test]
fn invalid_parts_of_the_state_are_refused_and_can_be_requested_again() {
    let (peer_dir, dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let peer = many_epochs(peer_dir.path());
    let chain = open_four(dir.path(), options(NEVER));
    let mut copy = begin(&peer, &chain);
    let request = copy.next_request().unwrap();
    let (head, part) = (copy.height(), request.clone());
    let answer = ask(
        &peer,
        &SnapshotRequest::Part {
            target_height: head,
            part,
        },
    );
    let Some(SnapshotAnswer::Part(Part::Accounts(accounts))) = answer else {
        panic!("{answer:?}");
    };
    let fewer = accounts[1..].to_vec();
    let reversed = accounts.iter().rev().cloned().collect();
    for (part, expected) in [
        (Part::Accounts(fewer), StatePartError::Hash),
        (Part::Accounts(reversed), StatePartError::Malformed),
        (Part::Code(Vec::new()), StatePartError::Kind),
    ] {
        let fault = copy.take(&request, part).unwrap_err();
        assert!(fault.is_peer_fault());
        assert_matches!(&fault, StateSyncFault::Part(found) if *found == expected);
    }
    copy.requeue(request);
    copy_parts(&mut copy, &peer, usize::MAX);
    chain.state_sync().adopt(copy).unwrap();
    check_head(&chain, &peer, SERVED);

    // A state that is not served any more, or never was.
    for head in [Height(SERVED - 1), Height(HEAD)] {
        let after = Height(0);
        assert_eq!(
            ask(
                &peer,
                &SnapshotRequest::Epochs {
                    target_height: head,
                    last_known_epoch_block: after
                }
            ),
            None
        );
    }
}

#[test]
fn state_sync_ignores_forged_epoch_records_and_proofs_resent_with_a_verified_block() {
    let (peer_dir, dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let peer = open_four(peer_dir.path(), options(NEVER));
    grow_by(&peer, 30, &[1, 2, 3]);
    plan(&peer, 3, [1, 2, 3, 8], &[1, 2, 3]);
    peer.close().unwrap();
    let chain = open_four(dir.path(), options(NEVER));
    // The block begins an epoch: it was verified before, with other records and another proof.
    let mut head = served(&peer, &chain);
    let stranger = EpochRecord {
        number: Epoch(7),
        kind: RecordKind::Recovery,
        predecessor_hash: peer.head().next_block_validators.record_hash(),
        members: vec![member(66)],
        starts_after_height: Height(31),
        expiry_height: None,
        lost_epoch_handover: None,
        ownership: None,
    };
    let stranger = stranger.sign(&peer.spec().chain, &key(66));
    head.epoch_records.push(Arc::new(stranger));
    let FinalityProof::Certificate(certificate) = &mut head.proof else {
        panic!("{:?}", head.proof);
    };
    certificate.signatures.clear();
    let receipts = peer.raw_receipts(Height(31)).unwrap();
    let walk = walk(&peer, &chain, &head);
    let mut copy = walk.start_download(&head, receipts.as_ref()).unwrap();
    copy_parts(&mut copy, &peer, usize::MAX);
    chain.state_sync().adopt(copy).unwrap();
    check_head(&chain, &peer, 31);
    drop(chain);
    let chain = open_four(dir.path(), options(NEVER));
    check_head(&chain, &peer, 31);
    let raw = |chain: &Chain| chain.raw_blocks(Height(31), 1, 1).unwrap();
    assert_eq!(raw(&chain), raw(&peer));
}

#[test]
fn state_sync_keeps_the_receipts_of_local_blocks_and_refuses_a_forked_peer() {
    let (peer_dir, dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let peer = many_epochs(peer_dir.path());
    let uncached = StorageOptions {
        block_cache_bytes: 0,
        ..options(NEVER)
    };
    let chain = open_four(dir.path(), uncached);
    follow(&chain, &peer, 40);
    let copy = begin(&peer, &chain);
    let block = chain.block(Height(31)).unwrap().unwrap();
    assert!(!block.are_receipts_lost && block.receipts.len() == 2);
    drop(copy);
    join(&chain, &peer);
    check_head(&chain, &peer, SERVED);

    let fork_dir = tempfile::tempdir().unwrap();
    let fork = open_four(fork_dir.path(), uncached);
    grow_by(&fork, 40, &[1, 2, 3]);
    let blocks = epochs(&peer, Height(SERVED), Height(0));
    let fault = StateSyncEpochWalk::new(fork)
        .follow(&blocks[0])
        .unwrap_err();
    assert_matches!(fault, StateSyncFault::ConflictingBlock(Height(31)));
}

#[test]
fn backfill_refuses_a_whole_batch_if_one_block_proof_or_receipt_is_wrong() {
    let (peer_dir, dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let peer = many_epochs(peer_dir.path());
    let chain = open_four(dir.path(), options(NEVER));
    join(&chain, &peer);
    let mut backfill = Backfill::new(chain.clone()).unwrap();
    let (good, other) = (given(&peer, 179), given(&peer, 178));
    let mut unsigned = good.clone();
    if let FinalityProof::Certificate(certificate) = &mut unsigned.proof {
        certificate.signatures.clear();
    }
    let change = |change: &dyn Fn(&mut UnverifiedBlock)| {
        let mut changed = good.clone();
        change(&mut changed);
        changed
    };
    for (number, wrong) in [
        other.clone(),
        unsigned,
        change(&|r| r.encoded_block = other.encoded_block.clone()),
        change(&|r| r.proof = other.proof.clone()),
        change(&|r| r.receipts = other.receipts.clone()),
        change(&|r| r.receipts = Some(Bytes::new())),
    ]
    .into_iter()
    .enumerate()
    {
        // One wrong block spoils all that came with it.
        let error = backfill.add(&[other.clone(), wrong]).unwrap_err();
        let expected = matches!(
            error,
            StorageError::Repair {
                height: Height(179),
                ..
            }
        );
        assert!(expected, "{number}: {error}");
        assert_eq!(chain.oldest_block(), Height(SERVED));
    }
    backfill.add(&[other, good]).unwrap();
    assert_eq!(chain.oldest_block(), Height(178));
}
