//! Nodes that prune to a size budget, under the real registry core: no block loses its last copies.

use crate::{
    quorum_loss::run_all,
    sim::{budgets, run},
};

/// Seeds of the random histories.
const HISTORIES: u64 = 80;

#[test]
fn under_random_faults_nodes_prune_only_blocks_stored_by_the_nodes_that_keep_all_history() {
    let (runs, tally) = run_all(HISTORIES, budgets::random_budgets);
    println!("{tally:#?}");
    let wanted = [
        "pruned for a budget",
        "permit ignored",
        "data removed",
        "recovery record",
        "restore",
    ];
    assert!(
        (runs as u64) < HISTORIES || wanted.iter().all(|what| tally.contains_key(*what)),
        "not all of {wanted:?} happened"
    );
}

#[test]
fn a_node_that_keeps_every_block_gets_exactly_one_successor_when_deleted_stopped_or_frozen() {
    for setup in [
        budgets::full_copy_deleted,
        budgets::full_copy_stopped,
        budgets::full_copy_frozen,
    ] {
        for seed in 0..3 {
            let tally = match run(setup(seed)) {
                Ok(outcome) => outcome.tally,
                Err((violation, trace)) => panic!("{trace}\nseed {seed}: {violation:?}"),
            };
            assert_eq!(
                tally.get("full copy promised"),
                Some(&3),
                "seed {seed}: {tally:?}"
            );
            for what in ["pruned for a budget", "older blocks fetched"] {
                assert!(tally.contains_key(what), "seed {seed}: {tally:?}");
            }
        }
    }
}
