//! Parameter records against a thief of the authority's key: every order of events, and each rule broken on purpose.

use axolotl_model::{
    params::{CANCEL_IS_APPROVED, ParamsTheftModel, SET_IS_APPROVED},
    rules::Mutant,
};
use stateright::{Checker, HasDiscoveries, Model};

#[test]
fn rewards_fee_recipient_and_permissions_never_change_without_an_approval() {
    let checker = ParamsTheftModel(Mutant::None).checker().spawn_bfs().join();
    println!("{} states", checker.unique_state_count());
    assert!(checker.is_done());
    checker.assert_properties();
}

#[test]
fn disabling_any_approval_rule_lets_a_key_thief_set_or_cancel_a_parameter_change() {
    for (mutant, property) in [
        (Mutant::WaitingApprovesParams, SET_IS_APPROVED),
        (Mutant::PermissionsUnguarded, SET_IS_APPROVED),
        (Mutant::RulesRemovalUnguarded, SET_IS_APPROVED),
        (Mutant::ApprovalUnbound, SET_IS_APPROVED),
        (Mutant::ProposerTrusted, SET_IS_APPROVED),
        (Mutant::WaitingRevokes, CANCEL_IS_APPROVED),
        (Mutant::CancelUndoesApproved, CANCEL_IS_APPROVED),
    ] {
        let checker = ParamsTheftModel(mutant).checker();
        let checker = checker
            .finish_when(HasDiscoveries::AnyOf([property].into()))
            .spawn_bfs()
            .join();
        let history = checker.discovery(property).map(|path| path.into_actions());
        println!("{mutant:?} breaks \"{property}\" after {history:?}");
        assert!(history.is_some(), "{mutant:?} is not caught");
    }
}
