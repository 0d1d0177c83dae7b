//! A registry with replicas on etcd: see `sim/failovers.rs` for the faults, and `sim/world/replicas.rs` for the shell.

use crate::{
    quorum_loss::run_all,
    sim::{
        failovers::{self, ALL_STEPS, CALLS, Witnesses},
        world::{Setup, Tally},
    },
};

/// Seeds of the random histories.
const HISTORIES: u64 = 100;
/// Seeds of each scripted run.
const SCRIPTED: u64 = 4;

fn times(tally: &Tally, what: &str) -> usize {
    tally.get(what).copied().unwrap_or_default()
}

/// Runs a script, and checks how often some events happen in each run.
#[track_caller]
fn each_run_has(expected: &[(&str, usize)], setup: impl Fn(u64) -> Setup + Sync) {
    let (runs, tally) = run_all(SCRIPTED, setup);
    for (what, each) in expected {
        assert_eq!(times(&tally, what), runs * each, "{what}: {tally:?}");
    }
}

/// Runs seeds, and checks that all of them together cover some events.
#[track_caller]
fn covers(seeds: u64, wanted: &[&str], setup: impl Fn(u64) -> Setup + Sync) -> (usize, Tally) {
    let (runs, tally) = run_all(seeds, setup);
    println!("{tally:?}");
    let missing: Vec<_> = wanted.iter().filter(|w| times(&tally, w) == 0).collect();
    assert!(
        (runs as u64) < seeds || missing.is_empty(),
        "no run with: {missing:?}"
    );
    (runs, tally)
}

#[test]
fn a_recovery_from_quorum_loss_completes_despite_a_registry_failover_at_any_step() {
    let wanted = ["late directives", "outcome unknown", "write refused"];
    let (runs, tally) = covers(ALL_STEPS, &wanted, failovers::at_a_step);
    for (what, each) in [("failover", 1), ("recovery record", 1), ("take-over", 0)] {
        assert_eq!(times(&tally, what), runs * each, "{what}");
    }
}

#[test]
fn replicas_recover_lost_quorums_without_a_fork() {
    let wanted = ["adopted block in a record", "failover", "write refused"];
    covers(HISTORIES, &wanted, failovers::random_failover);
}

#[test]
fn the_chain_recovers_after_losing_the_active_replica_and_two_of_four_validators() {
    let expected = [("failover", 1), ("recovery record", 1), ("take-over", 0)];
    each_run_has(&expected, failovers::machine_lost);
}

#[test]
fn healing_resumes_when_etcd_has_a_quorum_again() {
    for lost in [1, 2] {
        let expected = [
            ("node added", lost),
            ("recovery record", lost - 1),
            ("lease deleted", 0),
            ("take-over", 0),
        ];
        each_run_has(&expected, |seed| failovers::lost_without_etcd(seed, lost));
    }
}

#[test]
fn restoring_etcd_from_a_snapshot_does_not_cause_a_second_recovery() {
    let once = ("recovery record", 1);
    let (runs, tally) = covers(SCRIPTED, &["rollback noticed"], |seed| {
        failovers::restored(seed, Witnesses::Current)
    });
    assert_eq!(times(&tally, once.0), runs);
    for (witnesses, suspended) in [
        (Witnesses::Lagging, 0),
        (Witnesses::Missing, 0),
        (Witnesses::MissingInRecovery, 1),
    ] {
        let expected = [
            once,
            ("rollback noticed", 0),
            ("lease deleted", 1),
            ("recovery suspended", suspended),
        ];
        each_run_has(&expected, |seed| failovers::restored(seed, witnesses));
    }
}

#[test]
fn after_a_registry_failover_node_removals_finish_and_those_nodes_do_not_become_validators() {
    let expected = [("late call: Remove", 1), ("node added", 2)];
    each_run_has(&expected, failovers::late_removal);
    let expected = [("late call: Erase", 1), ("recovery record", 1)];
    each_run_has(&expected, failovers::late_erasure);
    each_run_has(&[("recovery record", 1)], failovers::stopped_in_the_draft);
}

#[test]
fn a_deposed_replicas_late_node_start_or_stop_is_undone() {
    let expected = [("late call: Stop", 1), ("node added", 0)];
    each_run_has(&expected, failovers::late_stop);
    let expected = [("unexpected instance stopped", 1), ("node removed", 0)];
    each_run_has(&expected, failovers::late_restart);
    let expected = [("late call: Spawn", 1), ("data removed", 2)];
    each_run_has(&expected, failovers::late_first_start);
}

#[test]
fn replicas_reach_the_desired_state_despite_randomly_delayed_runtime_calls() {
    let wanted = CALLS.map(|call| format!("late call: {call:?}"));
    let wanted = wanted.each_ref().map(String::as_str);
    covers(HISTORIES, &wanted, failovers::random_late_calls);
}
