use std::time::Duration;

use axolotl_common::{KeyPair, Member, VolumeId};
use proptest::prelude::*;

use super::*;
use crate::types::reason::DeliberateStop;

const RULE: QuorumRule = QuorumRule::Byzantine;

fn zone(number: usize) -> Zone {
    format!("z{number}").parse().unwrap()
}

fn seat(zone: Zone, condition: ValidatorCondition) -> Seat {
    Seat {
        member: Member {
            node_id: NodeId::numbered(1),
            public_key: KeyPair::from_seed(&[1; 32]).public(),
            volume_id: VolumeId([1; 16]),
        },
        node_number: 1,
        zone: Some(zone),
        condition,
        is_leader: false,
        last_seen_at: None,
        was_recently_heard_from: true,
        is_catching_up: false,
        vote_silence: None,
        is_instance_running: Some(true),
        instance_label: None,
    }
}

fn failed(why: NodeStateReason) -> ValidatorCondition {
    ValidatorCondition::Failed {
        why,
        since: Duration::ZERO,
        is_voting: false,
    }
}

/// Returns the best of so many zones for one more validator.
fn best(seats: &[Seat], zones: usize, wanted: usize) -> usize {
    let occupancy = ZoneOccupancy::of(seats, RULE, wanted);
    let rank = |number: &usize| occupancy.rank(Some(&zone(*number)));
    (0..zones).min_by_key(rank).unwrap()
}

#[test]
fn a_replacement_goes_to_the_lost_validators_zone_unless_no_validator_there_responds() {
    let crashed = || failed(NodeStateReason::CrashLoop);
    let stopped = || {
        failed(NodeStateReason::Stopped {
            how: DeliberateStop::ByHand,
        })
    };
    let silent = || failed(NodeStateReason::HeartbeatOverdue);
    let live = || ValidatorCondition::Live;
    let table = [
        (vec![live(), live(), crashed(), live()], 2),
        (vec![live(), live(), live(), stopped()], 3),
        // All others hold one, as many as may fail.
        (vec![live(), live(), silent(), live()], 0),
        (vec![silent(), live(), live(), live()], 1),
    ];
    for (conditions, expected) in table {
        let seats = (0..).zip(conditions);
        let seats: Vec<Seat> = seats.map(|(at, how)| seat(zone(at), how)).collect();
        assert_eq!(best(&seats, 4, 4), expected, "{seats:?}");
    }
    // One of the two is heard: its machine may have failed, not the zone.
    let seats = [
        (0, live()),
        (1, silent()),
        (1, live()),
        (2, live()),
        (3, live()),
    ];
    let seats = seats.map(|(at, how)| seat(zone(at), how));
    assert_eq!(best(&seats, 4, 5), 1);
}

proptest! {
    #[test]
    fn validators_spread_evenly_so_that_with_enough_zones_a_quorum_survives_the_loss_of_a_zone(
        n in 1..20usize,
        zones in 1..8usize,
    ) {
        let mut seats = Vec::new();
        for _ in 0..n {
            let next = best(&seats, zones, n);
            seats.push(seat(zone(next), ValidatorCondition::Live));
        }
        let occupancy = ZoneOccupancy::of(&seats, RULE, n);
        let held = (0..zones).map(|number| occupancy.staying_in(Some(&zone(number))));
        let held: Vec<usize> = held.collect();
        let (least, most) = (held.iter().min().unwrap(), held.iter().max().unwrap());
        prop_assert!(most - least <= 1, "{held:?}");
        let faults = n - RULE.quorum(n);
        prop_assert!(faults * zones < n || *most <= faults, "{held:?}, {faults} may fail");
    }
}
