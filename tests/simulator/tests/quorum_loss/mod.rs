//! Lost quorums: the real driver with its seal, the real checks, the real recovery machine of the registry. See
//! `sim/losses.rs` for the faults.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicUsize, Ordering},
    time::Instant,
};

use parking_lot::Mutex;

use crate::{
    SEEDS,
    sim::{
        forecasts,
        losses::random_loss,
        rate, run,
        schedules::{
            back_before_the_seal, cut_off_registry, lost_with_the_registry,
            older_store_under_the_lease, quorum_back_after_its_loss,
        },
        seeds,
        survivors::lying_survivor,
        thefts,
        world::{Setup, Tally},
    },
};

/// Seeds of the random histories.
const HISTORIES: u64 = 1_000;
/// Seeds of runs in which the authority's key is stolen.
const THEFTS: u64 = 50;
/// Seeds of runs in which a registry needs the lease of its cluster.
const LEASED: u64 = 50;
/// Seeds of runs in which the authority's key signs what no registry would.
const CONFUSED: u64 = 100;

/// Runs the seeds on all cores and adds up the events; a failure prints its seed, and the whole trace if there is
/// only one seed.
pub(crate) fn run_all(default: u64, setup: impl Fn(u64) -> Setup + Sync) -> (usize, Tally) {
    let seeds = seeds(default);
    let started = Instant::now();
    let next = AtomicUsize::new(0);
    let whole = Mutex::new(Tally::new());
    let failed = Mutex::new(BTreeMap::new());
    let traced = seeds.len() == 1;
    let work = || {
        while let Some(seed) = seeds.get(next.fetch_add(1, Ordering::Relaxed)) {
            match run(Setup {
                traced,
                ..setup(*seed)
            }) {
                Ok(outcome) => {
                    let mut whole = whole.lock();
                    for (what, times) in outcome.tally {
                        *whole.entry(what).or_default() += times;
                    }
                }
                Err(failure) => {
                    failed.lock().insert(*seed, failure);
                }
            }
        }
    };
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..cores {
            scope.spawn(work);
        }
    });
    let failed = failed.into_inner();
    if let Some((seed, (violation, trace))) = failed.first_key_value() {
        if seeds.len() == 1 {
            println!("{trace}");
        }
        panic!(
            "{} of {} seeds fail ({:?}); {} broken: {}\nreplay with AXOLOTL_SIM_SEED={seed}",
            failed.len(),
            seeds.len(),
            failed.keys().take(20).collect::<Vec<_>>(),
            violation.invariant,
            violation.what
        );
    }
    println!("{}", rate(seeds.len(), started));
    (seeds.len(), whole.into_inner())
}

/// What must happen in so many histories, so that they test something.
const MUST_HAPPEN: [&str; 21] = [
    "adopted block in a record",
    "adopted block in force",
    "control streams broke",
    "forced record",
    "loss accepted",
    "lost seal found out",
    "older blocks fetched",
    "planned record",
    "power lost between two steps",
    "record after a take-over",
    "recovery record",
    // A registry whose store is an older copy.
    "refused: other_store",
    "replacement without older blocks",
    "state copied",
    "survivor without older blocks",
    "take-over",
    "too few",
    "volume rolled back",
    "volume wiped",
    "zombie after the record",
    "zombie between seal and record",
];

/// The writes of a registry in a recovery with the fewest survivors of four: intent, sealing, two statements, record.
/// A fault must have occurred before and after each.
const WRITES: usize = 5;

#[test]
fn lost_quorums_recover_without_a_fork() {
    let (runs, tally) = run_all(HISTORIES, random_loss);
    println!("{tally:#?}");
    if (runs as u64) < HISTORIES {
        return;
    }
    let mut wanted: Vec<String> = MUST_HAPPEN.map(str::to_owned).into();
    for write in 1..=WRITES {
        for what in ["registry dies", "second loss"] {
            wanted.extend(["before", "after"].map(|when| format!("{what} {when} write {write}")));
        }
    }
    for n in 2..=10 {
        wanted.extend((0..n).map(|s| format!("{s} of {n} stay")));
    }
    wanted.retain(|what| !tally.contains_key(what));
    assert!(wanted.is_empty(), "no run with: {wanted:?}");
}

#[test]
fn a_partitioned_registry_cannot_make_the_validators_of_a_healthy_chain_stop_voting() {
    let (_, tally) = run_all(SEEDS, cut_off_registry);
    println!("{tally:?}");
    assert!(!tally.contains_key("seal"), "{tally:?}");
}

/// A start that no quorum has met recovers where the lease shows that its store is the newest, and only there.
#[test]
fn a_registry_that_holds_the_lease_recovers_the_chain_only_if_its_database_is_the_newest() {
    for setup in [lost_with_the_registry, older_store_under_the_lease] {
        let (runs, tally) = run_all(LEASED, setup);
        println!("{tally:?}");
        assert!(tally.get("recovery record") >= Some(&runs), "{tally:?}");
    }
}

/// A quorum comes back when members may have sealed: the recovery is given up, and a new number lets all vote again.
#[test]
fn validators_that_stopped_voting_for_a_recovery_vote_again_after_it_is_abandoned() {
    let healed = (0..20).filter(|seed| match run(back_before_the_seal(*seed)) {
        Ok(outcome) => outcome.tally.contains_key("given up and healed"),
        Err((violation, _)) => panic!("seed {seed}: {violation:?}"),
    });
    let healed = healed.count();
    println!("{healed} of 20 were given up and healed");
    assert!(healed > 0);
}

#[test]
fn the_same_seed_gives_the_same_trace_of_a_quorum_loss() {
    for seed in 0..6 {
        let setup = || Setup {
            traced: true,
            ..random_loss(seed)
        };
        let trace = || match run(setup()) {
            Ok(outcome) => outcome.trace,
            Err((violation, _)) => panic!("seed {seed}: {violation:?}"),
        };
        assert!(trace() == trace(), "seed {seed}");
    }
}

/// Refusals of records that the authority's key signed although no registry would: a planned one with a handover, one
/// that expires, one with an unknown member, a second one of its number. Each is refused by the check of the product.
const REFUSED: [&str; 4] = [
    "refused: kind",
    "refused: expiry",
    "refused: acknowledgements",
    "refused: second_record",
];

#[test]
fn invalid_records_signed_with_the_authority_key_are_refused_in_a_recovery() {
    let (runs, tally) = run_all(CONFUSED, |seed| Setup {
        confused: true,
        ..random_loss(seed)
    });
    println!("{tally:?}");
    let missing = REFUSED
        .into_iter()
        .filter(|what| !tally.contains_key(*what));
    let missing: Vec<&str> = missing.collect();
    assert!(
        (runs as u64) < CONFUSED || missing.is_empty(),
        "{missing:?}"
    );
}

/// Each directive of the thief is refused, or comes to nothing; the records accuse the authority.
const STOLEN: [&str; 5] = [
    "authority: unfounded_record",
    "refused: number_jump",
    "refused: restart_alone",
    "refused: statements",
    "refused: veto_decided",
];

#[test]
fn a_stolen_authority_key_cannot_prevent_a_recovery() {
    let (runs, tally) = run_all(THEFTS, thefts::sabotaged);
    println!("{tally:?}");
    let missing = STOLEN.into_iter().filter(|what| !tally.contains_key(*what));
    let missing: Vec<&str> = missing.collect();
    assert!((runs as u64) < THEFTS || missing.is_empty(), "{missing:?}");
    assert_eq!(tally.get("recovery record"), Some(&runs), "{tally:?}");
}

#[test]
fn with_offline_keys_validators_refuse_shutdown_orders_and_takeovers_by_an_unapproved_registry() {
    let (runs, tally) = run_all(THEFTS, thefts::intruded);
    assert_eq!(tally.get("recovery record"), Some(&runs), "{tally:?}");
    for what in ["refused: has_seat", "refused: not_appointed"] {
        assert!(tally.contains_key(what), "{what}: {tally:?}");
    }
}

#[test]
fn a_newly_authorised_registry_recovers_a_chain_halted_with_a_stolen_authority_key() {
    let (runs, tally) = run_all(THEFTS, thefts::usurped);
    println!("{tally:?}");
    assert_eq!(tally.get("take-over"), Some(&runs), "{tally:?}");
    let has_recovered = tally.contains_key("record after a take-over");
    assert!((runs as u64) < THEFTS || has_recovered, "{tally:?}");
}

#[test]
fn a_node_that_reports_a_forged_epoch_record_does_not_mislead_the_registry() {
    let (runs, tally) = run_all(THEFTS, thefts::forged);
    assert_eq!(tally.get("recovery record"), Some(&runs), "{tally:?}");
}

#[test]
fn the_chain_recovers_when_surviving_validators_are_locked_on_an_epoch_change_by_a_stolen_key() {
    let (runs, tally) = run_all(THEFTS, thefts::locked);
    println!("{tally:?}");
    // Every run makes blocks again. In some the survivors fetch the block in time, or refuse the record's number.
    let learned = tally.get("locked record learned").copied().unwrap_or(0);
    assert!(learned >= runs / 4, "{tally:?}");
}

#[test]
fn old_validators_that_return_after_a_forced_recovery_detect_the_conflicting_chain_and_stop() {
    let (runs, tally) = run_all(20, quorum_back_after_its_loss);
    assert_eq!(
        tally.get("conflict after force"),
        Some(&(3 * runs)),
        "{tally:?}"
    );
}

/// Seeds of survivors that lie: each lie under both settings of trust.
const LIARS: u64 = SEEDS;

/// Under `RECOVERY_TRUST=crash` and `byzantine`: a lie that contradicts itself is refused by the check of the
/// product, and one that nobody can detect does no harm within the margin.
#[test]
fn a_survivor_that_lies_during_a_recovery_causes_no_fork() {
    for trust in 0..2 {
        let (runs, tally) = run_all(LIARS / 2, |seed| lying_survivor(2 * seed + trust));
        println!("{tally:?}");
        let lies = [
            "lie that is not seen: NoLock",
            "lie that is seen: HigherHead",
            "lie that is seen: WeakCertificate",
            "recovery record",
        ];
        let missing: Vec<&str> = lies
            .into_iter()
            .filter(|what| !tally.contains_key(*what))
            .collect();
        assert!(
            (runs as u64) < LIARS / 2 || missing.is_empty(),
            "{missing:?}"
        );
    }
}

#[test]
fn a_random_outage_has_the_outcome_that_the_readiness_report_predicted() {
    let (runs, tally) = run_all(100, forecasts::random_outage);
    println!("{tally:#?}");
    for loss in ["replacement", "recovery", "stop"] {
        assert!(
            runs < 50 || tally.contains_key(&format!("forecast: {loss}")),
            "no {loss}"
        );
    }
}
