//! Owned seats against the authority key and one owner key: every sequence of records, and each rule broken on purpose.

use axolotl_model::{
    owners::{NO_VACANCY, ONE_SEAT, OwnersModel},
    rules::Mutant,
};
use stateright::{Checker, Model};

#[test]
fn the_registry_key_and_one_owner_key_together_cannot_control_a_second_validator() {
    let model = OwnersModel {
        mutant: Mutant::None,
    };
    let checker = model.checker().spawn_bfs().join();
    println!("{} states", checker.unique_state_count());
    assert!(checker.is_done());
    checker.assert_properties();
}

#[test]
fn each_rule_is_needed() {
    for mutant in [
        Mutant::AnyOwnerEndorses,
        Mutant::RecoveryUnendorsed,
        Mutant::RecoveryMovesSeats,
        Mutant::RestartWithoutOwners,
        Mutant::OneOwnerDecides,
        Mutant::ApprovalUnbound,
        Mutant::RevocationIgnored,
        Mutant::RevocationDropped,
        Mutant::OwnersDropped,
    ] {
        let checker = OwnersModel { mutant }.checker().spawn_bfs().join();
        let history = checker.discovery(ONE_SEAT).map(|path| path.into_actions());
        println!("{mutant:?}: {history:?}");
        assert!(history.is_some(), "{mutant:?} gains no seat");
    }
}

#[test]
fn letting_a_vacant_validator_slot_move_to_another_owner_is_caught() {
    let model = OwnersModel {
        mutant: Mutant::VacancyMoves,
    };
    let checker = model.checker().spawn_bfs().join();
    assert!(checker.discovery(NO_VACANCY).is_some());
}
