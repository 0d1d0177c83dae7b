use std::net::{IpAddr, Ipv4Addr};

use super::*;

const TIP: u128 = 7;
const FULL: InFlightOutcome = InFlightOutcome::Full {
    sender: Address::ZERO,
    nonce: 4,
};

fn path(hops: &[u32]) -> ClientPath {
    let address = |bits: &u32| IpAddr::V4(Ipv4Addr::from_bits(*bits));
    hops.iter().map(address).collect()
}

fn flooder() -> ClientPath {
    path(&[1])
}

fn other() -> ClientPath {
    path(&[2])
}

/// Offers batches until one is shed, and returns how many transactions passed.
fn flood(shedder: &mut LoadShedder, now: Instant, batch: usize) -> usize {
    let before = shedder.transactions_in_flight;
    while shedder.decide(now, flooder(), batch) == SheddingDecision::All {
        (0..batch).for_each(|_| shedder.enter(flooder(), TIP));
    }
    shedder.transactions_in_flight - before
}

fn drain(shedder: &mut LoadShedder, now: Instant, outcome: InFlightOutcome) {
    (0..shedder.transactions_in_flight).for_each(|_| shedder.leave(now, flooder(), outcome));
}

#[test]
fn clients_that_await_each_batch_are_not_shed_while_the_nodes_accept_everything() {
    const BATCH: usize = 50;

    for batches_per_second in [10, 100, 1_000] {
        let mut now = Instant::now();
        let mut shedder = LoadShedder::new(now);

        for sent in 0..2_000 {
            if shedder.transactions_in_flight == 2_000 {
                now += Duration::from_secs(1) / batches_per_second;
                (0..BATCH).for_each(|_| shedder.leave(now, flooder(), InFlightOutcome::Accepted));
            }
            assert_eq!(
                shedder.decide(now, flooder(), BATCH),
                SheddingDecision::All,
                "{sent}"
            );
            (0..BATCH).for_each(|_| shedder.enter(flooder(), TIP));
        }

        // A queue that keeps growing is still shed.
        let max_in_flight = shedder.max_in_flight;
        flood(&mut shedder, now, BATCH);
        assert!(shedder.transactions_in_flight <= max_in_flight + BURST_TRANSACTIONS + BATCH);
    }
}

fn overloaded() -> (LoadShedder, Instant) {
    let now = Instant::now();
    let mut shedder = LoadShedder::new(now);
    flood(&mut shedder, now, 1);
    (shedder, now)
}

#[test]
fn a_burst_of_transactions_is_admitted_once_and_again_only_after_a_calm_interval() {
    for batch in [1, 8, 64, 1_000] {
        let now = Instant::now();
        let mut shedder = LoadShedder::new(now);
        let burst = flood(&mut shedder, now, batch);
        assert!(
            (2_000..=3_000).contains(&burst),
            "{burst} in batches of {batch}"
        );
        drain(&mut shedder, now, InFlightOutcome::Failed);
        assert_eq!(flood(&mut shedder, now, batch), MIN_LIMIT.max(batch));
        drain(&mut shedder, now, InFlightOutcome::Failed);
        assert_eq!(flood(&mut shedder, now + CALM_INTERVAL, batch), burst);
    }
}

#[test]
fn the_limit_on_transactions_in_flight_adapts_to_how_many_the_nodes_accept() {
    let (mut shedder, now) = overloaded();
    let accepted = shedder.transactions_in_flight;
    drain(&mut shedder, now, InFlightOutcome::Accepted);
    assert_eq!(flood(&mut shedder, now + 2 * WINDOW, 1), accepted / 2);
}

#[test]
fn under_overload_higher_tips_and_clients_that_do_not_flood_are_admitted_up_to_a_limit() {
    let (mut shedder, now) = overloaded();
    assert_eq!(
        shedder.decide(now, flooder(), 1),
        SheddingDecision::Above(TIP)
    );
    (0..BURST_TRANSACTIONS).for_each(|_| shedder.enter(flooder(), TIP + 1));
    assert_eq!(shedder.decide(now, flooder(), 1), SheddingDecision::Nothing);
    for _ in 0..MIN_LIMIT / 2 {
        assert_eq!(shedder.decide(now, other(), 1), SheddingDecision::All);
        shedder.enter(other(), TIP);
    }
    assert_eq!(shedder.decide(now, other(), 1), SheddingDecision::Nothing);
}

#[test]
fn each_pool_full_refusal_throttles_only_its_client_for_a_fixed_number_of_transactions() {
    let (mut shedder, now) = overloaded();
    drain(&mut shedder, now, FULL);
    assert_eq!(shedder.decide(now, other(), 1), SheddingDecision::All);
    assert_eq!(
        shedder.decide(now, flooder(), BACK_OFF_TRANSACTIONS),
        SheddingDecision::Above(TIP)
    );
    assert_eq!(shedder.decide(now, flooder(), 1), SheddingDecision::All);
}

#[test]
fn after_a_transaction_is_shed_higher_nonces_of_its_sender_are_shed_too() {
    let (mut shedder, now) = overloaded();
    let passed = [4, 6, 5, 4, 6].map(|nonce| shedder.admit_nonce(now, Address::ZERO, nonce));
    assert_eq!(passed, [true, false, true, true, true]);
    shedder.advance(now + NONCE_TTL);
    assert!(shedder.admit_nonce(now + NONCE_TTL, Address::ZERO, 9));
}

#[test]
fn after_a_full_pool_refuses_a_transaction_higher_nonces_of_its_sender_are_shed() {
    let (mut shedder, now) = overloaded();
    assert!(shedder.admit_nonce(now, Address::ZERO, 4));
    shedder.leave(now, flooder(), FULL);
    let passed = [5, 4, 5].map(|nonce| shedder.admit_nonce(now, Address::ZERO, nonce));
    assert_eq!(passed, [false, true, true]);
}

#[test]
fn a_flooding_client_gets_no_retry_for_the_reserved_slots_of_a_full_pool() {
    let (mut shedder, now) = overloaded();
    shedder.enter(other(), TIP);
    assert!(!shedder.claim_second_call(flooder()) && shedder.claim_second_call(other()));
    shedder.leave(now, other(), FULL);
    assert!(!shedder.claim_second_call(other()));
    shedder.decide(now + WINDOW, other(), 1);
    assert!(shedder.claim_second_call(other()));
}

/// Lets a transaction of a new account find the pool full.
fn find_full(shedder: &mut LoadShedder, now: Instant, client: ClientPath, account: u32) {
    let sender = Address::left_padding_from(&account.to_be_bytes());
    shedder.enter(client, TIP);
    shedder.leave(now, client, InFlightOutcome::Full { sender, nonce: 0 });
}

#[test]
fn a_client_flooding_through_a_relay_node_is_throttled_but_other_named_clients_are_not() {
    for follower in [&[3][..], &[3, 4]] {
        let (mut shedder, now) = overloaded();
        drain(&mut shedder, now, InFlightOutcome::Failed);
        let flooding = path(&[follower, &[8]].concat());
        let neighbour = path(&[follower, &[9]].concat());
        let unnamed = path(follower).unnamed_clients();

        for account in 0..100 {
            find_full(&mut shedder, now, flooding, account);
        }

        for shed in [flooding, unnamed] {
            assert_eq!(shedder.decide(now, shed, 1), SheddingDecision::Above(TIP));
            assert!(!shedder.claim_second_call(shed));
        }
        for _ in 0..8 {
            assert_eq!(shedder.decide(now, neighbour, 1), SheddingDecision::All);
            assert!(shedder.claim_second_call(neighbour));
        }
    }
}

#[test]
fn other_clients_of_a_relay_node_are_admitted_after_one_client_has_used_up_its_share() {
    let (mut shedder, now) = overloaded();
    let flooding = path(&[1, 8]);

    while shedder.decide(now, flooding, 1) == SheddingDecision::All {
        shedder.enter(flooding, TIP);
    }

    assert_eq!(
        shedder.in_flight_by_client.held_through(flooding),
        ALLOWANCE / 2
    );
    assert_eq!(shedder.decide(now, path(&[1, 9]), 8), SheddingDecision::All);
    assert_eq!(shedder.decide(now, other(), 1), SheddingDecision::All);
}

#[test]
fn forged_client_addresses_do_not_evade_throttling_and_their_entries_expire() {
    let (mut shedder, now) = overloaded();
    drain(&mut shedder, now, InFlightOutcome::Failed);
    let offered = 90_000;

    let mut passed = 0;
    for invented in 1..=offered {
        let client = path(&[1, invented]);
        if shedder.decide(now, client, 1) == SheddingDecision::All {
            find_full(&mut shedder, now, client, invented);
            passed += 1;
        }
    }

    // One in nine passes without any forwarded address too. The allowance was paid back.
    assert_eq!(passed, offered as usize / (BACK_OFF_TRANSACTIONS + 1));
    shedder.advance(now + WINDOW);
    assert!(shedder.back_off_by_client.is_empty());
}
