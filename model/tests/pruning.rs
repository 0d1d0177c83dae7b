//! Pruning to a size budget: every order of events, and each rule broken on purpose.

use axolotl_model::{
    pruning::{COPIES_REMAIN, PruningModel},
    rules::Mutant,
};
use stateright::{Checker, Model};

#[test]
fn pruning_never_deletes_the_last_copies_of_a_block() {
    let checker = PruningModel(Mutant::None).checker().spawn_dfs().join();
    println!("{} states", checker.unique_state_count());
    checker.assert_properties();
}

#[test]
fn disabling_any_pruning_rule_loses_the_last_copies_of_a_block() {
    for mutant in [
        Mutant::PromiseNotAwaited,
        Mutant::PartialCopyCounts,
        Mutant::FullCopyPrunes,
        Mutant::PromisedWhilePruning,
        Mutant::HistoryPromiseForgotten,
        Mutant::PruningCopyCounts,
    ] {
        let checker = PruningModel(mutant).checker().spawn_bfs().join();
        let history = checker.discovery(COPIES_REMAIN);
        let history = history.unwrap_or_else(|| panic!("{mutant:?} is not caught"));
        println!("{mutant:?}: {:?}", history.into_actions());
    }
}
