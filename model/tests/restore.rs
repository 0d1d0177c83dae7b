//! Restores from one archive: every order of events, and each rule broken on purpose.

use axolotl_model::{
    restore::{EPOCHS_RISE, ONE_BLOCK, ONE_SITE, Restore, STAYS_ABANDONED, STAYS_REVOKED},
    rules::Mutant,
};
use stateright::{Checker, Model};

#[test]
fn restores_keep_one_chain() {
    let checker = Restore(Mutant::None).checker().spawn_bfs().join();
    println!("{} states", checker.unique_state_count());
    checker.assert_properties();
}

#[test]
fn each_rule_of_a_restore_is_needed() {
    for (mutant, property) in [
        (Mutant::RankedByHeight, STAYS_ABANDONED),
        (Mutant::ArchivedEpochsIgnored, EPOCHS_RISE),
        (Mutant::OldSiteIgnored, ONE_SITE),
        (Mutant::StaleDisksStart, ONE_BLOCK),
        (Mutant::RestoredBeforeRevocation, STAYS_REVOKED),
    ] {
        let checker = Restore(mutant).checker().spawn_bfs().join();
        let history = checker.discovery(property);
        let history = history.unwrap_or_else(|| panic!("{mutant:?} is not caught"));
        println!("{mutant:?}: {:?}", history.into_actions());
    }
}
