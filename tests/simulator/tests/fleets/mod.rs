//! A registry that starts and stops the nodes itself, with its whole core: see `sim/fleets.rs` for the faults, and
//! `sim/world/fleet.rs` for the invariants.

use crate::{
    SEEDS, holds,
    quorum_loss::run_all,
    sim::{fleets, outages, run, seeds, world::Setup},
};

/// Events that must occur in this many histories, so that the test covers them.
const MUST_HAPPEN: [&str; 11] = [
    "change never reported",
    "leaving refused",
    "node added",
    "node left",
    "node removed",
    "older blocks fetched",
    "recovery record",
    "registry dies after write 20",
    "registry dies before write 10",
    "scaled",
    "state copied",
];

/// Seeds of registries in a cluster.
const CLUSTERS: u64 = 100;

#[test]
fn the_registry_reaches_the_desired_state_under_random_faults() {
    let (runs, tally) = run_all(SEEDS, fleets::random_fleet);
    println!("{tally:#?}");
    let missing: Vec<&str> = MUST_HAPPEN
        .into_iter()
        .filter(|what| !tally.contains_key(*what))
        .collect();
    assert!(
        (runs as u64) < SEEDS || missing.is_empty(),
        "no run with: {missing:?}"
    );
}

/// A registry acts only with the lease of its cluster, and does no harm with what it signed just before it lost it.
#[test]
fn of_two_registries_in_a_cluster_only_the_lease_holder_acts() {
    let (runs, tally) = run_all(CLUSTERS, fleets::clustered);
    println!("{tally:#?}");
    let happened = |what: &&str| tally.contains_key(*what);
    let wanted = [
        "change never reported",
        "node added",
        "registry unplugged",
        "running node taken for ended",
    ];
    assert!(
        (runs as u64) < CLUSTERS || wanted.iter().all(happened),
        "not all of {wanted:?} happened"
    );
}

/// A thief of the authority's key signs changes all the time: no validator that runs loses its seat, and the one that
/// stopped is replaced all the same.
#[test]
fn a_stolen_authority_key_neither_unseats_live_validators_nor_blocks_replacements() {
    let seeds = seeds(8);
    let traced = seeds.len() == 1;
    for seed in seeds {
        let setup = Setup {
            traced,
            ..fleets::raided(seed)
        };
        match run(setup) {
            Ok(outcome) => assert!(outcome.epochs > 0, "seed {seed}: nobody was replaced"),
            Err((violation, trace)) => panic!("{trace}\nseed {seed}: {violation:?}"),
        }
    }
    holds(6, fleets::few_raided);
    holds(4, crate::sim::thefts::renumbered);
}

#[test]
fn two_successive_failures_on_an_idle_chain_cause_two_replacements_and_no_recovery() {
    for seed in 0..8 {
        match run(fleets::stopped_on_an_idle_chain(seed)) {
            Ok(outcome) => {
                let counts = ["node added", "recovery record"].map(|what| outcome.tally.get(what));
                assert_eq!(counts, [Some(&2), None], "seed {seed}");
            }
            Err((violation, trace)) => panic!("{trace}\nseed {seed}: {violation:?}"),
        }
    }
}

/// A zone that fails as a whole: each of its validators is replaced once, elsewhere. Where it held more of them than may
/// fail, the quorum is recovered.
#[test]
fn the_validators_of_a_lost_zone_are_replaced_in_other_zones() {
    let tally_of = |setup: Setup| {
        let seed = setup.seed;
        match run(setup) {
            Ok(outcome) => outcome.tally,
            Err((violation, trace)) => panic!("{trace}\nseed {seed}: {violation:?}"),
        }
    };
    for seed in 0..8 {
        let setup = fleets::one_zone_of_four(seed);
        let (n, lost) = (setup.n, usize::try_from(seed / 2 % 4).unwrap());
        let validators = (0..n).filter(|node| node % 4 == lost).count();
        let tally = tally_of(setup);
        assert_eq!(tally.get("node added"), Some(&validators), "seed {seed}");
        assert_eq!(tally.get("recovery record"), None, "seed {seed}");
    }
    for seed in 0..4 {
        let tally = tally_of(fleets::larger_zone_of_three(seed));
        assert!(
            tally.contains_key("recovery record"),
            "seed {seed}: {tally:?}"
        );
    }
}

#[test]
fn a_zone_shut_down_for_maintenance_causes_no_halt_and_no_needless_replacement() {
    for seed in 0..6 {
        let tally = crate::outcome(fleets::maintained_zone(seed)).tally;
        assert_eq!(tally.get("node added"), Some(&1), "seed {seed}: {tally:?}");
    }
}

#[test]
fn a_quorum_lost_during_zone_maintenance_is_recovered() {
    for seed in 0..2 {
        let tally = crate::outcome(fleets::quorum_lost_during_maintenance(seed)).tally;
        assert!(
            tally.contains_key("recovery record"),
            "seed {seed}: {tally:?}"
        );
    }
}

#[test]
fn one_failed_validator_gets_exactly_one_replacement() {
    for seed in 0..8 {
        match run(fleets::one_stopped(seed)) {
            Ok(outcome) => assert_eq!(outcome.tally.get("node added"), Some(&1), "seed {seed}"),
            Err((violation, _)) => panic!("seed {seed}: {violation:?}"),
        }
    }
    holds(8, fleets::two_stopped);
    holds(4, fleets::two_frozen_and_no_room);
    holds(4, fleets::scaled_up_and_down);
}

/// Never below a quorum, never beside another change, and in the end all nodes run one release: see `check_restart`,
/// `check_calm` and `is_fleet_whole` in `sim/world/fleet.rs`.
#[test]
fn a_rolling_upgrade_keeps_the_quorum_and_ends_on_one_release_under_random_faults() {
    let seeds = SEEDS / 4;
    let (runs, tally) = run_all(seeds, fleets::random_upgrade);
    println!("{tally:#?}");
    let must_happen = [
        "validator restarted for an upgrade",
        "broken release started",
    ];
    let missing: Vec<&str> = must_happen
        .into_iter()
        .filter(|what| !tally.contains_key(*what))
        .collect();
    assert!(
        (runs as u64) < seeds || missing.is_empty(),
        "no run with: {missing:?}"
    );
    holds(8, fleets::upgraded_while_one_is_frozen);
    holds(8, fleets::upgraded_while_scaled);
}

/// Zones, an upgrade and observers at once: each keeps to what it does alone.
#[test]
fn an_upgrade_across_zones_proceeds_while_observers_scale_with_the_load() {
    let seeds = SEEDS / 4;
    let (runs, tally) = run_all(seeds, fleets::random_operations);
    println!("{tally:#?}");
    let wanted = ["observer added", "validator restarted for an upgrade"];
    let happened = |what: &&str| tally.contains_key(*what);
    assert!(
        (runs as u64) < seeds || wanted.iter().all(happened),
        "not all of {wanted:?} happened"
    );
}

/// As many observers as the load takes, and none of them gets a seat: see `has_observers` in `sim/world/reads.rs` and
/// `check_strangers` in `sim/world/registries.rs`.
#[test]
fn observers_scale_with_the_read_load_under_random_faults() {
    let seeds = SEEDS / 4;
    let (runs, tally) = run_all(seeds, fleets::random_reads);
    println!("{tally:#?}");
    let was_added = tally.contains_key("observer added");
    assert!(
        (runs as u64) < seeds || was_added,
        "no run with an observer"
    );
    for seed in 0..8 {
        match run(fleets::read_for_a_while(seed)) {
            Ok(outcome) => {
                let (added, removed) = ("observer added", "node removed");
                let counts = [added, removed].map(|what| outcome.tally.get(what).copied());
                assert_eq!(counts, [Some(3); 2], "seed {seed}: {:?}", outcome.tally);
            }
            Err((violation, trace)) => panic!("{trace}\nseed {seed}: {violation:?}"),
        }
    }
}

/// See `check_spares` and `has_spares` in `sim/world/spares.rs`.
#[test]
fn the_number_of_spares_is_maintained_under_random_faults() {
    let seeds = SEEDS / 6;
    let (runs, tally) = run_all(seeds, fleets::random_spares);
    println!("{tally:#?}");
    let wanted = ["spare added", "validator restarted for an upgrade"];
    let happened = |what: &&str| tally.contains_key(*what);
    assert!(
        (runs as u64) < seeds || wanted.iter().all(happened),
        "not all of {wanted:?} happened"
    );
    run_all(seeds / 2, |seed| {
        fleets::with_spares(outages::random_outages(seed), 1)
    });
}

/// No node is added for a seat, neither for a replacement nor for a recovery. Seats that changed their zone move back.
#[test]
fn spares_replace_stopped_validators_and_are_replenished() {
    for spares in [1, 2] {
        let (runs, tally) = run_all(4, |seed| fleets::stopped_beside_spares(seed, spares));
        let count = |what| tally.get(what).copied().unwrap_or_default();
        let added = ["node added", "spare added"].map(count);
        assert_eq!(added, [2 * spares * runs; 2], "{tally:#?}");
        assert_eq!(count("recovery record") > 0, spares == 2, "{tally:#?}");
        assert!(runs < 4 || count("seat moved") > 0, "{tally:#?}");
    }
}

#[test]
fn starting_the_registry_revives_the_chain_after_random_outages() {
    let (runs, tally) = run_all(SEEDS, outages::random_outages);
    println!("{tally:#?}");
    let wanted = [
        "reboot",
        "restore",
        "take-over",
        "recovery record",
        "warning: cannot_heal",
    ];
    assert!(
        (runs as u64) < SEEDS || wanted.iter().all(|what| tally.contains_key(*what)),
        "not all of {wanted:?} happened"
    );
}

#[test]
fn the_outage_scenarios_of_the_mutation_tests_pass_when_no_bug_is_injected() {
    for setup in [
        outages::three_stopped,
        outages::two_lost_in_a_reboot,
        outages::restored_after_a_reboot,
        outages::stopped_after_a_restore,
        outages::store_lost,
        outages::refused,
        outages::three_vanished,
        outages::vanished_survivor,
    ] {
        run_all(3, setup);
    }
}

#[test]
fn every_halt_is_reported_with_advice_that_ends_it_when_followed() {
    let seeds = SEEDS / 2;
    let (runs, tally) = run_all(seeds, crate::sim::liveness::lasting_faults);
    println!("{tally:#?}");
    for what in [
        "advice: start_nodes",
        "advice: restart_nodes",
        "advice: check_disks",
        "advice: change_release",
        "advice: check_network",
        "disk woke",
        "recovery record",
    ] {
        assert!(
            (runs as u64) < seeds || tally.contains_key(what),
            "no run with {what}"
        );
    }
}
