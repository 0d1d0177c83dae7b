//! A store that is rebuilt from nodes of which some lie: every order of answers, and each rule broken on purpose.

use axolotl_common::QuorumRule;
use axolotl_model::{
    rebuild::{CATCHES_UP, ONLY_TRUE_RECORDS, Rebuild},
    rules::Mutant,
};
use stateright::{Checker, Model};

/// Returns the numbers of validators, up to seven, with which the store learns a forged record.
fn misled(quorum: QuorumRule, mutant: Mutant) -> Vec<usize> {
    let is_misled = |&members: &usize| {
        let model = Rebuild {
            validators_per_epoch: members,
            quorum_rule: quorum,
            mutant,
        };
        let checker = model.checker().spawn_dfs().join();
        println!("{model:?}: {} states", checker.unique_state_count());
        checker.assert_any_discovery(CATCHES_UP);
        checker.discovery(ONLY_TRUE_RECORDS).is_some()
    };
    (1..=7).filter(is_misled).collect()
}

#[test]
fn a_registry_store_rebuilt_from_nodes_holds_only_true_epoch_records_although_some_lie() {
    for quorum in [QuorumRule::Byzantine, QuorumRule::Majority] {
        assert_eq!(misled(quorum, Mutant::None), [0usize; 0], "{quorum:?}");
    }
}

#[test]
fn learning_the_next_epoch_record_from_too_few_validators_is_caught() {
    let misled = misled(QuorumRule::Byzantine, Mutant::LiarsNameSuccessor);
    assert_eq!(misled, [4, 5, 6, 7]);
}

#[test]
fn learning_the_next_epoch_record_from_non_validators_is_caught() {
    let misled = misled(QuorumRule::Byzantine, Mutant::ReportBelieved);
    assert_eq!(misled, [1, 2, 3, 4, 5, 6, 7]);
}
