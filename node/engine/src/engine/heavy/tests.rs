use alloy_primitives::{Address, U256};
use axolotl_common::{EpochRecord, QuorumRule};
use axolotl_consensus::Message;
use axolotl_test_chain::{Call, member, spec};
use axolotl_txpool::{SenderState, TxOrigin, TxPoolLimits};

use super::*;

const BLOCK: HeavyBlockAnnouncement = HeavyBlockAnnouncement {
    height: Height(7),
    timestamp: 9,
    transaction_hash: B256::repeat_byte(3),
};

/// Returns `n` validators, and a pool with one transaction.
fn setup(n: u8) -> (ValidatorSet, TxPool, B256) {
    let (spec, _) = spec(1);
    let record = EpochRecord::genesis(&spec.chain, (1..=n).map(member).collect());
    let validators = ValidatorSet::new(&spec.chain, &record, QuorumRule::Byzantine);
    let txpool = TxPool::new(spec, TxPoolLimits::default());
    let tx = Call::transfer(0, 0, Address::ZERO, 1).sign();
    let sender = SenderState {
        balance: U256::MAX >> 1,
        ..SenderState::default()
    };
    txpool.add(tx.clone(), TxOrigin::Peer, sender).unwrap();
    (validators, txpool, tx.hash())
}

#[test]
fn notices_about_slow_transactions_round_trip_and_older_releases_ignore_them() {
    let hashes =
        |count: u8| HeavyTransactionNotice::SetAside((0..count).map(B256::repeat_byte).collect());
    for notice in [HeavyTransactionNotice::Block(BLOCK), hashes(128)] {
        let bytes = notice.encode();
        assert!(Message::is_of_newer_release(&bytes));
        assert_ne!(bytes, notice.encode());
        for cut in 0..=bytes.len() {
            let is_same = HeavyTransactionNotice::decode(&bytes[..cut]).as_ref() == Some(&notice);
            assert_eq!(is_same, cut == bytes.len());
        }
    }
    assert_eq!(HeavyTransactionNotice::decode(&hashes(129).encode()), None);
}

#[test]
fn a_transaction_is_dropped_from_the_pool_once_f_plus_one_validators_report_it_as_too_slow() {
    for (n, authors, is_dropped) in [
        (4, &[1, 1, 1][..], false),
        (4, &[8, 1, 9], false),
        (4, &[1, 2], true),
        (3, &[1], false),
        (7, &[1, 2], false),
        (7, &[1, 2, 3], true),
    ] {
        let (validators, txpool, hash) = setup(n);
        let mut notices = HeavyTransactionNotices::default();
        for author in authors {
            let notice = HeavyTransactionNotice::SetAside([hash].into());
            notices.receive(member(*author).public_key, notice, &validators, &txpool);
        }
        assert_eq!(txpool.is_empty(), is_dropped, "{authors:?} of {n}");
    }
}

#[test]
fn a_transaction_dropped_as_too_slow_is_announced_at_once_and_then_periodically() {
    let (_, txpool, hash) = setup(4);
    let mut notices = HeavyTransactionNotices::default();
    assert_eq!(notices.own_notice_if_due(Now::from_secs(10), &txpool), None);
    txpool.set_aside(&hash);
    let sent = [11, 12, 16].map(|now| {
        notices
            .own_notice_if_due(Now::from_secs(now), &txpool)
            .is_some()
    });
    assert_eq!(sent, [true, false, true]);
}

#[test]
fn a_block_announcement_that_arrives_early_is_kept_until_the_node_reaches_its_height() {
    let (validators, txpool, _) = setup(4);
    let (mut notices, leader) = (HeavyTransactionNotices::default(), member(1).public_key);
    notices.receive(
        leader,
        HeavyTransactionNotice::Block(BLOCK),
        &validators,
        &txpool,
    );
    let taken = [6, 7, 7].map(|height| notices.take_block(&leader, Height(height)));
    assert_eq!(taken, [None, Some(BLOCK), None]);
}
