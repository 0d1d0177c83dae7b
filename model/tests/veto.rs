//! The length of the veto: every order of events, and each rule broken on purpose.

use axolotl_model::{
    rules::Mutant,
    veto::{FAILURE_IS_FOUND, NO_EARLY_SEAL, SealVeto, VETO_ENDS},
};
use stateright::{Checker, HasDiscoveries, Model};

#[test]
fn a_thief_gets_an_early_seal_only_after_exits() {
    let checker = SealVeto(Mutant::None).checker().spawn_bfs().join();
    println!("{} states", checker.unique_state_count());
    checker.assert_properties();
}

#[test]
fn each_broken_rule_of_the_veto_is_caught() {
    for (mutant, property) in [
        (Mutant::SilenceIsExit, NO_EARLY_SEAL),
        (Mutant::ExitsAtOnce, NO_EARLY_SEAL),
        (Mutant::RelayedCountsAsExited, NO_EARLY_SEAL),
        (Mutant::OneExitSuffices, NO_EARLY_SEAL),
        (Mutant::LoneWitness, NO_EARLY_SEAL),
        (Mutant::StaleWitness, NO_EARLY_SEAL),
        (Mutant::ContactIgnored, NO_EARLY_SEAL),
        (Mutant::SealedKeepsContact, VETO_ENDS),
        (Mutant::HeartbeatReplayed, VETO_ENDS),
        (Mutant::MissedHeartbeatStaysIdle, FAILURE_IS_FOUND),
    ] {
        let checker = SealVeto(mutant).checker();
        let checker = checker
            .finish_when(HasDiscoveries::AnyFailures)
            .spawn_bfs()
            .join();
        let history = checker.discovery(property).map(|path| path.into_actions());
        println!("{mutant:?} breaks \"{property}\" after {history:?}");
        assert!(history.is_some(), "{mutant:?} is not caught");
    }
}
