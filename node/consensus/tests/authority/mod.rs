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

#[test]
fn waiting_changes_a_gas_limit_and_only_approval_a_reward() {
    for (reward, holders, changes) in [
        (false, 0, true),
        (true, 2, true),
        (true, 1, false),
        (true, 0, false),
    ] {
        for seed in 0..3 {
            let outcome = crate::sim::run(schedules::params(seed, reward, holders));
            let outcome = outcome
                .unwrap_or_else(|(violation, trace)| panic!("{trace}\nseed {seed}: {violation:?}"));
            let changed = outcome.tally.contains_key("parameters changed");
            assert_eq!(
                changed, changes,
                "seed {seed}: reward {reward}, {holders} holders"
            );
        }
    }
}

#[test]
fn the_short_form_counts_once_it_is_adopted_and_only_for_what_was_signed() {
    use crate::sim::faults::ShortSigned::{Adoption, Altered, GasLimit};
    for (records, changes) in [
        (&[GasLimit][..], false),
        (&[Adoption, GasLimit], true),
        (&[Adoption, Altered], false),
    ] {
        for seed in 0..3 {
            let outcome = crate::sim::run(schedules::short_signed(seed, records))
                .unwrap_or_else(|(violation, trace)| panic!("{trace}\nseed {seed}: {violation:?}"));
            let changed = outcome.tally.contains_key("parameters changed");
            assert_eq!(changed, changes, "seed {seed}: {records:?}");
        }
    }
}
