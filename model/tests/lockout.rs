//! A thief's starts and ballots: every order of events, and each rule broken on purpose.

use axolotl_model::{
    lockout::{LockoutModel, REGISTRY_IS_OBEYED, SUCCESSOR_IS_OBEYED},
    rules::Mutant,
};
use stateright::{Checker, Model};

#[test]
fn a_key_thief_cannot_make_nodes_stop_obeying_the_rightful_registry() {
    let checker = LockoutModel(Mutant::None).checker().spawn_bfs().join();
    println!("{} states", checker.unique_state_count());
    checker.assert_properties();
}

#[test]
fn disabling_any_safety_rule_lets_a_key_thief_lock_out_the_rightful_registry() {
    for (mutant, property) in [
        (Mutant::PromisedBeforeVeto, REGISTRY_IS_OBEYED),
        (Mutant::TakeOverUnappointed, REGISTRY_IS_OBEYED),
        (Mutant::NumbersJump, SUCCESSOR_IS_OBEYED),
        (Mutant::StartsRatchet, SUCCESSOR_IS_OBEYED),
        (Mutant::ReplacedObeyed, SUCCESSOR_IS_OBEYED),
    ] {
        let checker = LockoutModel(mutant).checker().spawn_bfs().join();
        let history = checker.discovery(property).map(|path| path.into_actions());
        println!("{mutant:?} breaks \"{property}\" after {history:?}");
        assert!(history.is_some(), "{mutant:?} is not caught");
    }
}
