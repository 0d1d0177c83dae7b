//! Votes on motions: see `sim/motions.rs` and `sim/motion_records.rs`.

use crate::{
    quorum_loss::run_all,
    sim::{
        motion_records,
        motions::{Ending, vote},
        seeds,
    },
};

#[test]
fn owners_approve_a_proposal_only_once_although_validators_and_keys_change_during_the_vote() {
    let (runs, tally) = run_all(24, |seed| vote(seed, Ending::Carried));
    assert!(tally["records during votes"] >= 5 * runs, "{tally:?}");
}

#[test]
fn withdrawing_a_governance_proposal_becomes_final_despite_competing_key_revocations() {
    run_all(12, |seed| vote(seed, Ending::Withdrawn));
}

#[test]
fn a_leader_with_a_slow_clock_cannot_enact_an_expired_governance_proposal() {
    run_all(6, |seed| vote(seed, Ending::Expired));
}

#[test]
fn a_registry_can_use_owner_approvals_only_for_the_proposal_they_approve_and_only_once() {
    let seeds = seeds(300);
    let mut carried_count = 0;
    for seed in &seeds {
        carried_count += motion_records::run(*seed).unwrap_or_else(|violation| {
            panic!("{violation:?}\nreplay with AXOLOTL_SIM_SEED={seed}")
        });
    }
    println!(
        "{carried_count} motions carried in {} histories",
        seeds.len()
    );
    assert!(seeds.len() < 10 || carried_count >= seeds.len());
}
