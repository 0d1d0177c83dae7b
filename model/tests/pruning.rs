//! Pruning to a size budget: every order of events, and each rule broken on purpose.

use axolotl_model::{
    pruning::{COPIES_REMAIN, Pruning},
    rules::Mutant,
};
use stateright::{Checker, Model};

#[test]
fn a_block_keeps_its_last_copies() {
    let checker = Pruning(Mutant::None).checker().spawn_dfs().join();
    println!("{} states", checker.unique_state_count());
    checker.assert_properties();
}

#[test]
fn each_rule_of_pruning_is_needed() {
    for mutant in [
        Mutant::PromiseNotAwaited,
        Mutant::PartialCopyCounts,
        Mutant::FullCopyPrunes,
        Mutant::PromisedWhilePruning,
        Mutant::HistoryPromiseForgotten,
        Mutant::PruningCopyCounts,
    ] {
        let checker = Pruning(mutant).checker().spawn_bfs().join();
        let history = checker.discovery(COPIES_REMAIN);
        let history = history.unwrap_or_else(|| panic!("{mutant:?} is not caught"));
        println!("{mutant:?}: {:?}", history.into_actions());
    }
}
