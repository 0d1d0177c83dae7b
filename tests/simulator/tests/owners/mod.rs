//! Owned seats against a thief of the authority's key and of one owner's: see `sim/owners.rs` and `sim/charters.rs`.

use crate::{
    quorum_loss::run_all,
    sim::{charters, owners},
};

#[test]
fn a_stolen_authority_key_cannot_give_an_organisation_a_second_validator_by_a_planned_change() {
    run_all(16, owners::annexed);
}

#[test]
fn a_stolen_authority_key_cannot_restart_a_chain_without_its_owners() {
    let (_, tally) = run_all(8, owners::restarted);
    assert!(tally.contains_key("refused: restart_owners"), "{tally:?}");
}

#[test]
fn a_recovery_leaves_a_seat_vacant_rather_than_give_it_to_another_owner() {
    let (runs, tally) = run_all(16, owners::recovered);
    assert!(tally.get("draft altered") >= Some(&runs), "{tally:?}");
    assert_eq!(tally.get("seat left vacant"), Some(&runs), "{tally:?}");
}

#[test]
fn no_validator_stops_voting_for_a_recovery_unless_owner_endorsed_spares_can_complete_a_quorum() {
    run_all(4, owners::without_spares);
}

#[test]
fn too_few_owners_cannot_appoint_a_registry_even_with_the_old_authority_key() {
    let (runs, tally) = run_all(4, charters::minority);
    assert_eq!(tally.get("usurper refused"), Some(&(6 * runs)), "{tally:?}");
}

#[test]
fn a_node_obeys_a_registry_appointed_by_former_owners_only_until_it_has_synced() {
    let (runs, tally) = run_all(8, charters::former_owners);
    assert_eq!(tally.get("syncing node misled"), Some(&runs), "{tally:?}");
}

#[test]
fn appointing_a_new_registry_during_a_recovery_causes_no_fork() {
    let (_, tally) = run_all(48, charters::appointed_in_recovery);
    assert!(tally.contains_key("record after a take-over"), "{tally:?}");
}

#[test]
fn a_proposal_approved_after_a_validator_has_failed_does_not_halt_the_chain() {
    run_all(8, charters::approved_late);
}

#[test]
fn a_proposal_approved_after_its_withdrawal_has_no_effect() {
    run_all(4, charters::approved_after_withdrawal);
}

#[test]
fn six_validators_recover_from_losing_two_under_the_byzantine_fault_model() {
    let (runs, tally) = run_all(8, charters::byzantine_recovery);
    assert_eq!(tally.get("recovery record"), Some(&runs), "{tally:?}");
}

#[test]
fn the_operator_cannot_fork_the_chain_under_the_byzantine_fault_model() {
    let (_, tally) = run_all(12, charters::split);
    assert!(
        tally.contains_key("refused: statements") && tally.contains_key("refused: other_draft"),
        "{tally:?}"
    );
}
