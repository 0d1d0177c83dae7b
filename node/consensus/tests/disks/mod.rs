//! Disks that lose what they had synced fork nothing: see `sim/disk_faults.rs`.

use crate::{
    SEEDS, outcome,
    sim::{
        disk_faults::{lost_tails, unfit_witness},
        seeds,
    },
};

#[test]
fn lost_block_log_tails_are_regained() {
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
fn an_unfit_peer_does_not_vouch_for_a_rolled_back_volume() {
    for seed in 0..10 {
        let unfit = outcome(unfit_witness(seed)).unfit;
        assert!(unfit.contains(&0), "seed {seed}: {unfit:?}");
    }
}
