use std::{
    task::{Context, Waker},
    time::Instant,
};

use alloy_primitives::{Address, U256};
use axolotl_ledger::{AccountRole, SenderSkipReason, Tx, TxSource};
use axolotl_test_chain::{Call, GWEI, signer, spec};

use super::*;

pub(super) const BASE_FEE: u64 = GWEI as u64;
pub(super) const TO: Address = Address::repeat_byte(9);

pub(super) fn rich(nonce: u64) -> SenderState {
    SenderState {
        nonce,
        balance: U256::from(u128::MAX),
        ..SenderState::default()
    }
}

pub(super) fn tx(from: u8, nonce: u64, fee_cap: u128, tip: u128) -> Tx {
    Call {
        fee_cap,
        tip,
        ..Call::transfer(from, nonce, TO, 1)
    }
    .sign()
}

pub(super) fn limits(max_count: usize) -> TxPoolLimits {
    TxPoolLimits {
        max_transactions: max_count,
        max_bytes: 1 << 20,
        max_gas_scaled_extra_bytes: 0,
        max_per_sender: 8,
        max_nonce_gap: 10,
    }
}

pub(super) fn txpool(limits: TxPoolLimits) -> TxPool {
    TxPool::new(spec(1_000).0, limits)
}

fn add(pool: &TxPool, tx: &Tx) -> Result<AddTransactionOutcome, TxPoolError> {
    pool.add(Arc::clone(tx), TxOrigin::Peer, rich(0))
}

pub(super) fn drain(mut best: BestTransactions) -> Vec<Tx> {
    std::iter::from_fn(move || best.next()).collect()
}

fn places(txs: &[Tx]) -> Vec<(Address, u64)> {
    txs.iter().map(|tx| (tx.sender(), tx.nonce())).collect()
}

#[test]
fn refusals_use_geths_error_messages() {
    let pool = txpool(limits(100));
    let known = tx(0, 5, 10 * GWEI, GWEI);
    pool.add(Arc::clone(&known), TxOrigin::Local, rich(5))
        .unwrap();
    let poor = |balance: u128| SenderState {
        nonce: 5,
        balance: U256::from(balance),
        ..SenderState::default()
    };
    let blob = Call {
        gas: 20_000,
        ..Call::transfer(1, 5, TO, 1)
    };
    let cases = [
        (known, rich(5), "already known"),
        (
            tx(0, 4, 10 * GWEI, GWEI),
            rich(5),
            "nonce too low: next nonce 5, tx nonce 4",
        ),
        (
            tx(1, 4, 10 * GWEI, GWEI),
            rich(5),
            "nonce too low: next nonce 5, tx nonce 4",
        ),
        (
            tx(0, 16, 10 * GWEI, GWEI),
            rich(5),
            "nonce too high: next nonce 5, tx nonce 16",
        ),
        (
            tx(0, 5, 10 * GWEI, 2 * GWEI),
            rich(5),
            "replacement transaction underpriced",
        ),
        (
            tx(1, 5, GWEI, GWEI),
            poor(99),
            "insufficient funds for gas * price + value: balance 99, tx cost 21000000000001, overshot 20999999999902",
        ),
        (tx(1, 5, GWEI - 1, 0), rich(5), "transaction underpriced"),
        (
            tx(1, 5, GWEI, 2 * GWEI),
            rich(5),
            "max priority fee per gas higher than max fee per gas",
        ),
        (blob.sign(), rich(5), "intrinsic gas too low"),
    ];
    for (tx, state, words) in cases {
        let error = pool
            .add(tx, TxOrigin::Local, state)
            .unwrap_err()
            .to_string();
        assert!(error.starts_with(words), "{error:?}, expected {words:?}");
    }
    // Enough for one, not for two.
    let two = [tx(2, 5, GWEI, GWEI), tx(2, 6, GWEI, GWEI)];
    let balance = 30_000 * GWEI;
    pool.add(Arc::clone(&two[0]), TxOrigin::Local, poor(balance))
        .unwrap();
    let error = pool
        .add(Arc::clone(&two[1]), TxOrigin::Local, poor(balance))
        .unwrap_err();
    assert!(
        error.to_string().contains("queued cost 21000000000001"),
        "{error}"
    );
    for nonce in 6..13 {
        pool.add(tx(0, nonce, GWEI, GWEI), TxOrigin::Local, rich(5))
            .unwrap();
    }
    let error = pool
        .add(tx(0, 13, GWEI, GWEI), TxOrigin::Local, rich(5))
        .unwrap_err();
    assert!(
        error.to_string().starts_with("account limit exceeded"),
        "{error}"
    );
}

#[test]
fn a_replacement_must_raise_fee_cap_and_tip_by_ten_percent() {
    let table = [
        // fee cap, tip, taken: the old one pays 1,000 and 100
        (1_100, 110, true),
        (1_100, 109, false),
        (1_099, 110, false),
        (2_000, 100, false),
        (1_000, 200, false),
        (3_000, 3_000, true),
    ];
    for (fee_cap, tip, taken) in table {
        let pool = txpool(limits(100));
        let old = tx(0, 0, 1_000 * GWEI, 100 * GWEI);
        add(&pool, &old).unwrap();
        add(&pool, &tx(0, 1, 1_000 * GWEI, 100 * GWEI)).unwrap();
        let new = tx(0, 0, fee_cap * GWEI, tip * GWEI);
        match add(&pool, &new) {
            Ok(added) => {
                assert!(taken && added.is_executable, "{fee_cap} {tip}");
                assert_eq!(added.replaced, Some(old));
                assert_eq!(added.promoted_to_executable, [new]);
            }
            Err(error) => {
                assert!(!taken, "{fee_cap} {tip}: {error}");
                assert!(pool.contains(&old.hash()));
            }
        }
        assert_eq!((pool.len(), pool.stats().executable_count), (2, 2));
    }
}

#[test]
fn a_queued_transaction_becomes_executable_if_a_block_closed_its_nonce_gap_on_admission() {
    let (pool, sender) = (txpool(limits(100)), signer(0).address());
    let mut new = pool.subscribe_new();
    assert!(!add(&pool, &tx(0, 1, 9 * GWEI, GWEI)).unwrap().is_executable);
    pool.advance(&sender, rich(0));
    assert_eq!(pool.pending_nonce(&sender), None);
    pool.advance(&sender, rich(1));
    assert_eq!(pool.pending_nonce(&sender), Some(2));
    assert_eq!(pool.work(BASE_FEE), PoolWork::Ordinary);
    assert_eq!(new.try_recv().unwrap().nonce(), 1);
    // A slower thread brings an older state.
    pool.advance(&sender, rich(0));
    assert_eq!(pool.pending_nonce(&sender), Some(2));
}

#[test]
fn transactions_behind_a_nonce_gap_are_not_executable_until_it_is_filled() {
    let pool = txpool(limits(100));
    let mut new = pool.subscribe_new();
    for nonce in [2, 1, 4] {
        let added = add(&pool, &tx(0, nonce, 9 * GWEI, GWEI)).unwrap();
        assert!(!added.is_executable && added.promoted_to_executable.is_empty());
    }
    assert_eq!(pool.work(BASE_FEE), PoolWork::None);
    assert_eq!(pool.pending_nonce(&signer(0).address()), None);
    assert!(new.try_recv().is_err());
    let added = add(&pool, &tx(0, 0, 9 * GWEI, GWEI)).unwrap();
    assert_eq!(
        added
            .promoted_to_executable
            .iter()
            .map(|tx| tx.nonce())
            .collect::<Vec<_>>(),
        [0, 1, 2]
    );
    assert_eq!(new.try_recv().unwrap().nonce(), 0);
    assert_eq!(pool.work(BASE_FEE), PoolWork::Ordinary);
    assert_eq!(pool.work(9 * BASE_FEE), PoolWork::Ordinary);
    assert_eq!(pool.work(9 * BASE_FEE + 1), PoolWork::None);
    assert_eq!(pool.pending_nonce(&signer(0).address()), Some(3));
    assert_eq!(drain(pool.best(BASE_FEE)).len(), 3);
    let content = pool.content();
    assert_eq!((content[0].pending.len(), content[0].queued.len()), (3, 1));
}

#[test]
fn a_full_pool_evicts_the_cheapest_last_transaction_of_a_sender() {
    let pool = txpool(limits(4));
    let cheap = [tx(0, 0, 9 * GWEI, GWEI), tx(0, 1, 9 * GWEI, GWEI)];
    let dear = tx(1, 0, 9 * GWEI, 5 * GWEI);
    let gapped = tx(2, 3, 9 * GWEI, 8 * GWEI);
    for tx in [&cheap[0], &cheap[1], &dear, &gapped] {
        add(&pool, tx).unwrap();
    }
    // What is queued goes first, however much it pays, but only for something executable.
    assert_eq!(
        add(&pool, &tx(3, 5, 9 * GWEI, GWEI)),
        Err(TxPoolError::Full)
    );
    let added = add(&pool, &tx(3, 0, 9 * GWEI, GWEI)).unwrap();
    assert_eq!(added.evicted, [gapped]);
    // Then the newest of the cheapest.
    assert_eq!(
        add(&pool, &tx(4, 0, 9 * GWEI, GWEI)),
        Err(TxPoolError::Full)
    );
    let added = add(&pool, &tx(4, 0, 9 * GWEI, 2 * GWEI)).unwrap();
    assert_eq!(places(&added.evicted), [(signer(3).address(), 0)]);
    let added = add(&pool, &tx(5, 0, 9 * GWEI, 2 * GWEI)).unwrap();
    assert_eq!(places(&added.evicted), [(signer(0).address(), 1)]);
    // A sender's own last one never goes for one of its later nonces.
    assert_eq!(
        add(&pool, &tx(0, 1, 9 * GWEI, 2 * GWEI)),
        Err(TxPoolError::Full)
    );
    assert_eq!(pool.len(), 4);
}

#[test]
fn client_transactions_are_limited_so_that_those_from_peers_still_fit() {
    // Eight places for clients.
    let pool = txpool(limits(32));
    let client = |from, nonce, tip: u128| {
        let tx = tx(from, nonce, 9 * GWEI, tip * GWEI);
        pool.check_room(tx.raw(), None)?;
        pool.add(tx, TxOrigin::Local, rich(0)).map(drop)
    };
    // Until half of them are taken, everything is.
    client(0, 0, 1).unwrap();
    client(0, 9, 1).unwrap();
    (1..4).for_each(|nonce| client(0, nonce, 1).unwrap());
    // Then nothing behind a gap, and a share for each sender, which leaves one for the next.
    assert_eq!(client(0, 4, 1), Err(TxPoolError::Full));
    assert_eq!(client(1, 1, 1), Err(TxPoolError::Full));
    client(1, 0, 1).unwrap();
    client(1, 1, 1).unwrap();
    assert_eq!(client(1, 2, 1), Err(TxPoolError::Full));
    client(2, 0, 1).unwrap();
    client(3, 0, 1).unwrap();
    // Then only what pays more; what the pool has is refused for that reason.
    let known = tx(3, 0, 9 * GWEI, GWEI);
    assert_eq!(client(4, 0, 1), Err(TxPoolError::Full));
    assert_eq!(client(3, 0, 1), Err(TxPoolError::AlreadyKnown));
    assert_eq!(
        pool.check_new(&known.hash()),
        Err(TxPoolError::AlreadyKnown)
    );
    client(4, 0, 2).unwrap();
    // Peers have accepted theirs already.
    add(&pool, &tx(5, 1, 9 * GWEI, GWEI)).unwrap();
    add(&pool, &tx(5, 0, 9 * GWEI, GWEI)).unwrap();
    // A block makes room again.
    let mined: Vec<Tx> = (0..4).map(|nonce| tx(0, nonce, 9 * GWEI, GWEI)).collect();
    pool.on_block(&mined, &|_| rich(4), BASE_FEE);
    client(6, 0, 1).unwrap();
}

#[test]
fn a_full_pool_admits_a_transaction_that_closes_a_nonce_gap() {
    let pool = txpool(limits(32));
    let cheap = |from, nonce| tx(from, nonce, 9 * GWEI, GWEI);
    for from in 0..8 {
        add(&pool, &cheap(from, 0)).unwrap();
    }
    let (closing, other) = (cheap(8, 0), cheap(9, 0));
    assert_eq!(pool.check_room(closing.raw(), None), Err(TxPoolError::Full));
    add(&pool, &cheap(8, 1)).unwrap();
    pool.check_room(closing.raw(), None).unwrap();
    let local = |tx: &Tx| pool.add(tx.clone(), TxOrigin::Local, rich(0));
    assert_eq!(local(&other), Err(TxPoolError::Full));
    assert_eq!(local(&closing).unwrap().promoted_to_executable.len(), 2);
    assert_eq!(pool.check_room(other.raw(), None), Err(TxPoolError::Full));
}

#[test]
fn a_large_transaction_that_does_not_fit_evicts_nothing() {
    let mut bounds = limits(100);
    bounds.max_bytes = 10_000;
    let pool = txpool(bounds);
    for from in 0..6 {
        add(&pool, &tx(from, 0, 9 * GWEI, u128::from(from + 1) * GWEI)).unwrap();
    }
    let before = (pool.content(), pool.stats());
    let large = |tip: u128| {
        let call = Call {
            input: vec![1; 3_000],
            gas: 1_000_000,
            tip,
            fee_cap: 9 * GWEI,
            ..Call::transfer(9, 0, TO, 1)
        };
        call.sign()
    };
    assert_eq!(add(&pool, &large(3 * GWEI)).err(), Some(TxPoolError::Full));
    assert_eq!((pool.content(), pool.stats()), before);
    let added = add(&pool, &large(7 * GWEI)).unwrap();
    assert!(added.evicted.len() > 2, "{:?}", added.evicted.len());
    assert!(pool.stats().memory_bytes <= 10_000);
}

#[test]
fn transactions_included_in_a_block_leave_the_pool() {
    let pool = txpool(limits(100));
    let own: Vec<Tx> = (0..4).map(|nonce| tx(0, nonce, 9 * GWEI, GWEI)).collect();
    own.iter().for_each(|tx| drop(add(&pool, tx).unwrap()));
    add(&pool, &tx(1, 0, 9 * GWEI, GWEI)).unwrap();
    // The block holds nonce 0, and another nonce 1 than ours.
    let mined = [Arc::clone(&own[0]), tx(0, 1, 8 * GWEI, GWEI)];
    pool.on_block(&mined, &|_| rich(2), BASE_FEE);
    assert_eq!(pool.len(), 3);
    assert!(pool.knows(&own[0].hash()) && pool.knows(&mined[1].hash()));
    assert!(!pool.knows(&own[1].hash()) && !pool.contains(&mined[1].hash()));
    // A straggler of gossip that was checked against an older state.
    let late = add(&pool, &mined[1]).unwrap_err();
    assert!(matches!(late, TxPoolError::NonceTooLow { .. }), "{late}");
    assert_eq!(drain(pool.best(BASE_FEE)).len(), 3);
    // The account was emptied: what it cannot pay goes.
    let poor = SenderState {
        nonce: 3,
        ..SenderState::default()
    };
    pool.on_block(&[Arc::clone(&own[2])], &|_| poor, BASE_FEE);
    assert_eq!(
        places(&drain(pool.best(BASE_FEE))),
        [(signer(1).address(), 0)]
    );
}

#[test]
fn a_transaction_queued_by_a_stale_account_nonce_becomes_executable_at_the_next_block() {
    let pool = txpool(limits(100));
    let own = [0, 1].map(|nonce| tx(0, nonce, 9 * GWEI, GWEI));
    add(&pool, &own[0]).unwrap();
    pool.on_block(&own[..1], &|_| rich(1), BASE_FEE);
    // With the nonce before that block, this one seems to be behind a gap.
    assert!(!add(&pool, &own[1]).unwrap().is_executable);
    pool.on_block(&[], &|_| rich(1), BASE_FEE);
    assert_eq!(pool.work(BASE_FEE), PoolWork::Ordinary);
}

#[test]
fn a_block_is_filled_by_price_and_nonce() {
    let pool = txpool(limits(100));
    let offers = [
        // sender, nonce, fee cap, tip
        (0, 0, 20, 1),
        (0, 1, 20, 9),
        (1, 0, 20, 5),
        (1, 1, 20, 2),
        (2, 0, 6, 5),
        (3, 0, 20, 5),
        (4, 1, 20, 9),
    ];
    for (from, nonce, fee_cap, tip) in offers {
        add(&pool, &tx(from, nonce, fee_cap * GWEI, tip * GWEI)).unwrap();
    }
    let order = |base_fee: u64| -> Vec<(u8, u64)> {
        places(&drain(pool.best(base_fee * BASE_FEE)))
            .into_iter()
            .map(|(sender, nonce)| {
                let i = (0..8).find(|i| signer(*i).address() == sender).unwrap();
                (i, nonce)
            })
            .collect()
    };
    assert_eq!(order(1), [(1, 0), (2, 0), (3, 0), (1, 1), (0, 0), (0, 1)]);
    assert_eq!(order(5), [(1, 0), (3, 0), (1, 1), (0, 0), (0, 1), (2, 0)]);
    assert_eq!(order(7), [(1, 0), (3, 0), (1, 1), (0, 0), (0, 1)]);
    assert_eq!(order(21), []);

    let mut best = pool.best(BASE_FEE);
    let first = best.next().unwrap();
    best.skip_sender(&first, &SenderSkipReason::Bytes);
    assert!(drain(best).iter().all(|tx| tx.sender() != first.sender()));
}

#[test]
fn filling_a_block_looks_at_few_senders() {
    let pool = txpool(TxPoolLimits::default());
    for from in 0..250 {
        add(
            &pool,
            &tx(from, 0, 9 * GWEI, u128::from(from % 7 + 1) * GWEI),
        )
        .unwrap();
    }
    let mut best = pool.best(BASE_FEE);
    best.next().unwrap();
    assert!(best.senders_taken() <= 64, "{}", best.senders_taken());
    assert_eq!(drain(best).len(), 249);
}

#[test]
fn a_new_transaction_wakes_the_listener_only_if_the_pool_had_nothing_executable() {
    let pool = txpool(limits(100));
    let changed = pool.changed();
    let is_woken = || {
        let notified = std::pin::pin!(changed.notified());
        let mut context = Context::from_waker(Waker::noop());
        notified.poll(&mut context).is_ready()
    };
    let mined = tx(0, 0, 9 * GWEI, GWEI);
    add(&pool, &mined).unwrap();
    assert!(is_woken() && !is_woken());
    assert_eq!(pool.work(BASE_FEE), PoolWork::Ordinary);
    add(&pool, &tx(1, 0, 9 * GWEI, GWEI)).unwrap();
    assert!(!is_woken());
    let both = [mined, tx(1, 0, 9 * GWEI, GWEI)];
    pool.on_block(&both, &|_| rich(1), BASE_FEE);
    assert_eq!(pool.work(BASE_FEE), PoolWork::None);
    add(&pool, &tx(2, 0, 9 * GWEI, GWEI)).unwrap();
    assert!(is_woken());
}

#[test]
fn dropped_transactions_have_a_reason() {
    let pool = txpool(limits(3));
    let own: Vec<Tx> = (0..3).map(|from| tx(from, 0, 9 * GWEI, GWEI)).collect();
    own.iter().for_each(|tx| drop(add(&pool, tx).unwrap()));
    let dearer = tx(0, 0, 18 * GWEI, 2 * GWEI);
    add(&pool, &dearer).unwrap();
    add(&pool, &tx(3, 0, 9 * GWEI, 3 * GWEI)).unwrap();
    let reason = |tx: &Tx| pool.dropped(&tx.hash());
    assert_eq!(reason(&own[0]), Some(DropReason::Replaced));
    assert_eq!(reason(&own[2]), Some(DropReason::Evicted));
    let poor = |_| SenderState::default();
    pool.refresh_all_senders(&poor, BASE_FEE);
    assert_eq!(reason(&own[1]), Some(DropReason::InsufficientFunds));
    // In a block, or in the pool again, it is not dropped.
    pool.on_block(&own[..1], &|_| rich(1), BASE_FEE);
    add(&pool, &own[1]).unwrap();
    assert_eq!((reason(&own[0]), reason(&own[1])), (None, None));
    assert_eq!(reason(&own[2]), Some(DropReason::Evicted));
}

#[test]
fn locally_submitted_transactions_that_blocks_passed_over_are_listed() {
    let pool = txpool(limits(100));
    let txs: Vec<Tx> = (0..6).map(|from| tx(from, 0, 9 * GWEI, GWEI)).collect();
    for (tx, origin) in txs.iter().zip([
        TxOrigin::Peer,
        TxOrigin::Local,
        TxOrigin::Returned,
        TxOrigin::Peer,
        TxOrigin::Local,
        TxOrigin::Local,
    ]) {
        pool.add(Arc::clone(tx), origin, rich(0)).unwrap();
    }
    assert!(
        pool.own_transactions_before(pool.reached_arrival(), 9)
            .is_empty()
    );
    // The leader did not receive the first three.
    pool.on_block(&txs[3..5], &|_| rich(1), BASE_FEE);
    assert_eq!(
        pool.own_transactions_before(pool.reached_arrival(), 9),
        txs[1..3]
    );
    assert_eq!(
        pool.own_transactions_before(pool.reached_arrival(), 1),
        txs[1..2]
    );
    assert_eq!(pool.own_transactions_before(u64::MAX, 9).len(), 3);
    // A late one does not set the others back.
    let reached = pool.reached_arrival();
    pool.on_block(&txs[1..2], &|_| rich(1), BASE_FEE);
    assert_eq!(pool.reached_arrival(), reached);
    assert_eq!(pool.own_transactions_before(reached, 9), txs[2..3]);
    // The node of the first has gone, and its client sends it here.
    assert!(pool.check_new(&txs[0].hash()).is_err());
    let both = [0, 2].map(|from| Arc::clone(&txs[from]));
    assert_eq!(pool.own_transactions_before(reached, 9), both);
}

#[test]
fn after_the_head_skips_blocks_every_senders_nonce_is_rechecked() {
    let pool = txpool(limits(1_000));
    for from in 0..200 {
        for nonce in 0..2 {
            add(&pool, &tx(from, nonce, 9 * GWEI, GWEI)).unwrap();
        }
    }
    pool.refresh_all_senders(&|_| rich(1), BASE_FEE);
    assert_eq!(pool.len(), 200);
    let left = drain(pool.best(BASE_FEE));
    assert_eq!(left.len(), 200);
    assert!(left.iter().all(|tx| tx.nonce() == 1));
    pool.refresh_all_senders(&|_| rich(2), BASE_FEE);
    assert!(pool.is_empty());
}

#[test]
fn a_transaction_is_dropped_after_too_many_empty_blocks() {
    let pool = txpool(limits(100));
    add(&pool, &tx(0, 0, 9 * GWEI, GWEI)).unwrap();
    let mut blocks = 0;
    while pool.work(BASE_FEE) != PoolWork::None {
        pool.on_block(&[], &|_| rich(0), BASE_FEE);
        blocks += 1;
        assert!(blocks < 1_000);
    }
    assert!(blocks > 500 && pool.is_empty(), "{blocks}");
    // One that went stale unnoticed goes with the first empty block.
    add(&pool, &tx(1, 0, 9 * GWEI, GWEI)).unwrap();
    pool.on_block(&[], &|_| rich(1), BASE_FEE);
    assert!(pool.is_empty());
}

#[test]
fn a_transaction_that_no_block_can_hold_is_dropped_at_once() {
    let pool = txpool(limits(100));
    let hopeless = tx(0, 0, 9 * GWEI, 2 * GWEI);
    for tx in [
        &hopeless,
        &tx(0, 1, 9 * GWEI, GWEI),
        &tx(1, 0, 9 * GWEI, GWEI),
    ] {
        add(&pool, tx).unwrap();
    }
    let mut best = pool.best(BASE_FEE);
    assert_eq!(best.next(), Some(Arc::clone(&hopeless)));
    let why = TransactionError::LogsTooLong { bytes: 2, limit: 1 };
    best.discard(&hopeless, &why);
    // Its successor waits for another one of its nonce; other senders go on.
    assert_eq!(places(&drain(best)), [(signer(1).address(), 0)]);
    assert!(!pool.contains(&hopeless.hash()));
    assert_eq!((pool.len(), pool.stats().executable_count), (2, 1));
    add(&pool, &tx(0, 0, 9 * GWEI, 3 * GWEI)).unwrap();
    assert_eq!(pool.stats().executable_count, 3);
}

#[test]
fn transactions_put_back_into_the_pool_are_not_announced_to_subscribers() {
    let pool = txpool(limits(100));
    let mut new = pool.subscribe_new();
    let tx = tx(0, 0, 9 * GWEI, GWEI);
    pool.add(Arc::clone(&tx), TxOrigin::Returned, rich(0))
        .unwrap();
    assert!(new.try_recv().is_err());
    assert_eq!(pool.get(&tx.hash()), Some(tx));
}

#[test]
fn transactions_of_an_account_that_lost_its_role_leave_the_pool() {
    let pool = txpool(limits(100));
    let with = |role| SenderState { role, ..rich(0) };
    let waiting = tx(0, 0, 10 * GWEI, GWEI);
    let sender = waiting.sender();
    let refused = pool.add(
        Arc::clone(&waiting),
        TxOrigin::Local,
        with(AccountRole::Nobody),
    );
    let refused = refused.unwrap_err();
    let expected = TransactionError::SenderNotPermitted { sender };
    assert_eq!(refused, TxPoolError::Invalid(expected));
    // A peer with a newer head may have sent it.
    assert!(refused.is_retryable());
    let hash = waiting.hash();
    pool.add(waiting, TxOrigin::Local, with(AccountRole::Sender))
        .unwrap();
    pool.refresh_all_senders(&|_| with(AccountRole::Sender), BASE_FEE);
    assert_eq!(pool.len(), 1);
    pool.refresh_all_senders(&|_| with(AccountRole::Nobody), BASE_FEE);
    assert!(pool.is_empty());
    assert_eq!(pool.dropped(&hash), Some(DropReason::NotPermitted));
}

#[test]
fn a_higher_minimum_base_fee_or_lower_gas_limit_drops_transactions_that_no_longer_qualify() {
    let pool = txpool(limits(100));
    let first = spec(1_000).0.initial_params;
    let (cheap, dear) = (tx(0, 0, 2 * GWEI, GWEI), tx(1, 0, 10 * GWEI, GWEI));
    for tx in [&cheap, &dear] {
        add(&pool, tx).unwrap();
    }
    let base_fee_floor = 5 * GWEI as u64;
    pool.follow_params(ChainParams {
        base_fee_floor,
        ..first
    });
    assert_eq!(pool.dropped(&cheap.hash()), Some(DropReason::Invalid));
    assert_eq!(add(&pool, &cheap).unwrap_err().code(), "underpriced");
    assert!(pool.contains(&dear.hash()));
    pool.follow_params(ChainParams {
        gas_limit: 20_999,
        ..first
    });
    assert!(pool.is_empty());
    pool.follow_params(ChainParams {
        base_fee_floor: 0,
        ..first
    });
    add(&pool, &tx(2, 0, 0, 0)).unwrap();
}

mod timed {
    use super::*;

    #[test]
    fn the_pool_adds_and_yields_more_than_500_transactions_per_second() {
        let txs: Vec<Tx> = (0..40u8)
            .flat_map(|from| (0..50).map(move |nonce| tx(from, nonce, 9 * GWEI, GWEI)))
            .collect();
        let pool = txpool(TxPoolLimits::default());
        let begun = Instant::now();
        txs.iter().for_each(|tx| drop(add(&pool, tx).unwrap()));
        let added = txs.len() as f64 / begun.elapsed().as_secs_f64();
        let begun = Instant::now();
        assert_eq!(drain(pool.best(BASE_FEE)).len(), 2_000);
        let taken = txs.len() as f64 / begun.elapsed().as_secs_f64();
        eprintln!("{added:.0} added/s, {taken:.0} handed out/s");
        // Far below what it does: something quadratic.
        assert!(added > 500.0 && taken > 500.0, "{added:.0} {taken:.0}");
    }
}
