//! Motions against a registry that cheats: every sequence of records, and each rule broken on purpose.

use axolotl_model::{
    motions::{MotionsModel, NOT_AFTER_EXPIRY, NOT_AFTER_WITHDRAWAL, ONCE, ONLY_THE_MOTION},
    rules::Mutant,
};
use stateright::{Checker, Model};

#[test]
fn owner_approvals_survive_validator_replacements_and_enact_only_the_approved_change_once() {
    let model = MotionsModel {
        mutant: Mutant::None,
    };
    let checker = model.checker().spawn_bfs().join();
    println!("{} states", checker.unique_state_count());
    assert!(checker.is_done());
    checker.assert_properties();
}

#[test]
fn disabling_any_safety_rule_lets_the_registry_misuse_a_change_that_owners_approved() {
    for (mutant, property) in [
        (Mutant::MotionKeepsGovernance, ONCE),
        (Mutant::RestartKeepsGovernance, ONCE),
        (Mutant::RestartKeepsGovernance, NOT_AFTER_WITHDRAWAL),
        (Mutant::GovernanceCounted, ONCE),
        (Mutant::WithdrawalKeepsGovernance, NOT_AFTER_WITHDRAWAL),
        (Mutant::MotionNeverExpires, NOT_AFTER_EXPIRY),
        (Mutant::MotionMovesSeats, ONLY_THE_MOTION),
        (Mutant::MotionBarsAnybody, ONLY_THE_MOTION),
    ] {
        let checker = MotionsModel { mutant }.checker().spawn_bfs().join();
        let history = checker.discovery(property).map(|path| path.into_actions());
        println!("{mutant:?}: {history:?}");
        assert!(
            history.is_some(),
            "{mutant:?} does not break \"{property}\""
        );
    }
}
