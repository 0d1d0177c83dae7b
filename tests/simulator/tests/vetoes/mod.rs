//! The exit veto and rare idle blocks: see `sim/vetoes.rs`.

use crate::{
    holds, outcome,
    quorum_loss::run_all,
    sim::{
        fleets::random_fleet,
        losses::random_loss,
        run,
        vetoes::{self, Pacing, with_heartbeats},
        world::Setup,
    },
};

fn without_heartbeats(mut setup: Setup) -> Setup {
    setup.plan.pacing = Pacing::default();
    setup
}

#[test]
fn a_stolen_authority_key_cannot_make_validators_stop_voting_early_unless_their_peers_have_exited()
{
    holds(3, vetoes::two_silent);
    holds(3, vetoes::one_exit_one_silent);
    holds(3, vetoes::one_node_reset);
    holds(3, vetoes::briefly_reset);
    holds(3, vetoes::relayed_then_silent);
    holds(3, vetoes::witness_returns);
    holds(4, vetoes::cut_off_while_idle);
    outcome(without_heartbeats(vetoes::two_exit(0)));
    let (violation, _) = run(vetoes::two_exit(0)).unwrap_err();
    assert_eq!(violation.invariant, "sealed");
}

#[test]
fn recovery_starts_before_the_usual_waiting_period_ends_if_the_lost_validators_were_seen_to_exit() {
    let (runs, tally) = run_all(5, vetoes::two_stopped);
    assert_eq!(tally.get("recovery record"), Some(&runs), "{tally:?}");
    let (_, tally) = run_all(2, |seed| without_heartbeats(vetoes::two_stopped(seed)));
    assert_eq!(tally.get("seal"), None, "{tally:?}");
}

#[test]
fn crashed_validators_are_restarted_without_any_validator_stopping_voting_for_a_recovery() {
    let (_, tally) = run_all(5, vetoes::two_crash);
    assert_eq!(tally.get("seal"), None, "{tally:?}");
}

#[test]
fn an_idle_chain_makes_one_block_a_minute() {
    let blocks =
        |minutes: u64| outcome(vetoes::nothing_for(0, minutes * 60_000_000)).tally["idle blocks"];
    assert_eq!(blocks(6) - blocks(1), 5);
}

#[test]
fn the_long_idle_block_interval_delays_no_fork_upgrade_or_failure_detection() {
    holds(2, vetoes::fork_while_idle);
    holds(2, vetoes::away_while_idle);
    holds(2, vetoes::upgraded_while_idle);
    let (runs, tally) = run_all(4, vetoes::voiceless_while_idle);
    assert_eq!(tally.get("mute replaced"), Some(&runs), "{tally:?}");
}

#[test]
fn replayed_heartbeats_and_those_of_validators_that_stopped_voting_do_not_block_a_recovery() {
    holds(2, vetoes::replayed);
    holds(3, vetoes::one_sealed_two_back);
}

#[test]
fn invariants_hold_under_random_faults_with_validator_heartbeats_enabled() {
    run_all(100, |seed| with_heartbeats(random_loss(seed)));
    run_all(30, |seed| with_heartbeats(random_fleet(seed)));
}
