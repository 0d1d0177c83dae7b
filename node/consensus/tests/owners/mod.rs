//! Owned seats against a thief of the authority's key and of one owner's: see `sim/owners.rs`.

use crate::{quorum_loss::run_all, sim::owners};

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
