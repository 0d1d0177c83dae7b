//! The simulator's tests. See `sim/mod.rs`.
//!
//! `AXOLOTL_SIM_SEED` replays one seed of a test and prints its trace; `AXOLOTL_SIM_SEEDS` sets the
//! number of seeds of each.

#![allow(
    clippy::unwrap_used,
    reason = "a harness outside of the test functions: what fails here is a failed test"
)]

mod authority;
mod budgets;
mod disks;
mod executors;
mod failover;
mod fleets;
mod floors;
mod liars;
mod lost_votes;
mod members;
mod motions;
mod owners;
mod pacing;
mod quorum_loss;
mod replicas;
mod scale;
mod sim;
mod vetoes;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use sim::{
    faults::{Change, Fault, Plan},
    random_setup, run, run_seeds, schedules,
    world::{Outcome, Setup},
};

/// As the product. A run allocates so much that it takes a tenth less time with it.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Number of seeds of each scenario. Together with the other tests all of them take five minutes on two cores.
pub(crate) const SEEDS: u64 = 300;

#[test]
fn one_validator_stays_safe_and_live_under_random_faults() {
    run_seeds(1, 0, SEEDS);
}

#[test]
fn two_validators_stay_safe_and_live_under_random_faults() {
    run_seeds(2, 0, SEEDS);
}

#[test]
fn three_validators_stay_safe_and_live_under_random_faults() {
    run_seeds(3, 0, SEEDS);
}

#[test]
fn four_validators_stay_safe_and_live_under_random_faults() {
    run_seeds(4, 0, SEEDS);
}

#[test]
fn four_validators_tolerate_random_faults_with_one_byzantine() {
    run_seeds(4, 1, SEEDS);
}

#[test]
fn five_validators_stay_safe_and_live_under_random_faults() {
    run_seeds(5, 0, SEEDS);
}

#[test]
fn six_validators_stay_safe_and_live_under_random_faults() {
    run_seeds(6, 0, SEEDS);
}

#[test]
fn seven_validators_stay_safe_and_live_under_random_faults() {
    run_seeds(7, 0, SEEDS);
}

#[test]
fn seven_validators_tolerate_random_faults_with_two_byzantine() {
    run_seeds(7, 2, SEEDS);
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    for (seed, n, byzantine) in [(1, 1, 0), (2, 2, 0), (3, 3, 0), (4, 4, 1), (5, 7, 2)] {
        let setup = || Setup {
            traced: true,
            ..random_setup(seed, n, byzantine)
        };
        let trace = || match run(setup()) {
            Ok(outcome) => outcome.trace,
            Err((violation, _)) => panic!("seed {seed}: {violation:?}"),
        };
        assert_eq!(trace(), trace(), "seed {seed}, n = {n}");
    }
}

#[test]
fn without_faults_every_block_is_decided_in_the_first_round() {
    for n in [1, 2, 3, 4, 7] {
        let setup = Setup {
            plan: Plan::quiet(n),
            learners: 0,
            ..random_setup(1, n, 0)
        };
        match run(setup) {
            Ok(outcome) => {
                assert_eq!(
                    outcome.late_rounds, 0,
                    "n = {n}: a round failed for no reason"
                );
                assert!(outcome.blocks >= 10, "n = {n}: only {}", outcome.blocks);
            }
            Err((violation, trace)) => panic!("n = {n}: {violation:?}\n{trace}"),
        }
    }
}

/// A restored backup of one of four validators, which counts as the one faulty validator: the others continue, and
/// the amnesia check must detect the backup before the validator signs anything twice.
#[test]
fn a_validator_with_a_rolled_back_volume_is_detected_and_never_double_signs() {
    let mut found = 0;
    for seed in 0..60 {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let node = rng.random_range(0..4);
        let mut plan = Plan::quiet(4);
        plan.heal_at = 5_000_000;
        plan.events = vec![
            (rng.random_range(200_000..2_000_000), Fault::Snapshot(node)),
            (
                rng.random_range(2_200_000..4_000_000),
                Fault::RollBack(node),
            ),
            (4_100_000, Fault::Restart(node)),
        ];
        let setup = Setup {
            plan,
            learners: 0,
            ..random_setup(seed, 4, 0)
        };
        match run(setup) {
            Ok(outcome) => found += usize::from(outcome.unfit.contains(&node)),
            Err((violation, trace)) => panic!("seed {seed}: {violation:?}\n{trace}"),
        }
    }
    assert!(found >= 55, "only {found} of 60 rollbacks were found out");
}

/// Returns the outcome of a run that must break no invariant.
fn outcome(setup: Setup) -> Outcome {
    let seed = setup.seed;
    run(setup).unwrap_or_else(|(violation, trace)| panic!("seed {seed}: {violation:?}\n{trace}"))
}

/// Runs the first seeds of a schedule.
fn holds(seeds: u64, setup: impl Fn(u64) -> Setup) {
    for seed in 0..seeds {
        outcome(setup(seed));
    }
}

/// Schedules that show the effect of a broken rule: the package `mutants` breaks the rules.
#[test]
fn the_fault_schedules_of_the_mutation_tests_pass_when_no_bug_is_injected() {
    holds(5, schedules::decided_alone);
    holds(5, schedules::two_liars_of_seven);
    holds(10, schedules::three_slow);
    holds(30, schedules::locked_and_slow);
    holds(5, schedules::sealed_then_down);
    holds(5, schedules::sealed_while_copying);
    holds(5, schedules::imported);
    holds(5, schedules::back_after_pruning);
    holds(5, schedules::two_registries_hear_all);
    holds(5, schedules::two_registries_in_turn);
    holds(5, schedules::copy_hears_few);
    holds(10, schedules::two_on_one_store);
}

#[test]
fn a_validator_set_change_starts_a_new_epoch() {
    for seed in 0..20 {
        match run(schedules::one_change(seed)) {
            Ok(outcome) => assert!(outcome.epochs > 0, "seed {seed}: nothing changed"),
            Err((violation, trace)) => panic!("seed {seed}: {violation:?}\n{trace}"),
        }
    }
}

#[test]
fn a_fork_activates_only_if_a_quorum_of_validators_supports_it() {
    let stopped = |setup: fn(u64) -> Setup| {
        let ran = (0..8).map(|seed| match run(setup(seed)) {
            Ok(outcome) => outcome.tally.get("stopped before a fork").copied(),
            Err((violation, trace)) => panic!("{trace}\nseed {seed}: {violation:?}"),
        });
        ran.flatten().sum::<usize>()
    };
    assert_eq!(stopped(schedules::fork_without_quorum), 0);
    assert!(stopped(schedules::fork_with_quorum) > 0);
}

/// Successive changes, each as soon as the registry wants: replacements, growth, shrinking, removal of the leader,
/// records that expire.
#[test]
fn back_to_back_validator_set_changes_take_effect_safely() {
    for seed in 0..15 {
        let mut plan = Plan::quiet(7);
        plan.heal_at = 6_000_000;
        plan.events = (0..10)
            .map(|i| {
                let change = Change::ALL[(seed as usize + i) % Change::ALL.len()];
                (300_000 + 500_000 * i as u64, Fault::NewEpoch(change))
            })
            .collect();
        let setup = Setup {
            plan,
            learners: 3,
            ..random_setup(seed, 4, 0)
        };
        match run(setup) {
            Ok(outcome) => assert!(outcome.epochs >= 5, "seed {seed}: {}", outcome.epochs),
            Err((violation, trace)) => panic!("seed {seed}: {violation:?}\n{trace}"),
        }
    }
}

/// However far a validator is, it leads in each cycle of terms (`check_turns` in `sim/world/turns.rs`); the rest of the time,
/// nine blocks of ten, the one leads that reaches a quorum first.
#[test]
fn every_zone_leads_in_turn_and_the_lowest_latency_zone_builds_most_blocks() {
    for seed in 0..2 {
        let outcome = match run(schedules::zones_in_long_terms(seed)) {
            Ok(outcome) => outcome,
            Err((violation, _)) => panic!("seed {seed}: {violation:?}"),
        };
        let cycles = &outcome.cycles;
        assert!(cycles.len() >= 3, "seed {seed}: only {}", outcome.blocks);
        // In the first cycle nobody knows how well the later ones lead.
        for built in &cycles[1..] {
            let all: u64 = built.values().sum();
            let best = built.get(&schedules::BEST_ZONE).copied();
            assert!(best >= Some(all * 9 / 10), "seed {seed}: {cycles:?}");
        }
    }
}

/// Leaders that pass the lead on among themselves, or to strangers, keep nobody from leading in turn.
#[test]
fn leaders_naming_arbitrary_successors_cannot_deny_a_validator_its_turn() {
    holds(2, |seed| {
        let mut setup = schedules::zones(seed);
        setup.turns.whims = true;
        setup
    });
}

#[test]
fn blocks_resume_within_3_s_after_the_lowest_latency_zone_is_lost() {
    for seed in 0..4 {
        match run(schedules::zone_lost(seed)) {
            Ok(outcome) => {
                let took = outcome
                    .recovered_in
                    .map(|took| took + schedules::ZONE_GONE_FOR);
                println!("seed {seed}: next block after {took:?} us");
                assert!(
                    took.is_some_and(|took| took < 3_000_000),
                    "seed {seed}: {took:?}"
                );
                // The lost leader's own round, and perhaps the one in which its turn comes: nobody names it as successor.
                let late = outcome.late_rounds;
                assert!(late <= 2, "seed {seed}: {late} blocks came late");
            }
            Err((violation, _)) => panic!("seed {seed}: {violation:?}"),
        }
    }
}

/// Thresholds from which a validator counts as one whose votes do not arrive.
const SILENT: std::time::Duration = std::time::Duration::from_secs(8);

/// Runs twenty seconds in which one of `n` validators is distant, or cannot be heard.
fn twenty_seconds(
    seed: u64,
    n: usize,
    fault: Fault,
    transaction_every: u64,
) -> sim::world::Outcome {
    let mut plan = Plan::quiet(n);
    plan.heal_at = 20_000_000;
    plan.transaction_every = transaction_every;
    plan.events = vec![(500_000, fault)];
    let setup = Setup {
        plan,
        learners: 0,
        ..random_setup(seed, n, 0)
    };
    match run(setup) {
        Ok(outcome) => outcome,
        Err((violation, _)) => panic!("seed {seed}: {violation:?}"),
    }
}

/// No certificate ever contains the distant validator's signature, and nobody considers it silent: under load and
/// idle, at up to twice the time that light takes to the other side of the globe.
#[test]
fn a_high_latency_validator_is_never_considered_silent() {
    for seed in 0..2 {
        for (n, one_way, transaction_every) in [
            (4, 60_000, 50_000),
            (4, 250_000, 50_000),
            (4, 250_000, 20_000_000),
            (7, 200_000, 300_000),
        ] {
            let far = n - 1;
            let outcome = twenty_seconds(seed, n, Fault::Far(far, one_way), transaction_every);
            assert!(outcome.blocks > 5, "{}", outcome.blocks);
            for ((node, other), longest) in &outcome.missing {
                assert!(
                    *longest < SILENT / 2,
                    "seed {seed}, n = {n}, {one_way} us: {node} missed {other} for {longest:?}"
                );
            }
        }
    }
}

#[test]
fn only_the_validator_whose_votes_are_lost_is_considered_silent_by_its_peers() {
    for seed in 0..2 {
        for (n, transaction_every) in [(4, 50_000), (4, 20_000_000), (7, 300_000)] {
            let lost = n - 1;
            let outcome = twenty_seconds(seed, n, Fault::Voiceless(lost), transaction_every);
            for node in 0..lost {
                let longest = outcome.missing.get(&(node, lost)).copied();
                assert!(
                    longest >= Some(SILENT),
                    "seed {seed}, n = {n}: {node} missed {lost} for {longest:?}"
                );
            }
            for ((node, other), longest) in &outcome.missing {
                assert!(
                    *other == lost || *longest < SILENT,
                    "seed {seed}, n = {n}: {node} missed {other} for {longest:?}"
                );
            }
        }
    }
}

#[test]
fn the_strict_health_check_fails_while_adding_a_validator_waits_for_offline_key_approval() {
    for seed in sim::seeds(3) {
        // The seat is never filled, so the run ends at its deadline. A check that passed would have ended it as `green`.
        let (violation, _) = run(sim::fleets::seat_unapproved(seed)).err().unwrap();
        assert_eq!(violation.invariant, "progress", "seed {seed}");
    }
}
