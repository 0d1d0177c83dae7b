use axolotl_common::{Epoch, Hash};

use super::*;
use crate::test_support::{key, set};

/// Way from each validator, 1 to 4, to the middle of the network, in milliseconds.
const WAYS: [u64; 4] = [40, 0, 20, 80];
const EXECUTION: u64 = 7;

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn way(from: u8, to: u8) -> u64 {
    let of = |number: u8| WAYS[usize::from(number) - 1];
    if from == to { 0 } else { of(from) + of(to) }
}

fn prevote(height: u64, validator: u8) -> Vote {
    Vote {
        epoch: Epoch(0),
        height: Height(height),
        round: Round(0),
        kind: VoteKind::Prevote,
        block_hash: Some(Hash([1; 32])),
        validator: key(validator).public(),
    }
}

/// What validator `me` measures while each of these leads for 100 blocks, one after the other.
fn measured(me: u8, leaders: &[u8]) -> ValidatorLatencies {
    let set = set(0, &[1, 2, 3, 4]);
    let mut latencies = ValidatorLatencies::new(key(me).public());
    let others = (1..=4).filter(|other| *other != me);
    let round_trips: Vec<_> = others
        .map(|other| (key(other).public(), ms(2 * way(me, other))))
        .collect();
    latencies.note_round_trips(&round_trips, &set);
    for (term, leader) in (0..).zip(leaders) {
        for block in 0..100 {
            let height = 100 * term + block + 1;
            let sent = ms(1_000 * height);
            let place = (Height(height), Round(0));
            let arrives = sent + ms(way(*leader, me));
            latencies.note_proposal(arrives, place, key(*leader).public());
            for voter in 1..=4 {
                // Each tenth packet is sent again much later.
                let again = if (height + u64::from(voter)).is_multiple_of(10) {
                    400
                } else {
                    0
                };
                let executed = if voter == *leader { 0 } else { EXECUTION };
                let took = way(*leader, voter) + executed + way(voter, me) + again;
                latencies.note_vote(sent + ms(took), &prevote(height, voter));
            }
        }
    }
    latencies
}

#[test]
fn a_distant_leader_names_the_validator_with_the_lowest_quorum_latency_as_successor() {
    let set = set(0, &[1, 2, 3, 4]);
    let everybody = |_: &PublicKey| true;
    for me in 1..=4 {
        let latencies = measured(me, &[1, 2, 3, 4]);
        let named = latencies.faster_successor(&set, everybody);
        let expected = (me != 2).then(|| key(2).public());
        assert_eq!(named, expected, "{me}: {latencies:?}");
        for leader in 1..=4 {
            let mut ways: Vec<u64> = (1..=4)
                .filter(|k| *k != leader)
                .map(|k| way(leader, k))
                .collect();
            ways.sort_unstable();
            let (expected, reach) = (
                ms(ways[1] + EXECUTION),
                latencies.quorum_latency(&key(leader).public(), &set),
            );
            let off = reach.unwrap().abs_diff(expected);
            assert!(
                off < ms(20),
                "{me} takes {reach:?} for the {expected:?} of {leader}"
            );
        }
    }
}

#[test]
fn an_absent_or_unmeasured_validator_is_not_named_as_successor() {
    let set = set(0, &[1, 2, 3, 4]);
    let absent = key(2).public();
    let latencies = measured(4, &[1, 2, 3, 4]);
    let named = latencies.faster_successor(&set, |key| *key != absent);
    // Both of the others are as good.
    let others = [1, 3].map(|other| Some(key(other).public()));
    assert!(others.contains(&named), "{named:?}");
    // The others have not led yet, or this node has not.
    assert_eq!(measured(4, &[4]).faster_successor(&set, |_| true), None);
    assert_eq!(
        measured(4, &[1, 2, 3]).faster_successor(&set, |_| true),
        None
    );
    let alone = crate::test_support::set(0, &[4]);
    assert_eq!(measured(4, &[4]).faster_successor(&alone, |_| true), None);
}

#[test]
fn one_byzantine_validator_of_four_cannot_raise_the_quorum_round_trip() {
    let set = set(0, &[1, 2, 3, 4]);
    let mut latencies = ValidatorLatencies::new(key(1).public());
    assert_eq!(latencies.quorum_round_trip(&set), Duration::ZERO);
    let found = [(2, 40), (3, 80), (4, 60_000), (9, 1)];
    let found = found.map(|(peer, took)| (key(peer).public(), ms(took)));
    latencies.note_round_trips(&found, &set);
    assert_eq!(latencies.quorum_round_trip(&set), ms(80));
    assert_eq!(latencies.round_trip(&key(4).public()), MAX_ROUND_TRIP);
    assert_eq!(
        latencies.round_trip(&key(9).public()),
        Duration::ZERO,
        "no validator"
    );
}

#[test]
fn measurements_of_validators_that_left_the_set_are_dropped() {
    let mut latencies = measured(1, &[1, 2, 3, 4]);
    let (round_trip, vote) = latencies.round_trip_and_prevote_delay(&key(2).public());
    assert_eq!(round_trip, Some(ms(80)));
    // From 4 by way of 2, rather than straight.
    assert_eq!(vote, Some(ms(80 + EXECUTION + 40 - 120)));
    latencies.retain_validators(&set(1, &[1, 2]));
    assert_eq!(latencies.prevote_delays_by_leader.len(), 2);
    assert!(
        latencies
            .prevote_delays_by_leader
            .values()
            .all(|votes| votes.len() == 2)
    );
    assert_eq!(latencies.round_trip_times.len(), 1);
    assert!(latencies.recent_proposals.len() <= MAX_TIMED_PROPOSALS);
}
