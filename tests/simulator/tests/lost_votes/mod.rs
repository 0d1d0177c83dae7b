//! A registry that starts and stops the nodes replaces a living validator only when its votes are lost for good, or when it
//! equivocated: see `sim/lost_votes.rs` for the faults, and `sim/world/removals.rs` for the invariants.

use crate::{
    holds,
    sim::{
        lost_votes::{
            all_replaced_before_the_backfill, censoring_leader, equivocating_leader,
            far_for_an_hour, lost_and_gone, lost_for_good, lost_in_a_zone,
            lost_quorum_and_kept_data, one_after_the_other, one_copy_left, one_way, overtaken,
            replaced_before_the_backfill,
        },
        run,
        world::Setup,
    },
};

const SEEDS: u64 = 8;

/// Runs the seeds; in each of them these things happen so often.
fn happens(seeds: u64, setup: impl Fn(u64) -> Setup, expected: &[(&str, usize)]) {
    for seed in 0..seeds {
        let outcome = match run(setup(seed)) {
            Ok(outcome) => outcome,
            Err((violation, trace)) => panic!("seed {seed}: {violation:?}\n{trace}"),
        };
        for (what, times) in expected {
            let count = outcome.tally.get(*what).copied().unwrap_or_default();
            assert_eq!(count, *times, "seed {seed}: {what}: {:#?}", outcome.tally);
        }
    }
}

#[test]
fn a_high_latency_validator_is_not_replaced_during_an_hour_long_run() {
    happens(
        2,
        far_for_an_hour,
        &[("node added", 0), ("mute replaced", 0)],
    );
}

#[test]
fn a_validator_that_executes_slowly_keeps_its_seat() {
    happens(SEEDS, overtaken, &[("node added", 0)]);
}

#[test]
fn a_validator_whose_votes_are_lost_is_replaced_once_within_45_s() {
    happens(
        SEEDS,
        lost_for_good,
        &[("node added", 1), ("mute replaced", 1)],
    );
}

#[test]
fn replacements_stop_with_a_warning_when_the_new_validators_votes_also_fail_to_arrive() {
    happens(
        2,
        lost_in_a_zone,
        &[("mute replaced", 1), ("warning: same_symptom", 1)],
    );
}

#[test]
fn replacements_of_live_validators_with_lost_votes_are_rate_limited() {
    happens(SEEDS, one_after_the_other, &[("mute replaced", 1)]);
}

#[test]
fn a_stopped_validator_is_replaced_before_one_whose_votes_are_lost() {
    let expected = [("gone replaced", 1), ("mute replaced", 1)];
    happens(SEEDS, lost_and_gone, &expected);
}

#[test]
fn one_way_link_failures_cause_no_replacement() {
    happens(2 * SEEDS, one_way, &[("node added", 0)]);
}

#[test]
fn an_honest_validator_censored_and_accused_by_the_leader_keeps_its_seat() {
    let expected = [("node added", 0), ("liar replaced", 0)];
    happens(SEEDS, censoring_leader, &expected);
}

#[test]
fn a_validator_that_equivocates_is_replaced() {
    happens(SEEDS, equivocating_leader, &[("liar replaced", 1)]);
}

#[test]
fn data_of_removed_nodes_stays_while_it_may_be_needed() {
    happens(SEEDS, one_copy_left, &[("data removed", 0)]);
    holds(SEEDS, lost_quorum_and_kept_data);
    holds(SEEDS, replaced_before_the_backfill);
}

#[test]
fn old_blocks_are_restored_from_the_data_of_replaced_nodes() {
    for is_crowded in [false, true] {
        let setup = |seed| all_replaced_before_the_backfill(seed, is_crowded);
        happens(SEEDS / 2, setup, &[("older blocks restored", 1)]);
    }
}
