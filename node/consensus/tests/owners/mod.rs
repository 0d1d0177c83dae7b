//! Owned seats against a thief of the authority's key and of one owner's: see `sim/owners.rs` and `sim/charters.rs`.

use crate::{
    quorum_loss::run_all,
    sim::{charters, owners},
};

#[test]
fn no_planned_record_gives_one_owner_a_second_seat() {
    run_all(16, owners::annexed);
}

#[test]
fn a_recovery_leaves_a_seat_vacant_rather_than_give_it_to_another_owner() {
    let (runs, tally) = run_all(16, owners::recovered);
    assert!(tally.get("draft altered") >= Some(&runs), "{tally:?}");
    assert_eq!(tally.get("seat left vacant"), Some(&runs), "{tally:?}");
}

#[test]
fn nobody_seals_unless_endorsed_spares_complete_a_quorum() {
    run_all(4, owners::without_spares);
}

#[test]
fn a_minority_and_the_old_authority_appoint_nobody() {
    let (runs, tally) = run_all(4, charters::minority);
    assert_eq!(tally.get("usurper refused"), Some(&(6 * runs)), "{tally:?}");
}

#[test]
fn former_owners_mislead_a_node_only_until_it_has_synced() {
    let (runs, tally) = run_all(8, charters::former_owners);
    assert_eq!(tally.get("syncing node misled"), Some(&runs), "{tally:?}");
}

#[test]
fn an_appointment_during_a_recovery_forks_nothing() {
    let (_, tally) = run_all(48, charters::appointed_in_recovery);
    assert!(tally.contains_key("record after a take-over"), "{tally:?}");
}

#[test]
fn a_late_approval_halts_nothing() {
    run_all(8, charters::approved_late);
}

#[test]
fn a_withdrawn_proposal_takes_no_effect() {
    run_all(4, charters::approved_after_withdrawal);
}

#[test]
fn six_validators_recover_under_byzantine() {
    let (runs, tally) = run_all(8, charters::byzantine_recovery);
    assert_eq!(tally.get("recovery record"), Some(&runs), "{tally:?}");
}

#[test]
fn under_byzantine_the_operator_cannot_fork_the_chain() {
    let (_, tally) = run_all(12, charters::split);
    assert!(
        tally.contains_key("refused: statements") && tally.contains_key("refused: other_draft"),
        "{tally:?}"
    );
}
