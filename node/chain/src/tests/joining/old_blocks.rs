//! What backfill defers or accepts, and the copies of history that no running node holds.

use std::{
    assert_matches,
    time::{Duration, Instant},
};

use alloy_consensus::{SignableTransaction, TxEip1559, TxEnvelope};
use alloy_eips::eip2718::Encodable2718;
use alloy_primitives::{Address, TxKind};
use alloy_signer::SignerSync;
use axolotl_common::BlockRanges;
use axolotl_ledger::Transaction;
use axolotl_storage::block_log::{decode_receipts, encode_receipts};

use super::*;
use crate::{
    StateSyncPriority,
    serve::ServedCheckpoints,
    stored::{StoppedNodeBlocks, StoredHistory, StoredHistoryRequest},
};

fn joined() -> (Chain, Chain, [tempfile::TempDir; 2]) {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (peer, chain) = (
        many_epochs(dirs[0].path()),
        open_four(dirs[1].path(), options(NEVER)),
    );
    join(&chain, &peer);
    follow(&chain, &peer, HEAD);
    (peer, chain, dirs)
}

fn older(peer: &Chain) -> Vec<UnverifiedBlock> {
    (1..SERVED).map(|height| given(peer, height)).collect()
}

fn forge(block: &mut UnverifiedBlock) {
    if let FinalityProof::Certificate(certificate) = &mut block.proof {
        certificate.signatures[1].1.0[7] ^= 1;
    }
}

fn one(height: u64) -> BlockRanges {
    BlockRanges::of(Height(height), Height(height))
}

#[test]
fn backfill_refuses_a_batch_in_which_every_certificate_is_forged() {
    let (peer, chain, _dirs) = joined();
    let mut blocks = older(&peer).split_off(130);
    blocks.iter_mut().for_each(forge);
    let error = Backfill::new(chain.clone())
        .unwrap()
        .add(&blocks)
        .unwrap_err();
    assert!(error.to_string().contains("invalid signature"), "{error}");
    assert_eq!(chain.oldest_block(), Height(SERVED));
}

#[test]
fn a_forged_certificate_that_backfill_missed_is_detected_on_use_and_repaired() {
    let (peer, chain, dirs) = joined();
    fill(&chain, &peer, 1);
    let (mut forged, height) = (given(&peer, 100), Height(100));
    forge(&mut forged);
    // Written past backfill, whose random sample might meet it.
    let stored = chain.block(height).unwrap().unwrap();
    chain
        .shared
        .log_block(
            &stored.block,
            &forged.encoded_block,
            &forged.proof,
            Some(&stored.receipts),
        )
        .unwrap();
    chain.close().unwrap();
    drop(chain);

    let chain = open_four(dirs[1].path(), options(NEVER));
    assert_eq!(
        chain.unverified_blocks(height, 1, 1).unwrap()[0].proof,
        forged.proof
    );
    assert!(chain.repairs().subscribe_damaged().borrow().is_empty());
    assert_eq!(
        chain.raw_blocks(Height(95), 10, usize::MAX).unwrap().len(),
        5
    );
    assert_matches!(chain.certificate(height), Err(StorageError::Damaged { .. }));
    assert!(
        chain
            .snapshots()
            .export(&mut Vec::new(), true, &mut |_| {})
            .is_err()
    );
    assert_eq!(
        BlockLogScrub::at(chain.clone(), height).step().unwrap(),
        BlockScrubOutcome::Damaged(height)
    );
    assert!(chain.repairs().repair(height, &forged).is_err());

    let without_receipts = UnverifiedBlock {
        receipts: None,
        ..given(&peer, 100)
    };
    chain.repairs().repair(height, &without_receipts).unwrap();
    check_all(&chain, &peer);
    assert_eq!(
        chain.shared.block_log.marks().unverified_below(),
        Height(SERVED)
    );
    chain
        .snapshots()
        .export(&mut Vec::new(), true, &mut |_| {})
        .unwrap();
    assert_eq!(
        chain.shared.block_log.marks().unverified_below(),
        Height(1),
        "they are verified once"
    );
}

#[test]
fn log_searches_include_blocks_whose_receipts_are_missing_or_repaired_later() {
    let (peer, chain, dirs) = joined();
    let mut blocks = older(&peer);
    for height in [40, 41, 150] {
        blocks[height - 1].receipts = None;
    }
    Backfill::new(chain.clone()).unwrap().add(&blocks).unwrap();
    drop(chain);

    let chain = open_four(dirs[1].path(), options(NEVER));
    let lacking = one(40).union(&one(41)).union(&one(150));
    assert_eq!(chain.repairs().without_receipts(), lacking);
    let other = [vec![LogSearchTerm::address(&Address::ZERO)]];
    let suspects = chain.indexes().blocks_with_logs(&other, 1..=HEAD).unwrap();
    assert_eq!(
        BlockRanges::from_iter(suspects),
        lacking,
        "a search must fail there"
    );
    while let Some(height) = chain.repairs().find_without_receipts(&lacking).unwrap() {
        chain
            .repairs()
            .repair(height, &given(&peer, height.0))
            .unwrap();
    }
    assert!(chain.repairs().without_receipts().is_empty());
    check_all(&chain, &peer);
    let own = [vec![LogSearchTerm::address(&STORE)]];
    assert_eq!(
        chain.indexes().blocks_with_logs(&own, 42..=43).unwrap(),
        [Height(42), Height(43)]
    );
}

#[test]
fn the_scrub_marks_blocks_that_an_earlier_release_stored_without_receipts() {
    let (peer, chain, _dirs) = joined();
    fill(&chain, &peer, 1);
    let (stored, raw) = (chain.block(Height(7)).unwrap().unwrap(), given(&peer, 7));
    chain
        .shared
        .log_block(&stored.block, &raw.encoded_block, &raw.proof, None)
        .unwrap();
    let mut scrub = BlockLogScrub::new(chain.clone());
    while scrub.step().unwrap() != BlockScrubOutcome::End {}
    assert_eq!(chain.repairs().without_receipts(), one(7));
}

#[test]
fn backfill_refuses_a_wrong_contract_address_and_senders_are_recovered_on_read() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let peer = open_four(dirs[0].path(), options(NEVER));
    let creation = TxEip1559 {
        chain_id: CHAIN_ID,
        gas_limit: 100_000,
        max_fee_per_gas: 100 * GWEI,
        to: TxKind::Create,
        ..TxEip1559::default()
    };
    let signature = signer(15)
        .sign_hash_sync(&creation.signature_hash())
        .unwrap();
    let raw = TxEnvelope::from(creation.into_signed(signature)).encoded_2718();
    let mut txs = block_txs(1);
    txs.push(Transaction::decode(&raw, CHAIN_ID.into()).unwrap().into());
    let block = built(&peer, txs.clone(), Vec::new());
    let certificate = decided(&peer, &block, &[1, 2, 3]);
    peer.append(block, certificate).unwrap();
    grow_by(&peer, 2, &[1, 2, 3]);
    peer.close().unwrap();
    let chain = open_four(dirs[1].path(), options(NEVER));
    join(&chain, &peer);

    let (mut backfill, mut wrong) = (Backfill::new(chain.clone()).unwrap(), given(&peer, 1));
    let mut receipts = decode_receipts(wrong.receipts.as_ref().unwrap()).unwrap();
    receipts.last_mut().unwrap().contract_address = Some(Address::ZERO.create(0));
    wrong.receipts = Some(encode_receipts(&receipts).into());
    assert!(backfill.add(&[wrong]).is_err());
    backfill.add(&[given(&peer, 1)]).unwrap();
    assert!(
        chain
            .shared
            .block_log
            .read(Height(1))
            .unwrap()
            .unwrap()
            .senders()
            .is_empty()
    );
    let reader = BlockReader::new(&chain, Height(1)).unwrap().unwrap();
    let whole = chain.block(Height(1)).unwrap().unwrap();
    for (index, tx) in txs.iter().enumerate() {
        assert_eq!(
            reader.transaction(index).unwrap().unwrap().sender(),
            tx.sender()
        );
        assert_eq!(whole.block.transactions[index].sender(), tx.sender());
    }
}

#[test]
fn a_stopped_nodes_blocks_are_read_without_its_state_store_and_without_changing_a_file() {
    let (peer, chain, dirs) = joined();
    let (expected, origin) = (older(&peer), peer.origin());
    drop(peer);
    for lost in ["state.redb", "blocks/heights.idx"] {
        std::fs::remove_file(dirs[0].path().join(lost)).unwrap();
        let files = || {
            let entries = std::fs::read_dir(dirs[0].path().join("blocks")).unwrap();
            let read = entries
                .map(|entry| entry.unwrap().path())
                .map(|path| (std::fs::read(&path).unwrap(), path));
            read.collect::<std::collections::BTreeSet<_>>()
        };
        let before = files();
        let mut kept = StoppedNodeBlocks::open(dirs[0].path(), origin).unwrap();
        assert_eq!(kept.holds(), BlockRanges::of(Height(1), Height(HEAD)));
        let request =
            borsh::to_vec(&StoredHistoryRequest::Receipts(Height(190), u32::MAX)).unwrap();
        let receipts = Vec::<Vec<u8>>::try_from_slice(&kept.answer(&request).unwrap()).unwrap();
        assert_eq!(receipts.len(), 11);
        assert_eq!(kept.answer(&[9]), None);
        let read = Vec::from_iter((1..SERVED).map(|height| kept.read(Height(height)).unwrap()));
        assert_eq!((read, files()), (expected.clone(), before));
    }
    Backfill::new(chain.clone())
        .unwrap()
        .add(&expected)
        .unwrap();
    assert_eq!(chain.oldest_block(), Height(1));
}

#[test]
fn the_blocks_and_the_state_of_a_snapshot_can_each_be_read_without_the_other() {
    let (peer, _, _dirs) = joined();
    let mut file = Vec::new();
    peer.snapshots()
        .export(&mut file, true, &mut |_| {})
        .unwrap();
    let mut blocks = Vec::new();
    let mut take = |run: Vec<UnverifiedBlock>| blocks.splice(..0, run).next().is_none();
    crate::read_snapshot_blocks(peer.spec(), &mut &file[..], &mut take).unwrap();
    assert_eq!(
        blocks,
        Vec::from_iter((1..=SERVED).map(|height| given(&peer, height)))
    );

    let dir = tempfile::tempdir().unwrap();
    let chain = open_four(dir.path(), options(NEVER));
    assert_eq!(
        chain
            .snapshots()
            .import_state(&mut &file[..])
            .unwrap()
            .older_block_count,
        0
    );
    check_head(&chain, &peer, SERVED);
}

#[test]
fn a_validator_candidate_evicts_other_state_syncs_and_has_no_time_limit_while_downloading() {
    let dir = tempfile::tempdir().unwrap();
    let peer = open_four(dir.path(), options(NEVER));
    let checkpoint = |height| {
        grow_by(&peer, height, &[1, 2, 3]);
        peer.close().unwrap();
        peer.shared.layered_state.base()
    };
    let (mut served, mut now) = (ServedCheckpoints::default(), Instant::now());
    assert!(
        served
            .begin(&checkpoint(1), StateSyncPriority::Approved, now)
            .is_some()
    );
    for height in 2..=8 {
        assert!(
            served
                .begin(&checkpoint(height), StateSyncPriority::Other, now)
                .is_some()
        );
    }
    let newest = checkpoint(9);
    assert!(
        served
            .begin(&newest, StateSyncPriority::Other, now)
            .is_none()
    );
    assert!(
        served
            .begin(&newest, StateSyncPriority::Approved, now)
            .is_some()
    );
    assert!(
        served
            .at(Height(2), StateSyncPriority::Other, now)
            .is_none()
    );
    for _ in 0..240 {
        now += Duration::from_secs(30);
        served.expire(now);
        assert!(
            served
                .advance(Height(1), StateSyncPriority::Approved, now)
                .is_some()
        );
        served.advance(Height(3), StateSyncPriority::Other, now);
        served.at(Height(9), StateSyncPriority::Approved, now);
    }
    assert!(
        served
            .at(Height(3), StateSyncPriority::Other, now)
            .is_none()
    );
    assert!(
        served
            .at(Height(9), StateSyncPriority::Approved, now)
            .is_none(),
        "it fetched no part"
    );
}
