use std::net::{IpAddr, Ipv4Addr};

use super::*;

const TIP: u128 = 7;
const FULL: Outcome = Outcome::Full {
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
fn flood(shedder: &mut Shedder, now: Instant, batch: usize) -> usize {
    let before = shedder.in_flight;
    while shedder.decide(now, flooder(), batch) == Pass::All {
        (0..batch).for_each(|_| shedder.enter(flooder(), TIP));
    }
    shedder.in_flight - before
}

fn drain(shedder: &mut Shedder, now: Instant, outcome: Outcome) {
    (0..shedder.in_flight).for_each(|_| shedder.leave(now, flooder(), outcome));
}

#[test]
fn clients_that_await_each_batch_are_not_shed_while_the_nodes_accept_everything() {
    const BATCH: usize = 50;

    for batches_per_second in [10, 100, 1_000] {
        let mut now = Instant::now();
        let mut shedder = Shedder::new(now);

        for sent in 0..2_000 {
            if shedder.in_flight == 2_000 {
                now += Duration::from_secs(1) / batches_per_second;
                (0..BATCH).for_each(|_| shedder.leave(now, flooder(), Outcome::Accepted));
            }
            assert_eq!(shedder.decide(now, flooder(), BATCH), Pass::All, "{sent}");
            (0..BATCH).for_each(|_| shedder.enter(flooder(), TIP));
        }

        // A queue that keeps growing is still shed.
        let max_in_flight = shedder.max_in_flight;
        flood(&mut shedder, now, BATCH);
        assert!(shedder.in_flight <= max_in_flight + BURST_TRANSACTIONS + BATCH);
    }
}

fn overloaded() -> (Shedder, Instant) {
    let now = Instant::now();
    let mut shedder = Shedder::new(now);
    flood(&mut shedder, now, 1);
    (shedder, now)
}

#[test]
fn a_burst_passes_once_for_each_overload() {
    for batch in [1, 8, 64, 1_000] {
        let now = Instant::now();
        let mut shedder = Shedder::new(now);
        let burst = flood(&mut shedder, now, batch);
        assert!(
            (2_000..=3_000).contains(&burst),
            "{burst} in batches of {batch}"
        );
        drain(&mut shedder, now, Outcome::Failed);
        assert_eq!(flood(&mut shedder, now, batch), MIN_LIMIT.max(batch));
        drain(&mut shedder, now, Outcome::Failed);
        assert_eq!(flood(&mut shedder, now + CALM_INTERVAL, batch), burst);
    }
}

#[test]
fn the_limit_follows_what_nodes_accept() {
    let (mut shedder, now) = overloaded();
    let accepted = shedder.in_flight;
    drain(&mut shedder, now, Outcome::Accepted);
    assert_eq!(flood(&mut shedder, now + 2 * WINDOW, 1), accepted / 2);
}

#[test]
fn higher_tips_and_other_clients_pass_within_bounds() {
    let (mut shedder, now) = overloaded();
    assert_eq!(shedder.decide(now, flooder(), 1), Pass::Above(TIP));
    (0..BURST_TRANSACTIONS).for_each(|_| shedder.enter(flooder(), TIP + 1));
    assert_eq!(shedder.decide(now, flooder(), 1), Pass::Nothing);
    for _ in 0..MIN_LIMIT / 2 {
        assert_eq!(shedder.decide(now, other(), 1), Pass::All);
        shedder.enter(other(), TIP);
    }
    assert_eq!(shedder.decide(now, other(), 1), Pass::Nothing);
}

#[test]
fn a_full_pool_backs_its_client_off_once_for_each_sender() {
    let (mut shedder, now) = overloaded();
    drain(&mut shedder, now, FULL);
    assert_eq!(shedder.decide(now, other(), 1), Pass::All);
    assert_eq!(
        shedder.decide(now, flooder(), BACK_OFF_TRANSACTIONS),
        Pass::Above(TIP)
    );
    assert_eq!(shedder.decide(now, flooder(), 1), Pass::All);
}

#[test]
fn a_nonce_behind_a_shed_one_is_shed_too() {
    let (mut shedder, now) = overloaded();
    let passed = [4, 6, 5, 4, 6].map(|nonce| shedder.follow_nonce(now, Address::ZERO, nonce));
    assert_eq!(passed, [true, false, true, true, true]);
    shedder.advance(now + NONCE_TTL);
    assert!(shedder.follow_nonce(now + NONCE_TTL, Address::ZERO, 9));
}

#[test]
fn a_nonce_behind_one_that_a_node_refused_is_shed() {
    let (mut shedder, now) = overloaded();
    assert!(shedder.follow_nonce(now, Address::ZERO, 4));
    shedder.leave(now, flooder(), FULL);
    let passed = [5, 4, 5].map(|nonce| shedder.follow_nonce(now, Address::ZERO, nonce));
    assert_eq!(passed, [false, true, true]);
}

#[test]
fn a_flood_gets_no_second_call_for_the_reserve() {
    let (mut shedder, now) = overloaded();
    shedder.enter(other(), TIP);
    assert!(!shedder.claim_second_call(flooder()) && shedder.claim_second_call(other()));
    shedder.leave(now, other(), FULL);
    assert!(!shedder.claim_second_call(other()));
    shedder.decide(now + WINDOW, other(), 1);
    assert!(shedder.claim_second_call(other()));
}

/// Lets a transaction of a new account find the pool full.
fn find_full(shedder: &mut Shedder, now: Instant, client: ClientPath, account: u32) {
    let sender = Address::left_padding_from(&account.to_be_bytes());
    shedder.enter(client, TIP);
    shedder.leave(now, client, Outcome::Full { sender, nonce: 0 });
}

#[test]
fn a_flood_at_a_follower_backs_off_without_its_neighbours() {
    for follower in [&[3][..], &[3, 4]] {
        let (mut shedder, now) = overloaded();
        drain(&mut shedder, now, Outcome::Failed);
        let flooding = path(&[follower, &[8]].concat());
        let neighbour = path(&[follower, &[9]].concat());
        let unnamed = path(follower).unnamed_clients();

        for account in 0..100 {
            find_full(&mut shedder, now, flooding, account);
        }

        for shed in [flooding, unnamed] {
            assert_eq!(shedder.decide(now, shed, 1), Pass::Above(TIP));
            assert!(!shedder.claim_second_call(shed));
        }
        for _ in 0..8 {
            assert_eq!(shedder.decide(now, neighbour, 1), Pass::All);
            assert!(shedder.claim_second_call(neighbour));
        }
    }
}

#[test]
fn a_follower_beyond_its_share_still_passes_its_other_clients() {
    let (mut shedder, now) = overloaded();
    let flooding = path(&[1, 8]);

    while shedder.decide(now, flooding, 1) == Pass::All {
        shedder.enter(flooding, TIP);
    }

    assert_eq!(
        shedder.in_flight_by_client.held_through(flooding),
        ALLOWANCE / 2
    );
    assert_eq!(shedder.decide(now, path(&[1, 9]), 8), Pass::All);
    assert_eq!(shedder.decide(now, other(), 1), Pass::All);
}

#[test]
fn invented_addresses_do_not_end_a_back_off_and_are_forgotten() {
    let (mut shedder, now) = overloaded();
    drain(&mut shedder, now, Outcome::Failed);
    let offered = 90_000;

    let mut passed = 0;
    for invented in 1..=offered {
        let client = path(&[1, invented]);
        if shedder.decide(now, client, 1) == Pass::All {
            find_full(&mut shedder, now, client, invented);
            passed += 1;
        }
    }

    // One in nine passes without any forwarded address too. The allowance was paid back.
    assert_eq!(passed, offered as usize / (BACK_OFF_TRANSACTIONS + 1));
    shedder.advance(now + WINDOW);
    assert!(shedder.back_off.is_empty());
}
