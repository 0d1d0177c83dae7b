//! Disks that lose what they had synced fork nothing: see `sim/disk_faults.rs`.

use crate::{
    SEEDS, outcome,
    sim::{
        disk_faults::{clock_jumps, damaged_disks, lost_tails, old_copies, unfit_witness},
        histories, run, seeds, thefts,
        world::{Setup, Tally},
    },
};

#[test]
fn a_truncated_block_log_is_restored_from_the_consensus_log_or_from_peers() {
    let seeds = seeds(SEEDS);
    let (mut stored, mut fetched) = (0, 0);
    for seed in &seeds {
        let tally = outcome(lost_tails(*seed)).tally;
        stored += usize::from(tally.contains_key("block regained from the log"));
        fetched += usize::from(tally.contains_key("lost block awaited"));
    }
    println!(
        "{} seeds: {stored} regained blocks from the log, {fetched} from peers",
        seeds.len()
    );
    assert!(seeds.len() < 50 || (stored > 0 && fetched > 0));
}

#[test]
fn a_rolled_back_volume_is_detected_although_an_answering_peer_has_lost_its_log() {
    for seed in 0..10 {
        let unfit = outcome(unfit_witness(seed)).unfit;
        assert!(unfit.contains(&0), "seed {seed}: {unfit:?}");
    }
}

/// Runs the seeds of a schedule, and checks that they reach these events between them.
fn reaches(count: u64, setup: fn(u64) -> Setup, expected: &[&str]) {
    let (seeds, mut runs, mut failures) = (seeds(count), Tally::new(), Vec::new());
    for seed in &seeds {
        match run(setup(*seed)) {
            Ok(outcome) => outcome
                .tally
                .into_keys()
                .for_each(|event| *runs.entry(event).or_default() += 1),
            Err((violation, trace)) if seeds.len() == 1 => panic!("{trace}\n{violation:?}"),
            Err((violation, _)) => failures.push(format!("AXOLOTL_SIM_SEED={seed}: {violation:?}")),
        }
    }
    println!("{} seeds: {runs:?}", seeds.len());
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert!(seeds.len() < 50 || expected.iter().all(|event| runs.contains_key(*event)));
}

#[test]
fn after_random_disk_damage_the_chain_heals_or_halts_but_never_forks() {
    reaches(
        SEEDS,
        damaged_disks,
        &[
            "unfit: ShortLog",
            "unfit: Hole",
            "unfit: Vote",
            "fit again",
            "halted by damage",
        ],
    );
}

#[test]
fn reverting_validators_to_disk_snapshots_loses_no_finalised_block() {
    reaches(
        100,
        old_copies,
        &["unfit: Vote", "recovery record", "halted by damage"],
    );
}

#[test]
fn blocks_resume_after_clock_jumps_are_corrected() {
    reaches(100, clock_jumps, &[]);
}

#[test]
fn validators_reverted_to_snapshots_sign_nothing_in_any_past_epoch() {
    reaches(
        100,
        histories::reverted,
        &[
            "held as an old copy",
            "refused at its start",
            "recovery record",
            "forced record",
            "halted by damage",
        ],
    );
}

#[test]
fn old_machines_sign_nothing_after_a_restart_and_the_new_registry_knows_the_past() {
    reaches(
        60,
        histories::restarted,
        &[
            "rules survive a restart",
            "validators changed after the backup",
            "epoch learned",
            "refused at its start",
            "held as an old copy",
            "recovery record",
        ],
    );
}

#[test]
fn a_block_log_truncated_across_several_epochs_is_restored() {
    reaches(
        60,
        histories::truncated,
        &["record regained", "adopted block regained"],
    );
}

#[test]
fn no_validator_stops_voting_over_a_proof_of_progress_that_is_forged_or_signed_by_retired_keys() {
    reaches(5, thefts::misled, &[]);
}

#[test]
fn a_validator_that_lags_signs_nothing_until_it_has_synced() {
    reaches(8, histories::outrun, &[]);
}

#[test]
fn validators_rolled_back_by_one_block_do_not_sign_that_height_again() {
    reaches(10, histories::one_block_back, &[]);
}

#[test]
fn a_proof_of_a_later_timeline_stops_every_receipt_and_a_report_interrupts_no_client() {
    reaches(52, histories::continued_elsewhere, &["receipts stopped"]);
}
