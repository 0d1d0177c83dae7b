//! Changes of the validators that the authority's key has signed, and that validators dispute: see `sim/thefts.rs`.

use crate::{
    holds,
    quorum_loss::run_all,
    sim::{schedules, thefts},
};

#[test]
fn a_leader_with_the_authoritys_key_takes_no_seat() {
    holds(12, thefts::proposed);
}

#[test]
fn a_validator_that_returns_too_late_votes_for_its_own_replacement() {
    holds(20, thefts::back_too_late);
}

#[test]
fn a_replaced_authority_fills_no_seat() {
    holds(5, thefts::replaced);
}

#[test]
fn a_disputed_record_costs_few_rounds() {
    holds(3, schedules::disputed_fork);
}

#[test]
fn an_old_store_catches_up_although_a_validator_lies() {
    let (runs, tally) = run_all(20, thefts::misreported);
    assert_eq!(tally.get("epoch learned"), Some(&runs), "{tally:?}");
}
