//! A lost chain that continues from a snapshot file: every order of events, and each rule broken on purpose.

use axolotl_model::{
    restart::{NOBODY_LEAVES, ONE_SIDE, RestartModel},
    rules::Mutant,
};
use stateright::{Checker, Model};

/// Returns the properties that are violated.
fn violated(offline_keys: bool, mutant: Mutant) -> Vec<&'static str> {
    let model = RestartModel {
        has_offline_keys: offline_keys,
        mutant,
    };
    let checker = model.checker().spawn_bfs().join();
    let states = checker.unique_state_count();
    println!("offline keys: {offline_keys}, {mutant:?}: {states} states");
    let found = checker.discoveries().into_keys();
    found
        .filter(|name| model.property(name).expectation.discovery_is_failure())
        .collect()
}

#[test]
fn old_validators_returning_after_a_restart_from_a_snapshot_never_vote_on_both_chains() {
    for offline_keys in [false, true] {
        let model = RestartModel {
            has_offline_keys: offline_keys,
            mutant: Mutant::None,
        };
        let checker = model.checker().spawn_bfs().join();
        assert!(checker.is_done());
        checker.assert_properties();
    }
}

#[test]
fn each_rule_is_needed() {
    for offline_keys in [false, true] {
        for (mutant, property) in [
            (Mutant::RestartAlone, NOBODY_LEAVES),
            (Mutant::RestartStops, NOBODY_LEAVES),
            (Mutant::OldValidatorsReturn, ONE_SIDE),
        ] {
            let found = violated(offline_keys, mutant);
            assert_eq!(found, [property], "{mutant:?}");
        }
    }
}
