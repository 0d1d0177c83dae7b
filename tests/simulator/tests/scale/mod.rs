//! What more validators cost, beyond the sets that one machine can run.

use crate::{
    outcome,
    sim::{faults::Plan, net::Micros, steady_setup, world::costs::Costs},
};

/// Fitted to 4 to 16 validators on one machine, where a block cost each node 6.2 to 14.6 ms of CPU (`axolotl bench --rate 4`).
/// The delays are those within a data centre.
const COSTS: Costs = Costs {
    message: 285,
    overhead: 450,
    delay: (100, 300),
};
/// CPU time of a node for a block, apart from its messages.
const BLOCK_COST: Micros = 3_250;

#[test]
fn messages_per_node_and_block_grow_linearly_with_the_number_of_validators() {
    // The two largest sets take a minute.
    let is_long_run = std::env::var_os("AXOLOTL_SOAK").is_some();
    let sizes = [4, 7, 10, 16, 50, 100].into_iter();
    for n in sizes.filter(|n| *n <= 16 || is_long_run) {
        let mut setup = steady_setup(0, n);
        setup.plan = Plan {
            costs: Some(COSTS),
            block_cost: BLOCK_COST,
            execution: 200,
            heal_at: 5_000_000,
            transaction_every: 250_000,
            ..setup.plan
        };
        let mut outcome = outcome(setup);
        let meter = &mut outcome.meter;
        meter.finality.sort_unstable();
        let finality = meter.finality[meter.finality.len() / 2];
        let stored = outcome.blocks * n as u64;
        let messages = meter.messages as f64 / stored as f64;
        println!(
            "MEASURED {n} simulated validators: final after {:.0} ms; for each block and node {messages:.0} messages, \
             {:.1} ms of CPU, {} bytes",
            finality as f64 / 1e3,
            (BLOCK_COST as f64 + messages * COSTS.message as f64) / 1e3,
            meter.bytes as u64 / stored
        );
        assert_eq!(outcome.late_rounds, 0, "{n} validators");
        // Of each other validator two votes, and its certificate when a precommit reached it after its decision.
        assert!(messages < 3.0 * n as f64, "{n} validators: {messages}");
    }
}
