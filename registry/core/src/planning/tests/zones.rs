//! Zones that fail as a whole.

use std::collections::BTreeMap;

use axolotl_common::Zone;

use super::*;

pub(crate) fn zones(count: usize) -> Vec<Zone> {
    let names = (0..count).map(|number| format!("z{number}"));
    names.map(|name| name.parse().unwrap()).collect()
}

/// Returns how many validators the fullest zone holds.
pub(crate) fn fullest(world: &World) -> usize {
    let mut held = BTreeMap::<Option<&Zone>, usize>::new();
    for number in &world.set {
        let zone = world.nodes.get(number).and_then(|node| node.zone.as_ref());
        *held.entry(zone).or_default() += 1;
    }
    held.into_values().max().unwrap_or_default()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, ..ProptestConfig::default() })]

    /// Zones fail one after the other, each as a whole. As long as a quorum is left elsewhere, as many validators as before
    /// vote in the end, and they are spread as evenly as the other zones allow.
    #[test]
    fn the_validators_of_a_lost_zone_are_replaced_elsewhere(
        n in 4..=9u64,
        count in 4..=7usize,
        failures in prop::collection::vec(0..7usize, 1..4),
    ) {
        let zones = zones(count);
        let mut world = World::in_zones(n, 20, &zones);
        for place in failures {
            let lost = &zones[place % count];
            world.lose(lost);
            let left = world.set.iter().filter(|number| world.speaks(**number)).count();
            // Otherwise the quorum is recovered, which is no matter of the planner.
            prop_assume!(left >= world.quorum());
            let spawned = world.spawned;
            let failed = world.set.len() - left;
            for _ in 0..3 {
                happen(&mut world, &Event::Wait(100))?;
            }
            prop_assert!(world.is_whole(), "without {lost}: {:?}, {:?}", world.set, world.nodes);
            prop_assert_eq!(world.spawned - spawned, failed, "one replacement for each");
            let most = usize::try_from(n).unwrap().div_ceil(count - 1);
            prop_assert!(fullest(&world) <= most, "without {lost}: {:?}", world.nodes);
            world.dark = None;
        }
    }
}

#[test]
fn a_replacement_goes_to_the_zone_that_lost_a_validator() {
    let zones = zones(4);
    let mut world = World::in_zones(4, 10, &zones);
    happen(&mut world, &Event::Stop(2)).unwrap();
    happen(&mut world, &Event::Wait(100)).unwrap();
    assert!(
        world.is_whole() && world.set.contains(&5),
        "{:?}",
        world.set
    );
    assert_eq!(world.nodes[&5].zone, Some(zones[2].clone()));
}

#[test]
fn scaling_down_removes_a_validator_from_the_fullest_zone_first() {
    let zones = zones(3);
    let places = [0, 1, 1, 2].map(|at: usize| zones[at].clone());
    let mut world = World::in_zones(4, 10, &places);
    world.target = 3;
    happen(&mut world, &Event::Wait(100)).unwrap();
    assert_eq!(world.set, [1, 2, 4], "node2 and node3 share a zone");
}
