use std::net::Ipv4Addr;

use super::*;

const TIP: u128 = 7;
const FULL: Outcome = Outcome::Full {
    sender: Address::ZERO,
    nonce: 4,
};
const OTHER: ClientAddress = Some(IpAddr::V4(Ipv4Addr::LOCALHOST));

/// Offers batches until one is shed, and returns how many transactions passed.
fn flood(shedder: &mut Shedder, now: Instant, batch: usize) -> usize {
    let before = shedder.in_flight;
    while shedder.decide(now, None, batch) == Pass::All {
        (0..batch).for_each(|_| shedder.enter(None, TIP));
    }
    shedder.in_flight - before
}

fn drain(shedder: &mut Shedder, now: Instant, outcome: Outcome) {
    (0..shedder.in_flight).for_each(|_| shedder.leave(now, None, outcome));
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
    assert_eq!(shedder.decide(now, None, 1), Pass::Above(TIP));
    (0..BURST_TRANSACTIONS).for_each(|_| shedder.enter(None, TIP + 1));
    assert_eq!(shedder.decide(now, None, 1), Pass::Nothing);
    for _ in 0..MIN_LIMIT / 2 {
        assert_eq!(shedder.decide(now, OTHER, 1), Pass::All);
        shedder.enter(OTHER, TIP);
    }
    assert_eq!(shedder.decide(now, OTHER, 1), Pass::Nothing);
}

#[test]
fn a_full_pool_backs_its_client_off_once_for_each_sender() {
    let (mut shedder, now) = overloaded();
    drain(&mut shedder, now, FULL);
    assert_eq!(shedder.decide(now, OTHER, 1), Pass::All);
    assert_eq!(shedder.decide(now, None, BACK_OFF), Pass::Above(TIP));
    assert_eq!(shedder.decide(now, None, 1), Pass::All);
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
    shedder.leave(now, None, FULL);
    let passed = [5, 4, 5].map(|nonce| shedder.follow_nonce(now, Address::ZERO, nonce));
    assert_eq!(passed, [false, true, true]);
}

#[test]
fn a_flood_gets_no_second_call_for_the_reserve() {
    let (mut shedder, now) = overloaded();
    shedder.enter(OTHER, TIP);
    assert!(!shedder.may_use_reserve(None) && shedder.may_use_reserve(OTHER));
    shedder.leave(now, OTHER, FULL);
    assert!(!shedder.may_use_reserve(OTHER));
    shedder.decide(now + WINDOW, OTHER, 1);
    assert!(shedder.may_use_reserve(OTHER));
}
