//! A thief's starts and ballots: every order of events, and each rule broken on purpose.

use axolotl_model::{
    lockout::{Lockout, REGISTRY_IS_OBEYED, SUCCESSOR_IS_OBEYED},
    rules::Mutant,
};
use stateright::{Checker, Model};

#[test]
fn a_thief_locks_no_rightful_registry_out() {
    let checker = Lockout(Mutant::None).checker().spawn_bfs().join();
    println!("{} states", checker.unique_state_count());
    checker.assert_properties();
}

#[test]
fn each_broken_rule_locks_a_registry_out() {
    for (mutant, property) in [
        (Mutant::PromisedBeforeVeto, REGISTRY_IS_OBEYED),
        (Mutant::TakeOverUnappointed, REGISTRY_IS_OBEYED),
        (Mutant::NumbersJump, SUCCESSOR_IS_OBEYED),
        (Mutant::StartsRatchet, SUCCESSOR_IS_OBEYED),
        (Mutant::ReplacedObeyed, SUCCESSOR_IS_OBEYED),
    ] {
        let checker = Lockout(mutant).checker().spawn_bfs().join();
        let history = checker.discovery(property).map(|path| path.into_actions());
        println!("{mutant:?} breaks \"{property}\" after {history:?}");
        assert!(history.is_some(), "{mutant:?} is not caught");
    }
}
