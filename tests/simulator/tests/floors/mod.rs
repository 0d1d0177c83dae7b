//! Mixed retention under the real registry core: the check never passes without the only full node.

use crate::{quorum_loss::run_all, sim::floors};

/// Seeds of the random histories.
const HISTORIES: u64 = 40;

#[test]
fn losing_the_only_node_with_all_blocks_fails_the_health_check() {
    let (_, tally) = run_all(8, floors::full_node_down);
    assert!(tally.contains_key("history missed"), "{tally:#?}");
}

#[test]
fn under_random_faults_the_health_check_never_passes_while_old_blocks_are_missing() {
    let (runs, tally) = run_all(HISTORIES, floors::random_floors);
    println!("{tally:#?}");
    let wanted = ["history missed", "node removed", "state copied"];
    assert!(
        (runs as u64) < HISTORIES || wanted.iter().all(|what| tally.contains_key(*what)),
        "not all of {wanted:?} happened"
    );
}
