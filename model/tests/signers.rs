//! Keys that are asked for two decisions of one number: every order of events, and each rule broken on purpose.

use axolotl_model::{
    rules::{Mutant, threshold_is_valid},
    signers::{DECIDES, ONE_DECISION, SignersModel},
};
use stateright::{Checker, Model};

/// Most keys of a world.
const KEYS: usize = 5;

/// Explores each number of keys with each threshold that is valid. Returns those with which a number gets two decisions.
fn split_worlds(mutant: Mutant) -> Vec<(usize, usize)> {
    let worlds = (1..=KEYS).flat_map(|keys| (1..=keys).map(move |threshold| (keys, threshold)));
    let splits = |&(keys, threshold): &(usize, usize)| {
        let model = SignersModel {
            key_count: keys,
            required_signatures: threshold,
            mutant,
        };
        let checker = model.checker().spawn_dfs().join();
        let states = checker.unique_state_count();
        println!("{threshold} of {keys}, {mutant:?}: {states} states");
        checker.assert_any_discovery(DECIDES);
        checker.discovery(ONE_DECISION).is_some()
    };
    let valid = worlds.filter(|(keys, threshold)| threshold_is_valid(mutant, *threshold, *keys));
    valid.filter(splits).collect()
}

#[test]
fn a_valid_threshold_never_signs_two_decisions_with_one_number() {
    assert_eq!(split_worlds(Mutant::None), []);
}

#[test]
fn a_threshold_of_half_the_keys_is_caught() {
    assert_eq!(split_worlds(Mutant::ThresholdOfHalf), [(2, 1), (4, 2)]);
}

#[test]
fn a_signer_that_does_not_store_its_decision_before_signing_is_caught_signing_twice() {
    for mutant in [Mutant::SignerStateless, Mutant::SignedBeforeStored] {
        let split = split_worlds(mutant);
        let is_caught = split.contains(&(1, 1)) && split.contains(&(3, 2));
        assert!(is_caught, "{mutant:?}: {split:?}");
    }
}
