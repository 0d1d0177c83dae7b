//! Motions against a registry that cheats: every sequence of records, and each rule broken on purpose.

use axolotl_model::{
    motions::{Motions, NOT_AFTER_EXPIRY, NOT_AFTER_WITHDRAWAL, ONCE, ONLY_THE_MOTION},
    rules::Mutant,
};
use stateright::{Checker, Model};

#[test]
fn approvals_outlast_swaps_and_are_used_only_once_for_their_motion() {
    let model = Motions {
        mutant: Mutant::None,
    };
    let checker = model.checker().spawn_bfs().join();
    println!("{} states", checker.unique_state_count());
    assert!(checker.is_done());
    checker.assert_properties();
}

#[test]
fn each_rule_of_motions_is_needed() {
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
        let checker = Motions { mutant }.checker().spawn_bfs().join();
        let history = checker.discovery(property).map(|path| path.into_actions());
        println!("{mutant:?}: {history:?}");
        assert!(
            history.is_some(),
            "{mutant:?} does not break \"{property}\""
        );
    }
}
