//! Registry replicas: every order of failovers, restores and late calls, and each rule broken on purpose.

use std::{env, fmt::Debug};

use axolotl_model::{
    failover::{EtcdRestoreScenario, FailoverModel, ONE_RECORD},
    late_calls::{
        GENERATIONS_GROW, KEPT_DATA_EXISTS, LateCallsModel, NODE_IS_RESTARTED, NOTHING_IS_LEFT,
        VALIDATOR_IS_KEPT,
    },
    rules::Mutant,
};
use stateright::{Checker, HasDiscoveries, Model};

/// Terms of a history; `AXOLOTL_MODEL_LARGE=1` adds one.
const TERMS: u8 = 4;

fn holds<M: Model + Debug>(checker: &impl Checker<M>)
where
    M::State: Debug + Clone + PartialEq,
    M::Action: Debug + Clone + PartialEq,
{
    let states = checker.unique_state_count();
    println!("{:?}: {states} states", checker.model());
    checker.assert_properties();
}

/// Checks that the chain forks, and prints how.
fn forks(restores: EtcdRestoreScenario, mutant: Mutant) {
    let builder = FailoverModel {
        max_leadership_terms: TERMS,
        restore_scenario: restores,
        mutant,
    }
    .checker();
    let builder = builder.finish_when(HasDiscoveries::AnyFailures);
    let checker = builder.spawn_bfs().join();
    let history = checker.assert_any_discovery(ONE_RECORD).into_actions();
    let states = checker.unique_state_count();
    println!("{mutant:?}, {restores:?}, after {states} states: {history:?}");
}

/// The histories without a restore are among these.
#[test]
fn replicas_sign_one_record_through_failovers_and_a_restore() {
    let model = FailoverModel {
        max_leadership_terms: TERMS + u8::from(env::var_os("AXOLOTL_MODEL_LARGE").is_some()),
        restore_scenario: EtcdRestoreScenario::Noticeable,
        mutant: Mutant::None,
    };
    holds(&model.checker().spawn_dfs().join());
}

#[test]
fn a_restore_of_etcd_that_no_registry_replica_can_notice_forks_the_chain() {
    forks(EtcdRestoreScenario::Any, Mutant::None);
}

#[test]
fn disabling_any_safety_rule_of_the_replicas_shared_store_forks_the_chain() {
    forks(EtcdRestoreScenario::Never, Mutant::DeposedLeaderWrites);
    for mutant in [
        Mutant::RollbackIgnored,
        Mutant::UnwitnessedLeaseTrusted,
        Mutant::MissedWritesTrusted,
        Mutant::UnwitnessedRecoveryResumed,
        Mutant::LeaderLeaseIgnored,
    ] {
        forks(EtcdRestoreScenario::Noticeable, mutant);
    }
}

#[test]
fn a_delayed_node_operation_of_a_deposed_registry_replica_does_no_lasting_harm() {
    holds(&LateCallsModel(Mutant::None).checker().spawn_bfs().join());
}

#[test]
fn disabling_any_guard_against_delayed_operations_of_a_deposed_replica_is_caught() {
    for (mutant, property) in [
        (Mutant::RemovalRevoked, VALIDATOR_IS_KEPT),
        (Mutant::SeatedNodeRemoved, VALIDATOR_IS_KEPT),
        (Mutant::ErasureNotStored, KEPT_DATA_EXISTS),
        (Mutant::LateStopObeyed, NODE_IS_RESTARTED),
        (Mutant::StaleInstanceAdopted, GENERATIONS_GROW),
        (Mutant::StrayDataLeft, NOTHING_IS_LEFT),
    ] {
        let checker = LateCallsModel(mutant).checker().spawn_bfs().join();
        let history = checker.assert_any_discovery(property).into_actions();
        println!("{mutant:?} breaks \"{property}\": {history:?}");
    }
}
