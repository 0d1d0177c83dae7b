//! Chains with a batch timeout, whose leaders skip the pause on credit.

use axolotl_common::genesis::DEFAULT_BATCH_TIMEOUT_MS;

use crate::{
    holds, outcome,
    sim::{
        random_setup, steady_setup,
        world::{Setup, costs::Costs},
    },
};

fn paced(mut setup: Setup) -> Setup {
    setup.plan.pacing.timing.light_load_block_pause_ms = Some(DEFAULT_BATCH_TIMEOUT_MS);
    setup
}

/// Ten transactions a second, and another leader every five blocks.
fn light_load(seconds: u64) -> Setup {
    let mut setup = paced(steady_setup(0, 4));
    setup.turns.term = 5;
    setup.plan.heal_at = seconds * 1_000_000;
    setup.plan.transaction_every = 100_000;
    setup.plan.execution = 200;
    setup.plan.costs = Some(Costs {
        message: 100,
        overhead: 0,
        delay: (100, 300),
    });
    setup
}

#[test]
fn a_short_burst_of_transactions_is_finalised_without_the_batching_delay() {
    let mut outcome = outcome(light_load(10));
    let finality = &mut outcome.meter.finality;
    finality.sort_unstable();
    assert!(finality[finality.len() * 9 / 10] < 50_000, "{finality:?}");
    assert_eq!(outcome.late_rounds, 0);
}

#[test]
fn rotating_leaders_share_one_limit_on_how_many_blocks_may_skip_the_batching_delay() {
    let outcome = outcome(light_load(60));
    // The credit and four a second, and the few with which a run ends. A block for each transaction would be 600.
    let blocks = outcome.blocks;
    assert!((320..=390).contains(&blocks), "{blocks}");
    assert_eq!(outcome.late_rounds, 0);
}

#[test]
fn clients_that_await_each_receipt_rarely_incur_the_batching_delay() {
    for (clients, think_time) in [(1, 5_000), (4, 5_000), (16, 5_000), (1, 100_000)] {
        let mut setup = light_load(20);
        setup.turns.term = 1_000;
        setup.plan.pacing.waiting_clients = clients;
        setup.plan.transaction_every = think_time;
        let mut outcome = outcome(setup);
        let finality = &mut outcome.meter.finality;
        finality.sort_unstable();
        let p90 = finality[finality.len() * 9 / 10];
        // With a pause for each block beyond the first credit, there would be 200.
        let blocks = outcome.blocks;
        assert!(
            p90 < 50_000 && blocks > 260,
            "{clients} clients: p90 {p90} µs, {blocks} blocks"
        );
        assert_eq!(outcome.late_rounds, 0);
    }
}

#[test]
fn a_steady_stream_of_transactions_is_batched_under_one_leader() {
    for every in [100_000, 20_000] {
        let mut setup = light_load(60);
        setup.turns.term = 1_000;
        setup.plan.transaction_every = every;
        let blocks = outcome(setup).blocks;
        assert!(blocks <= 390, "one in {every} µs: {blocks} blocks");
    }
}

#[test]
fn invariants_hold_under_random_faults_with_a_batch_timeout() {
    holds(20, |seed| {
        let mut setup = paced(random_setup(seed, 4, 1));
        setup.plan.pacing.waiting_clients = [0, 0, 1, 6][seed as usize % 4];
        setup
    });
}
