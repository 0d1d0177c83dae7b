//! Damaged blocks before the checkpoint: found, and replaced by those of a peer.

use std::assert_matches;

use alloy_primitives::Bytes;
use axolotl_common::{
    CommitCertificate, KeyPair, Round, VoteKind, certificate::vote_sign_bytes, ids::Hash,
};

use super::*;

/// Appends a block that the validator with this seed has decided.
fn decide(chain: &Chain, seed: u8, requests: Vec<Bytes>) {
    let (height, epoch) = (
        chain.tip().height().next(),
        chain.tip().next_block_validators.epoch(),
    );
    let attributes = BlockAttributes {
        timestamp_secs: 1_000 + height.0,
        builder_key: validator(),
        requests,
    };
    let mut txs = List(block_txs(height.0).into());
    let built = chain.build(attributes, &mut txs, &NoTimeLimit).unwrap();
    let (round, block, key) = (
        Round(0),
        Hash(built.hash.0),
        KeyPair::from_seed(&[seed; 32]),
    );
    let name = &chain.spec().chain;
    let message = vote_sign_bytes(name, epoch, height, round, VoteKind::Precommit, Some(block));
    let certificate = CommitCertificate {
        epoch,
        height,
        round,
        block_hash: block,
        signatures: vec![(key.public(), key.sign(&message))],
    };
    chain.append(built, certificate).unwrap();
    chain.publish().unwrap();
}

/// Twelve blocks; validator 2 takes the place of validator 1 after the sixth.
fn decided(dir: &Path) -> Chain {
    let chain = open(dir, options(NEVER));
    for height in 1..=12 {
        let record = EpochRecord {
            number: Epoch(3),
            kind: RecordKind::Planned,
            predecessor_hash: chain.head().next_block_validators.record_hash(),
            members: vec![member(2)],
            starts_after_height: Height(1),
            expiry_height: Some(Height(50)),
            lost_epoch_handover: None,
            ownership: None,
        };
        let signed = record.sign(&chain.spec().chain, &authority());
        let requests = if height == 6 {
            vec![encode_record(&signed)]
        } else {
            Vec::new()
        };
        decide(&chain, if height <= 6 { 1 } else { 2 }, requests);
    }
    chain
}

/// What a peer gives for a block.
pub(super) fn given(peer: &Chain, height: u64) -> UnverifiedBlock {
    let raw = peer.raw_blocks(Height(height), 1, 1).unwrap().remove(0);
    UnverifiedBlock {
        revert_reasons: peer.shared.block_log.failures(Height(height)).unwrap(),
        encoded_block: raw.encoded_block,
        proof: raw.proof,
        receipts: peer.raw_receipts(Height(height)).unwrap(),
    }
}

/// As [`given`], for a chain whose certificates are empty: a repair verifies them.
pub(super) fn proven(peer: &Chain, height: u64) -> UnverifiedBlock {
    let (mut replacement, key) = (given(peer, height), KeyPair::from_seed(&[1; 32]));
    let mut one = replacement.proof.certificate().unwrap().clone();
    one.epoch = peer.epochs().validators_at(Height(height)).unwrap().epoch();
    let message = vote_sign_bytes(
        &peer.spec().chain,
        one.epoch,
        one.height,
        one.round,
        VoteKind::Precommit,
        Some(one.block_hash),
    );
    one.signatures = vec![(key.public(), key.sign(&message))];
    replacement.proof = one.into();
    replacement
}

/// Reads up to the next damaged block, or to the head.
pub(super) fn read_on(scrub: &mut BlockLogScrub) -> BlockScrubOutcome {
    loop {
        match scrub.step().unwrap() {
            BlockScrubOutcome::Intact(bytes) => assert!(bytes > 500, "{bytes}"),
            found => return found,
        }
    }
}

pub(super) fn noted(chain: &Chain) -> Vec<u64> {
    let damaged = chain.repairs().subscribe_damaged();
    let damaged = damaged.borrow();
    damaged.iter().map(|height| height.0).collect()
}

#[test]
fn a_scrub_finds_damaged_blocks_and_only_valid_replacements_repair_them() {
    let (dir, peer_dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (chain, peer) = (decided(dir.path()), decided(peer_dir.path()));
    assert_eq!(
        read_on(&mut BlockLogScrub::new(chain.clone())),
        BlockScrubOutcome::End
    );
    // One in each epoch, and the one that carries the record between them.
    for height in [3, 6, 9] {
        damage(dir.path(), height);
    }
    chain.close().unwrap();
    drop(chain);
    let chain = open(dir.path(), options(NEVER));
    assert_eq!(chain.head().height(), Height(12));
    assert_eq!(noted(&chain), [0_u64; 0], "nobody has read them");
    let error = chain.block(Height(9)).unwrap_err();
    assert_matches!(error, StorageError::Damaged { .. });
    assert!(chain.raw_receipts(Height(3)).is_err());
    assert_eq!(chain.raw_blocks(Height(1), 100, 1 << 20).unwrap().len(), 2);
    assert_eq!(noted(&chain), [3, 9]);

    let mut scrub = BlockLogScrub::new(chain.clone());
    for height in [3, 6, 9] {
        let found = read_on(&mut scrub);
        assert_eq!(found, BlockScrubOutcome::Damaged(Height(height)));
        let (good, other) = (given(&peer, height), given(&peer, height + 1));
        let unsigned = certificate(&peer.block(Height(height)).unwrap().unwrap().block);
        let change = |change: &dyn Fn(&mut UnverifiedBlock)| {
            let mut changed = good.clone();
            change(&mut changed);
            changed
        };
        let wrong = [
            other.clone(),
            change(&|r| r.encoded_block = other.encoded_block.clone()),
            change(&|r| r.encoded_block = Bytes::from_static(b"garbage")),
            change(&|r| r.proof = other.proof.clone()),
            change(&|r| r.proof = unsigned.clone().into()),
            change(&|r| r.receipts = other.receipts.clone()),
            change(&|r| r.receipts = Some(Bytes::new())),
            change(&|r| r.receipts = Some(Bytes::from_static(b"garbage"))),
        ];
        for (number, wrong) in wrong.iter().enumerate() {
            let error = chain.repairs().repair(Height(height), wrong).unwrap_err();
            assert!(
                matches!(error, StorageError::Repair { .. }),
                "{height}, {number}: {error}"
            );
        }
        chain.repairs().repair(Height(height), &good).unwrap();
    }
    assert_eq!(read_on(&mut scrub), BlockScrubOutcome::End);
    assert_eq!(noted(&chain), [0_u64; 0]);
    assert_eq!(view(&chain), view(&peer));
    drop((chain, scrub));
    let chain = open(dir.path(), options(NEVER));
    assert_eq!(view(&chain), view(&peer));
}

#[test]
fn a_lost_log_tail_is_marked_damaged_and_its_receipts_are_recomputed() {
    let (dir, peer_dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (chain, peer) = (decided(dir.path()), decided(peer_dir.path()));
    chain.close().unwrap();
    for height in 5..=12 {
        damage(dir.path(), height);
    }
    drop(chain);
    let chain = open(dir.path(), options(NEVER));
    assert_eq!(noted(&chain), Vec::from_iter(5..=12));

    let mut scrub = BlockLogScrub::new(chain.clone());
    for height in 5..=12 {
        assert_eq!(
            read_on(&mut scrub),
            BlockScrubOutcome::Damaged(Height(height))
        );
        let good = given(&peer, height);
        let found = chain
            .repairs()
            .recreate_receipts(good.encoded_block.clone(), good.proof.clone());
        assert_eq!(found.as_ref(), Some(&good));
        chain.repairs().repair(Height(height), &good).unwrap();
    }
    assert_eq!(read_on(&mut scrub), BlockScrubOutcome::End);
}

#[test]
fn receipts_cannot_be_recomputed_once_the_parent_state_is_pruned() {
    let (dir, peer_dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (chain, good) = (decided(dir.path()), given(&decided(peer_dir.path()), 5));
    damage(dir.path(), 5);
    chain.close().unwrap();
    drop(chain);
    let without_history = StorageOptions {
        state_history: StateHistoryRetention::Blocks(0),
        ..options(NEVER)
    };
    let chain = open(dir.path(), without_history);
    decide(&chain, 2, Vec::new());
    chain.close().unwrap();
    let mut scrub = BlockLogScrub::new(chain.clone());
    assert_eq!(read_on(&mut scrub), BlockScrubOutcome::Damaged(Height(5)));
    assert_eq!(
        chain
            .repairs()
            .recreate_receipts(good.encoded_block, good.proof),
        None
    );
}

#[test]
fn a_scrub_clears_the_damage_mark_of_an_intact_block() {
    let dir = tempfile::tempdir().unwrap();
    let chain = decided(dir.path());
    chain
        .shared
        .damaged_heights
        .send_modify(|known| known.extend([Height(4)]));
    assert_eq!(
        read_on(&mut BlockLogScrub::new(chain.clone())),
        BlockScrubOutcome::End
    );
    assert_eq!(
        noted(&chain),
        [0_u64; 0],
        "or a pass would follow on the other"
    );
}

#[test]
fn a_block_is_repaired_without_receipts_if_no_peer_has_them() {
    let (dir, peer_dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (chain, peer) = (decided(dir.path()), decided(peer_dir.path()));
    damage(dir.path(), 5);
    let mut scrub = BlockLogScrub::new(chain.clone());
    assert_eq!(read_on(&mut scrub), BlockScrubOutcome::Damaged(Height(5)));
    let without = UnverifiedBlock {
        receipts: None,
        ..given(&peer, 5)
    };
    chain.repairs().repair(Height(5), &without).unwrap();
    let block = chain.block(Height(5)).unwrap().unwrap();
    assert!(block.are_receipts_lost && block.receipts.is_empty());
    assert_eq!(block.block, peer.block(Height(5)).unwrap().unwrap().block);
    assert_eq!(chain.raw_receipts(Height(5)).unwrap(), None);
}
