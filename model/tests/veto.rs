//! The length of the veto: every order of events, and each rule broken on purpose.

use axolotl_model::{
    rules::Mutant,
    veto::{FAILURE_IS_FOUND, NO_EARLY_SEAL, SealVetoModel, VETO_ENDS},
};
use stateright::{Checker, HasDiscoveries, Model};

#[test]
fn a_key_thief_can_make_a_validator_stop_voting_early_only_after_its_peers_have_exited() {
    let checker = SealVetoModel(Mutant::None).checker().spawn_bfs().join();
    println!("{} states", checker.unique_state_count());
    checker.assert_properties();
}

#[test]
fn disabling_any_rule_on_how_long_validators_refuse_to_stop_voting_is_caught() {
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
        let checker = SealVetoModel(mutant).checker();
        let checker = checker
            .finish_when(HasDiscoveries::AnyFailures)
            .spawn_bfs()
            .join();
        let history = checker.discovery(property).map(|path| path.into_actions());
        println!("{mutant:?} breaks \"{property}\" after {history:?}");
        assert!(history.is_some(), "{mutant:?} is not caught");
    }
}
