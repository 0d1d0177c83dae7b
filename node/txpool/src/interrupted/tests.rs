use std::{assert_matches, sync::Arc, time::Duration};

use alloy_primitives::{Address, B256};
use axolotl_ledger::Tx;
use axolotl_test_chain::{GWEI, signer};

use crate::{
    interrupted::{INTERRUPTED_MAX, InterruptedTransactions},
    tests::{BASE_FEE, drain, rich, tx, txpool},
    *,
};

fn pool_with(txs: &[Tx]) -> TxPool {
    let pool = txpool(TxPoolLimits::default());
    for tx in txs {
        add(&pool, tx).unwrap();
    }
    pool
}

fn add(pool: &TxPool, tx: &Tx) -> Result<AddTransactionOutcome, TxPoolError> {
    pool.add(Arc::clone(tx), TxOrigin::Local, rich(0))
}

fn hashes(txs: &[Tx]) -> Vec<B256> {
    txs.iter().map(|tx| tx.hash()).collect()
}

#[test]
fn slow_transactions_stay_out_of_ordinary_blocks_and_are_offered_singly_in_rotation() {
    let offer = |from: u8, nonce, tip: u128| tx(from, nonce, 90 * GWEI, tip * GWEI);
    // Two heavy ones that pay most, one of them with a successor; others behind and before them.
    let heavy = [offer(0, 0, 50), offer(1, 1, 60)];
    let others = [
        offer(0, 1, 40),
        offer(1, 0, 3),
        offer(2, 0, 2),
        offer(3, 0, 1),
    ];
    let pool = pool_with(&[&heavy[..], &others[..]].concat());
    for tx in &heavy {
        assert!(pool.mark_heavy(&tx.hash()));
    }
    assert_eq!(hashes(&drain(pool.best(BASE_FEE))), hashes(&others[1..]));
    assert_eq!(pool.work(BASE_FEE), PoolWork::Ordinary);
    let turns = || [(); 2].map(|()| pool.next_heavy(BASE_FEE).unwrap().hash());
    assert_eq!(
        turns(),
        [heavy[0].hash(); 2],
        "the other one is not its sender's next"
    );

    pool.on_block(&others[1..], &|_| rich(1), BASE_FEE);
    assert_eq!(pool.work(BASE_FEE), PoolWork::OnlyHeavy);
    assert_eq!(turns(), [heavy[1].hash(), heavy[0].hash()]);
    assert!(pool.next_heavy(u64::MAX).is_none());
}

#[test]
fn empty_blocks_drop_no_transactions_during_the_grace_period_for_slow_blocks() {
    for (excuse, left) in [(Duration::from_hours(1), 1), (Duration::ZERO, 0)] {
        let pool = pool_with(&[tx(0, 0, 9 * GWEI, GWEI)]);
        pool.excuse_empty_blocks(excuse);
        for _ in 0..1_000 {
            pool.on_block(&[], &|_| rich(0), BASE_FEE);
        }
        assert_eq!(pool.len(), left);
    }
}

#[test]
fn a_transaction_dropped_as_too_slow_is_refused_when_resent_but_can_be_replaced() {
    let own: Vec<Tx> = (0..3).map(|nonce| tx(0, nonce, 9 * GWEI, GWEI)).collect();
    let pool = pool_with(&own);
    let victim = own[1].hash();
    assert!(!pool.mark_heavy(&B256::ZERO));
    assert!(pool.mark_heavy(&victim));
    assert!(pool.contains(&victim) && pool.is_heavy(&victim));
    assert!(pool.last_set_aside(9).is_empty());
    assert!(pool.set_aside(&victim));
    assert!(!pool.contains(&victim) && !pool.is_heavy(&victim));
    assert!(!pool.set_aside(&victim));
    assert_eq!(pool.last_set_aside(9), [victim]);
    let counted = pool.counters();
    assert_eq!(
        (
            counted.first_time_interrupted_txs.get(),
            counted.dropped_over_block_limits.get()
        ),
        (1, 1)
    );

    // Gossip does not bring it back, and a client gets the reason.
    assert!(pool.knows(&victim));
    let refused = add(&pool, &own[1]).unwrap_err();
    assert_matches!(refused, TxPoolError::SetAside);
    assert!(!refused.is_retryable());
    // What is behind it is queued, not lost.
    let content = pool.content();
    assert_eq!(hashes(&content[0].pending), hashes(&own[..1]));
    assert_eq!(hashes(&content[0].queued), hashes(&own[2..]));
    // Another transaction with its nonce is as welcome as any.
    let instead = tx(0, 1, 8 * GWEI, GWEI);
    let added = add(&pool, &instead).unwrap();
    assert_eq!(
        hashes(&added.promoted_to_executable),
        [instead.hash(), own[2].hash()]
    );
}

#[test]
fn a_transaction_dropped_as_too_slow_is_forgotten_once_its_nonce_is_used() {
    let own: Vec<Tx> = (0..3).map(|nonce| tx(0, nonce, 9 * GWEI, GWEI)).collect();
    let by_block = pool_with(&own);
    by_block.set_aside(&own[1].hash());
    by_block.on_block(&own[..1], &|_| rich(1), BASE_FEE);
    assert!(by_block.knows(&own[1].hash()));
    let another = tx(0, 1, 8 * GWEI, GWEI);
    by_block.on_block(&[another], &|_| rich(2), BASE_FEE);
    assert!(!by_block.knows(&own[1].hash()));
    let late = add(&by_block, &own[1]).unwrap_err();
    assert_matches!(late, TxPoolError::NonceTooLow { .. });

    // Of an account that has nothing else in the pool.
    let by_state = pool_with(&own[..1]);
    by_state.set_aside(&own[0].hash());
    assert!(by_state.is_empty() && by_state.knows(&own[0].hash()));
    let late = by_state.add(Arc::clone(&own[0]), TxOrigin::Local, rich(1));
    assert_matches!(late, Err(TxPoolError::NonceTooLow { .. }));
    assert!(!by_state.knows(&own[0].hash()));
}

#[test]
fn an_evicted_transaction_marked_as_slow_keeps_the_mark_when_resubmitted() {
    let pool = txpool(TxPoolLimits {
        max_transactions: 1,
        ..TxPoolLimits::default()
    });
    let cheap = tx(0, 0, 9 * GWEI, GWEI);
    let dear = tx(1, 0, 9 * GWEI, 2 * GWEI);
    add(&pool, &cheap).unwrap();
    pool.mark_heavy(&cheap.hash());
    assert_eq!(hashes(&add(&pool, &dear).unwrap().evicted), [cheap.hash()]);
    pool.on_block(&[dear], &|_| rich(1), BASE_FEE);
    add(&pool, &cheap).unwrap();
    assert!(pool.is_heavy(&cheap.hash()));
}

#[test]
fn a_full_set_of_interrupted_transactions_evicts_its_oldest_entry() {
    let mut set = InterruptedTransactions::default();
    let interruption = |i: usize| InterruptedTransaction {
        hash: B256::left_padding_from(&i.to_be_bytes()),
        sender: signer((i % 3) as u8).address(),
        nonce: (i % 7) as u64,
        status: InterruptionStatus::SetAside,
    };
    for i in 0..INTERRUPTED_MAX {
        set.insert(interruption(i));
    }
    // Noted again, it is the newest.
    set.insert(interruption(0));
    assert_eq!(set.len(), INTERRUPTED_MAX);
    set.insert(interruption(INTERRUPTED_MAX));
    assert_eq!(set.len(), INTERRUPTED_MAX);
    assert!(set.is_set_aside(&interruption(0).hash));
    assert!(!set.is_set_aside(&interruption(1).hash));
    assert_eq!(set.iter().next(), Some(interruption(2)));
    set.forget_nonces_below(signer(0).address(), 7);
    assert!(
        set.iter()
            .all(|interruption| interruption.sender != signer(0).address())
    );
    set.forget_nonces_below(Address::ZERO, u64::MAX);
    for sender in 1..3 {
        set.forget_nonces_below(signer(sender).address(), u64::MAX);
    }
    assert_eq!(set.len(), 0);
}
