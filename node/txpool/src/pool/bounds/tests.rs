use axolotl_common::limits::DEFAULT_GAS_LIMIT;
use axolotl_test_chain::GWEI;

use super::*;
use crate::{
    AddTransactionOutcome, TxPoolError, TxPoolLimits,
    heavy_senders::HEAVY_PLACES,
    tests::{BASE_FEE, limits, rich, tx},
};

fn transfer(from: u8, nonce: u64) -> Tx {
    tx(from, nonce, 9 * GWEI, GWEI)
}

fn add(
    pool: &mut Pool,
    origin: TxOrigin,
    from: u8,
    nonce: u64,
) -> Result<AddTransactionOutcome, TxPoolError> {
    pool.add(transfer(from, nonce), origin, rich(0))
}

#[test]
fn client_transactions_behind_a_nonce_gap_cannot_fill_the_pool() {
    // Four places for executable transactions, and four for others.
    let mut pool = Pool::new(limits(16), BASE_FEE);
    for nonce in 1..=4 {
        add(&mut pool, TxOrigin::Local, 0, nonce).unwrap();
    }
    assert_eq!(
        add(&mut pool, TxOrigin::Local, 0, 5),
        Err(TxPoolError::Full)
    );
    assert_eq!(
        add(&mut pool, TxOrigin::Local, 1, 1),
        Err(TxPoolError::Full)
    );
    // Others are served, and what a peer has accepted has a place.
    add(&mut pool, TxOrigin::Local, 1, 0).unwrap();
    add(&mut pool, TxOrigin::Peer, 2, 1).unwrap();
    let closed = add(&mut pool, TxOrigin::Local, 0, 0).unwrap();
    assert_eq!(closed.promoted_to_executable.len(), 5);
}

#[test]
fn queued_transactions_of_peers_make_room_before_those_of_clients() {
    let mut pool = Pool::new(limits(8), BASE_FEE);
    // The oldest and dearest one, which would stay longest among equals.
    let of_peer = tx(0, 1, 9 * GWEI, 5 * GWEI);
    pool.add(of_peer.clone(), TxOrigin::Peer, rich(0)).unwrap();
    add(&mut pool, TxOrigin::Local, 1, 1).unwrap();
    add(&mut pool, TxOrigin::Peer, 2, 1).unwrap();
    assert!(pool.adopt(&transfer(2, 1).hash()));
    for nonce in 0..5 {
        add(&mut pool, TxOrigin::Peer, 3, nonce).unwrap();
    }
    let added = add(&mut pool, TxOrigin::Peer, 4, 0).unwrap();
    assert_eq!(added.evicted, [of_peer]);
}

#[test]
fn only_old_transactions_behind_a_gap_expire() {
    let mut pool = Pool::new(limits(32), BASE_FEE);
    for nonce in [0, 2] {
        add(&mut pool, TxOrigin::Local, 0, nonce).unwrap();
    }
    pool.expire(QUEUED_TTL);
    add(&mut pool, TxOrigin::Local, 0, 3).unwrap();
    pool.expire(2 * QUEUED_TTL - Duration::from_secs(1));
    assert_eq!(pool.len(), 3);
    pool.expire(2 * QUEUED_TTL);
    assert_eq!(pool.by_arrival(), [transfer(0, 0), transfer(0, 3)]);
    let reason = pool.dropped(&transfer(0, 2).hash());
    assert_eq!(reason, Some(DropReason::Expired));
    pool.expire(3 * QUEUED_TTL);
    assert_eq!(pool.by_arrival(), [transfer(0, 0)]);
    assert_eq!(pool.stats().executable_count, 1);
}

#[test]
fn pool_capacity_scales_with_the_gas_limit_up_to_the_memory_limit() {
    let fixed = limits(16);
    let growing = TxPoolLimits {
        max_gas_scaled_extra_bytes: 2 * fixed.max_bytes,
        ..fixed
    };
    let [mut fixed, mut growing] = [fixed, growing].map(|limits| Pool::new(limits, BASE_FEE));
    for (percent, places, max_count) in [
        (50, 4, 16),
        (100, 4, 16),
        (200, 8, 32),
        (900, 12, 48),
        (100, 4, 48),
    ] {
        let gas_limit = DEFAULT_GAS_LIMIT * percent / 100;
        growing.follow_gas_limit(gas_limit);
        assert_eq!(
            (
                growing.room().client_tx_capacity,
                growing.effective_limits.max_transactions
            ),
            (places, max_count)
        );
        fixed.follow_gas_limit(gas_limit);
        assert_eq!(fixed.room().client_tx_capacity, 4);
    }
}

fn at(address: u8) -> TxOrigin {
    let address = std::net::IpAddr::from([10, 0, 0, address]);
    TxOrigin::Client(ClientPath::from_iter([address]))
}

/// A pool with 64 places for clients, and 32 in reserve.
fn roomy() -> Pool {
    let limits = TxPoolLimits {
        max_per_sender: 256,
        max_nonce_gap: 256,
        ..limits(256)
    };
    Pool::new(limits, BASE_FEE)
}

/// Sends a sender's nonces from `first` until one is refused, and returns how many were accepted.
fn fill(pool: &mut Pool, origin: TxOrigin, from: u8, first: u64) -> usize {
    let accepted = |nonce: &u64| add(pool, origin, from, *nonce).is_ok();
    (first..).take_while(accepted).count()
}

#[test]
fn a_flood_of_equally_priced_transactions_from_one_ip_does_not_lock_out_another() {
    for senders in [1, 2, 7, 200] {
        let mut pool = roomy();
        let flooded: usize = (0..senders)
            .map(|from| fill(&mut pool, at(1), from, 0))
            .sum();
        assert!(flooded <= 64 + 32, "{senders} senders: {flooded}");
        let got = fill(&mut pool, at(2), 250, 0);
        assert!(got >= 5, "{senders} senders: {got}");
        assert_eq!(pool.len(), flooded + got, "nothing is evicted");

        // A block takes those and nothing of the flood.
        let mined: Vec<Tx> = (0..got as u64).map(|nonce| transfer(250, nonce)).collect();
        pool.on_block(&mined, &|_| rich(got as u64), BASE_FEE);
        assert_eq!(fill(&mut pool, at(2), 251, 0), got, "{senders} senders");
    }
}

#[test]
fn a_sender_above_its_quota_gets_no_reserved_slots_but_others_at_its_ip_do() {
    let mut pool = roomy();
    for (from, nonce) in (0..2).flat_map(|from| (0..40).map(move |nonce| (from, nonce))) {
        add(&mut pool, TxOrigin::Peer, from, nonce).unwrap();
    }
    assert_eq!(fill(&mut pool, at(1), 0, 40), 0);
    assert_eq!(fill(&mut pool, at(1), 2, 0), 7);
}

#[test]
fn senders_of_slow_transactions_share_a_small_quota_of_pool_slots() {
    let mut pool = Pool::new(TxPoolLimits::default(), BASE_FEE);
    for from in 0..2 {
        add(&mut pool, at(1), from, 0).unwrap();
    }
    // This node found one heavy, and a leader the other.
    pool.mark_heavy(&transfer(0, 0).hash());
    pool.limit_heavy_sender(&transfer(1, 0).hash());
    let share = HEAVY_PLACES / 2;
    for from in 0..2 {
        assert_eq!(fill(&mut pool, at(1), from, 1), share - 1);
    }
    add(&mut pool, TxOrigin::Peer, 1, share as u64).unwrap();

    // The bound outlasts the heavy transaction, and ends with an ordinary one.
    pool.on_block(&[transfer(0, 0)], &|_| rich(1), BASE_FEE);
    assert_eq!(fill(&mut pool, at(1), 0, share as u64), 1);
    pool.on_block(&[transfer(0, 1)], &|_| rich(2), BASE_FEE);
    for nonce in share + 1..2 * HEAVY_PLACES {
        add(&mut pool, at(1), 0, nonce as u64).unwrap();
    }
}
