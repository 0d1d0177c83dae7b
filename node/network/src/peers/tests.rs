use axolotl_common::{ChainId, ChainRef, Epoch, Hash, Height, KeyPair};

use super::*;
use crate::limits::{
    HEARTBEAT_LATE, PING_INTERVAL, PING_INTERVAL_MAX, PONG_OVERDUE, PONG_OVERDUE_IN_TRANSFER,
};

fn key(seed: u8) -> PublicKey {
    KeyPair::from_seed(&[seed; 32]).public()
}

fn peers(now: Instant) -> Peers {
    Peers::new(key(0), now, 1, Book::new(Vec::new()))
}

fn list(entries: &[(u8, &[&str])]) -> BTreeMap<PublicKey, Vec<String>> {
    let entry = |(seed, addresses): &(u8, &[&str])| {
        (
            key(*seed),
            addresses.iter().map(|a| (*a).to_owned()).collect(),
        )
    };
    entries.iter().map(entry).collect()
}

fn status() -> PeerStatus {
    PeerStatus {
        chain: ChainRef {
            id: ChainId(1),
            genesis_hash: Hash([0; 32]),
        },
        height: Height(0),
        oldest_held_height: Height(1),
        head_hash: Hash([0; 32]),
        epoch: Epoch(0),
        sealed_epoch: None,
        is_unfit_to_vote: false,
        software_version: String::new(),
        receiver_highest_vote: None,
        receiver_sealed_note: None,
    }
}

const A: &str = "/ip4/10.0.0.1/tcp/1";
const B: &str = "/dns4/node1/tcp/2";

fn connection(id: usize) -> ConnectionId {
    ConnectionId::new_unchecked(id)
}

#[test]
fn dials_back_off_between_their_bounds_and_begin_again_with_new_addresses() {
    let start = Instant::now();
    let mut peers = peers(start);
    peers.set_allowed(start, &list(&[(1, &[A])]));
    let mut now = start;
    let mut pauses = Vec::new();
    for _ in 0..8 {
        assert_eq!(peers.take_due_dials(now).len(), 1);
        assert!(peers.take_due_dials(now).is_empty(), "one dial at a time");
        peers.dial_failed(now, &key(1));
        let begin = now;
        while peers.by_key[&key(1)].dial_due_at > now {
            assert!(peers.take_due_dials(now).is_empty());
            now += Duration::from_millis(10);
        }
        pauses.push(now - begin);
    }
    assert!(
        pauses[0] >= DIAL_BACKOFF_MIN && pauses[0] < DIAL_BACKOFF_MIN * 2,
        "{pauses:?}"
    );
    assert!(
        pauses[7] >= DIAL_BACKOFF_MAX && pauses[7] < DIAL_BACKOFF_MAX * 2,
        "{pauses:?}"
    );
    peers.take_due_dials(now);
    peers.dial_failed(now, &key(1));
    peers.set_allowed(now, &list(&[(1, &[A])]));
    assert!(
        peers.take_due_dials(now).is_empty(),
        "the same list changes nothing"
    );
    peers.set_allowed(now, &list(&[(1, &[B])]));
    assert_eq!(
        peers.take_due_dials(now),
        [(key(1), vec![B.parse().unwrap()])]
    );
}

#[test]
fn a_peer_is_connected_after_status_and_pong_and_until_pongs_stop() {
    let start = Instant::now();
    let mut peers = peers(start);
    peers.set_allowed(start, &list(&[(1, &[A])]));
    peers.connected(start, &key(1), connection(1), None);
    peers.pong(start, &key(1), connection(1), Duration::from_millis(1));
    assert_eq!(peers.take_changes(start), []);
    peers.status_received(start, 5, &key(1), status());
    assert_eq!(peers.take_changes(start), [PeerChange::Connected(key(1))]);
    assert_eq!(peers.take_changes(start + PONG_FRESH), []);
    let late = start + PONG_FRESH + Duration::from_millis(1);
    assert_eq!(peers.take_changes(late), [PeerChange::Disconnected(key(1))]);
    peers.pong(late, &key(1), connection(1), Duration::from_millis(1));
    assert_eq!(peers.take_changes(late), [PeerChange::Connected(key(1))]);
    peers.disconnected(late, &key(1), connection(1));
    assert_eq!(peers.take_changes(late), [PeerChange::Disconnected(key(1))]);
}

#[test]
fn a_connection_without_pongs_is_closed_even_if_another_to_the_peer_works() {
    let start = Instant::now();
    let mut peers = peers(start);
    peers.set_allowed(start, &list(&[(1, &[A])]));
    let second = start + Duration::from_secs(1);
    peers.connected(start, &key(1), connection(1), None);
    peers.connected(second, &key(1), connection(2), None);
    let early = start + PONG_OVERDUE - Duration::from_millis(1);
    assert_eq!(peers.take_overdue(early), []);
    peers.pong(early, &key(1), connection(2), Duration::from_millis(1));
    let due = start + PONG_OVERDUE;
    assert_eq!(peers.take_overdue(due), [connection(1)]);
    assert_eq!(peers.take_overdue(due), [], "once");
    assert!(peers.take_due_dials(due).is_empty(), "the other one lives");
    assert!(peers.reaches_validator(&key(1)));
    // The library says later that it is closed.
    peers.disconnected(due, &key(1), connection(1));
    assert_eq!(peers.take_overdue(early + PONG_OVERDUE), [connection(2)]);
    assert!(
        !peers.reaches_validator(&key(1)),
        "whatever the library still holds open"
    );
    let again = early + PONG_OVERDUE + 2 * DIAL_BACKOFF_MIN;
    assert_eq!(
        peers.take_due_dials(again).len(),
        1,
        "whether it is closed by then or not"
    );
}

#[test]
fn statuses_are_exchanged_once_a_second_whichever_side_begins() {
    let start = Instant::now();
    let mut peers = peers(start);
    peers.set_allowed(start, &list(&[(1, &[]), (2, &[])]));
    peers.connected(start, &key(1), connection(1), Some(A.parse().unwrap()));
    peers.connected(start, &key(2), connection(2), None);
    assert_eq!(
        peers.take_due_statuses(start, |_| status()),
        [key(1)],
        "the dialling side begins"
    );
    assert!(peers.take_due_statuses(start, |_| status()).is_empty());
    peers.status_received(start, 5, &key(1), status());
    peers.status_request_ended(start, &key(1));
    assert_eq!(
        peers.take_due_statuses(start + STATUS_DELAY, |_| status()),
        [key(2)]
    );
    peers.status_request_ended(start + STATUS_DELAY, &key(2));
    assert_eq!(
        peers.take_due_statuses(start + STATUS_DELAY * 2, |_| status()),
        [key(2)],
        "again after a failure"
    );
    assert_eq!(
        peers.take_due_statuses(start + STATUS_INTERVAL, |_| status()),
        [key(1)]
    );
}

#[test]
fn only_peers_on_the_allow_list_are_admitted() {
    let start = Instant::now();
    let mut peers = peers(start);
    let (added, removed) = peers.set_allowed(start, &list(&[(0, &[A]), (1, &[A]), (2, &[])]));
    let mut expected = vec![key(1), key(2)];
    expected.sort();
    assert_eq!(
        (added, removed),
        (expected, vec![]),
        "a node does not list itself"
    );
    let (added, removed) = peers.set_allowed(start, &list(&[(2, &[]), (3, &["nonsense"])]));
    assert_eq!((added, removed), (vec![key(3)], vec![key(1)]));
    assert!(!peers.is_admitted(start, &key(1)) && peers.is_admitted(start, &key(3)));
    assert!(peers.take_due_dials(start).is_empty(), "no usable address");
    peers.learn(&key(9), std::iter::once(A.parse().unwrap()));
    assert!(
        !peers.by_key.contains_key(&key(9)),
        "strangers leave no trace"
    );
}

#[test]
fn a_banned_peer_is_admitted_and_dialled_once_its_ban_expires() {
    let start = Instant::now();
    let mut peers = peers(start);
    peers.set_allowed(start, &list(&[(1, &[A])]));
    let ban = peers.charge(start, &key(1), PeerFault::WrongChain).unwrap();
    assert!(!peers.is_admitted(start, &key(1)) && peers.take_due_dials(start).is_empty());
    assert!(peers.is_admitted(start + ban, &key(1)));
    assert_eq!(peers.take_due_dials(start + ban).len(), 1);
}

#[test]
fn learned_addresses_survive_a_restart() {
    let start = Instant::now();
    let mut peers = peers(start);
    peers.set_allowed(start, &list(&[(1, &[])]));
    peers.learn_second_hand(&key(1), "/ip4/10.0.0.9/tcp/9".parse().unwrap());
    peers.connected(start, &key(1), connection(1), None);
    let own = [A, "/ip4/0.0.0.0/tcp/1", B].map(|text| text.parse().unwrap());
    peers.learn(&key(1), own.into_iter());
    peers.learn_second_hand(&key(1), "/ip4/10.0.0.8/tcp/8".parse().unwrap());
    peers.status_received(start, 77, &key(1), status());
    let book = peers.take_book().unwrap();
    assert!(peers.take_book().is_none());
    let mut again = Peers::new(key(0), start, 1, book);
    assert!(
        again.take_due_dials(start).is_empty(),
        "in the book, but not allowed yet"
    );
    again.set_allowed(start, &list(&[(1, &[])]));
    let addresses = vec![A.parse().unwrap(), B.parse().unwrap()];
    assert_eq!(again.take_due_dials(start), [(key(1), addresses)]);
}

#[test]
fn a_dial_uses_no_more_than_the_maximum_of_addresses_per_peer() {
    let start = Instant::now();
    let mut peers = peers(start);
    let many: Vec<_> = (1..100)
        .map(|port| format!("/ip4/10.0.0.1/tcp/{port}"))
        .collect();
    peers.set_allowed(start, &BTreeMap::from([(key(1), many.clone())]));
    peers.learn(&key(1), many.iter().map(|text| text.parse().unwrap()));
    let (_, addresses) = peers.take_due_dials(start).pop().unwrap();
    assert_eq!(addresses.len(), MAX_ADDRESSES_PER_PEER);
}

#[test]
fn only_a_working_connection_that_its_peer_closes_is_evidence_of_an_exit() {
    let start = Instant::now();
    let (second, late) = (start + Duration::from_secs(1), start + PONG_OVERDUE);
    let working = || {
        let mut peers = peers(start);
        peers.set_allowed(start, &list(&[(1, &[A])]));
        peers.connected(start, &key(1), connection(1), None);
        peers.pong(start, &key(1), connection(1), Duration::from_millis(1));
        peers
    };
    let after_redial = |peers: &mut Peers| {
        let now = late + DIAL_BACKOFF_MAX;
        peers.take_due_dials(now);
        peers.take_infos(now).unwrap()[0].closed_by_peer_at
    };

    let mut exited = working();
    exited.closed_by_peer(second, &key(1), connection(1));
    assert_eq!(
        exited.take_infos(second).unwrap()[0].closed_by_peer_at,
        None,
        "no redial yet"
    );
    assert_eq!(after_redial(&mut exited), Some(second));
    exited.connected(late, &key(1), connection(2), None);
    exited.closed_by_peer(late, &key(1), connection(2));
    assert_eq!(
        after_redial(&mut exited),
        None,
        "it accepts connections, and only refuses this node"
    );

    let mut timed_out = working();
    timed_out.closed_by_peer(late, &key(1), connection(1));
    assert_eq!(after_redial(&mut timed_out), None);

    let mut closed_here = working();
    closed_here.disconnected(second, &key(1), connection(1));
    assert_eq!(after_redial(&mut closed_here), None);

    let mut one_of_two = working();
    one_of_two.connected(start, &key(1), connection(2), None);
    one_of_two.closed_by_peer(second, &key(1), connection(1));
    one_of_two.take_overdue(late);
    assert_eq!(after_redial(&mut one_of_two), None);
}

/// Returns peers of which the only one has just exchanged statuses, and pushes changes.
fn resting(now: Instant) -> Peers {
    let mut peers = peers(now);
    peers.set_allowed(now, &list(&[(1, &[A])]));
    peers.connected(now, &key(1), connection(1), None);
    peers.status_sent(&key(1), status());
    peers.status_received(now, 5, &key(1), status());
    peers.set_promised_to_push(&key(1), true);
    peers
}

#[test]
fn a_status_exchange_is_skipped_only_while_both_sides_are_up_to_date() {
    let start = Instant::now();
    let due = start + STATUS_INTERVAL;
    let asks_after = |event: &dyn Fn(&mut Peers)| {
        let mut peers = resting(start);
        event(&mut peers);
        !peers.take_due_statuses(due, |_| status()).is_empty()
    };
    assert!(!asks_after(&|_| {}));
    assert!(asks_after(
        &|peers| peers.set_promised_to_push(&key(1), false)
    ));
    assert!(asks_after(&|peers| peers.ask_all(start)));
    assert!(asks_after(
        &|peers| peers.status_request_ended(start, &key(1))
    ));
    let ahead = PeerStatus {
        height: Height(1),
        ..status()
    };
    assert!(asks_after(&|peers| peers.status_received(
        start,
        5,
        &key(1),
        ahead.clone()
    )));

    let voted = PeerStatus {
        receiver_highest_vote: Some(vec![1_u8].into()),
        ..status()
    };
    assert_eq!(
        resting(start).take_due_statuses(due, |_| voted.clone()),
        [key(1)]
    );
    assert_eq!(
        resting(start).take_due_statuses(start + STATUS_TTL, |_| status()),
        [key(1)]
    );
}

#[test]
fn timers_are_checked_at_their_deadlines_and_every_tick_while_a_peer_is_missing() {
    let start = Instant::now();
    let mut peers = resting(start);
    let due = start + STATUS_INTERVAL;
    assert!((due..=due + TICK).contains(&peers.next_check(start + 5 * TICK)));
    assert_eq!(peers.next_check(due), due + STATUS_INTERVAL);
    let overdue = start + PONG_OVERDUE;
    assert_eq!(peers.next_check(overdue - 3 * TICK), overdue);
    peers.disconnected(due, &key(1), connection(1));
    assert_eq!(peers.next_check(due), due + TICK);
}

#[test]
fn an_active_sync_transfer_extends_the_pong_deadline_for_a_limited_time() {
    let start = Instant::now();
    let mut peers = resting(start);
    let sync_bytes = peers.sync_bytes(&key(1)).unwrap();

    for second in 1..PONG_OVERDUE_IN_TRANSFER.as_secs() {
        let now = start + Duration::from_secs(second);
        sync_bytes.add(16 << 10);
        peers.note_transfers(now);
        assert_eq!(peers.take_overdue(now), [], "after {second} s");
    }
    assert_eq!(
        peers.take_overdue(start + PONG_OVERDUE_IN_TRANSFER),
        [connection(1)]
    );
}

#[test]
fn an_optional_peer_is_no_longer_dialled_after_ten_failed_dials() {
    let mut now = Instant::now();
    let mut peers = peers(now);
    peers.set_allowed(now, &list(&[(1, &[A]), (2, &[A])]));
    peers.set_optional(&BTreeSet::from([key(1)]));
    let mut dialled = Vec::new();
    for _ in 0..100 {
        now += 2 * DIAL_BACKOFF_MAX;
        for (key, _) in peers.take_due_dials(now) {
            peers.dial_failed(now, &key);
            dialled.push(key);
        }
    }
    let count = |seed| dialled.iter().filter(|one| **one == key(seed)).count();
    assert_eq!((count(1), count(2)), (10, 100));
    assert!(peers.is_admitted(now, &key(1)));
    peers.set_optional(&BTreeSet::new());
    assert_eq!(peers.take_due_dials(now + 2 * DIAL_BACKOFF_MAX).len(), 2);
}

const SECOND: Duration = Duration::from_secs(1);

/// Returns peers of which the only one has just answered its first ping.
fn answering(now: Instant) -> Peers {
    let mut peers = resting(now);
    assert_eq!(
        peers.take_due_pings(now),
        [],
        "the connection sends the first one"
    );
    peers.pong(now, &key(1), connection(1), Duration::ZERO);
    assert_eq!(peers.take_changes(now), [PeerChange::Connected(key(1))]);
    peers
}

#[test]
fn a_peer_without_heartbeats_is_pinged_every_second() {
    let mut now = Instant::now();
    let mut peers = answering(now);
    for has_failed in [false, true, false] {
        assert!(peers.next_check(now + 5 * TICK) <= now + PING_INTERVAL);
        assert_eq!(peers.take_due_pings(now + PING_INTERVAL - TICK), []);
        now += PING_INTERVAL;
        assert_eq!(peers.take_due_pings(now), [(key(1), connection(1))]);
        assert_eq!(
            peers.take_due_pings(now + PING_INTERVAL),
            [],
            "one at a time"
        );
        match has_failed {
            true => peers.ping_failed(now, &key(1), connection(1)),
            false => peers.pong(now, &key(1), connection(1), Duration::ZERO),
        }
    }
}

#[test]
fn heartbeats_replace_pings_without_delaying_the_detection_of_a_silent_peer() {
    let mut now = Instant::now();
    let mut peers = answering(now);
    for _ in 0..8 {
        now += SECOND;
        peers.heartbeat(now, &key(1));
        assert_eq!(peers.take_due_pings(now + SECOND), []);
        assert_eq!(peers.take_overdue(now + SECOND), []);
        assert_eq!(peers.take_changes(now + SECOND), []);
    }
    assert_eq!(peers.take_due_pings(now + HEARTBEAT_LATE).len(), 1);
    assert_eq!(peers.take_overdue(now + PONG_OVERDUE - TICK), []);
    assert_eq!(peers.take_overdue(now + PONG_OVERDUE), [connection(1)]);
}

#[test]
fn heartbeats_do_not_keep_a_connection_that_answers_no_ping() {
    let start = Instant::now();
    let mut peers = answering(start);
    let mut now = start;
    let mut pinged = Vec::new();
    while peers.take_overdue(now).is_empty() {
        assert!(now < start + PING_INTERVAL_MAX + PONG_OVERDUE);
        now += SECOND;
        peers.heartbeat(now, &key(1));
        pinged.extend(peers.take_due_pings(now).iter().map(|_| now - start));
    }
    assert_eq!(pinged, [PING_INTERVAL_MAX]);
}

#[test]
fn a_peer_with_two_connections_is_pinged_on_both_despite_its_heartbeats() {
    let start = Instant::now();
    let mut peers = answering(start);
    peers.connected(start, &key(1), connection(2), None);
    peers.pong(start, &key(1), connection(2), Duration::ZERO);
    peers.heartbeat(start + SECOND, &key(1));
    assert_eq!(peers.take_due_pings(start + SECOND).len(), 2);
    assert_eq!(peers.take_overdue(start + PONG_OVERDUE).len(), 2);
}

#[test]
fn a_close_after_steady_heartbeats_counts_as_a_peer_exit_but_not_after_a_delayed_burst() {
    let start = Instant::now();
    let is_exit = |seconds: &[u32]| {
        let mut peers = answering(start);
        for second in seconds {
            peers.heartbeat(start + *second * SECOND, &key(1));
        }
        peers.closed_by_peer(start + 6 * SECOND, &key(1), connection(1));
        peers.by_key[&key(1)].closed_by_peer_at.is_some()
    };
    assert!(is_exit(&[1, 2, 3, 4, 5]));
    assert!(!is_exit(&[1, 6, 6, 6, 6]));
}

#[test]
fn one_side_closes_the_second_connection_to_one_process_while_the_first_one_works() {
    let start = Instant::now();
    let (low, high) = (key(1).min(key(2)), key(1).max(key(2)));
    let closed = |(own, other), processes: [Option<u8>; 2], answered: Instant| {
        let mut peers = Peers::new(own, start, 1, Book::new(Vec::new()));
        for (id, process) in [1, 2].map(connection).into_iter().zip(processes) {
            peers.connected(start, &other, id, None);
            peers.pong(answered, &other, id, Duration::ZERO);
            if let Some(process) = process {
                peers.set_process(&other, id, ProcessId([process; 8]));
            }
        }
        let closed = peers.take_duplicates(start + 3 * SECOND);
        assert_eq!(peers.can_push(&other), !closed.is_empty());
        closed
    };
    let (same, lately) = ([Some(7); 2], start + 2 * SECOND);
    assert_eq!(closed((low, high), same, lately), [connection(2)]);
    assert_eq!(closed((high, low), same, lately), []);
    assert_eq!(closed((low, high), [Some(7), Some(8)], lately), [], "twins");
    assert_eq!(
        closed((low, high), [None; 2], lately),
        [],
        "unknown processes"
    );
    assert_eq!(closed((low, high), same, start), [], "it may be dead");
    assert_eq!(closed((low, high), same, start + SECOND), []);
}

#[test]
fn a_late_validator_counts_as_unheard() {
    let start = Instant::now();
    let peers = answering(start);
    assert!(peers.hears_all_validators(start + HEARTBEAT_LATE + TICK));
    assert!(!peers.hears_all_validators(start + DOUBTED_AFTER + TICK));
}

#[test]
fn reachability_and_silence_checks_count_only_peers_that_are_validators() {
    let start = Instant::now();
    let late = start + DOUBTED_AFTER + TICK;
    // The first peer hangs, and the second is offline.
    let mut peers = answering(start);
    peers.set_allowed(start, &list(&[(1, &[A]), (2, &[A])]));
    for (validators, count, is_reached, is_heard) in [
        (vec![0, 1, 2], 2, true, false),
        (vec![0, 2], 1, false, true),
        (vec![0], 0, false, true),
    ] {
        peers.set_validators(validators.iter().copied().map(key).collect());
        let found = (
            peers.validator_count(),
            peers.reaches_validator(&key(1)),
            peers.hears_all_validators(late),
        );
        assert_eq!(found, (count, is_reached, is_heard), "{validators:?}");
    }
}

#[test]
fn observers_that_never_answer_do_not_delay_the_dial_of_a_validator() {
    let mut now = Instant::now();
    let mut peers = peers(now);
    let all: BTreeMap<_, _> = (1..=200)
        .map(|seed| (key(seed), vec![A.to_owned()]))
        .collect();
    let validator = *all.keys().last().unwrap();
    peers.set_validators(BTreeSet::from([validator]));
    peers.set_allowed(now, &all);
    let mut dialled = BTreeSet::new();
    for _ in 0..all.len().div_ceil(MAX_OBSERVER_DIALS) {
        let mut pending = Vec::new();
        for _ in 0..all.len() {
            pending.extend(peers.take_due_dials(now).into_iter().map(|(key, _)| key));
        }
        assert_eq!(
            (pending[0], pending.len()),
            (validator, 1 + MAX_OBSERVER_DIALS)
        );
        peers.dial_failed(now, &validator);
        now += 2 * DIAL_BACKOFF_MAX;
        assert_eq!(
            peers.take_due_dials(now).len(),
            1,
            "room is left for the validator"
        );
        for key in pending {
            peers.dial_failed(now, &key);
            dialled.insert(key);
        }
        now += 2 * DIAL_BACKOFF_MAX;
    }
    assert_eq!(dialled.len(), all.len(), "each observer had a turn");
}
