//! Restores from one archive: every order of events, and each rule broken on purpose.

use axolotl_model::{
    restore::{EPOCHS_RISE, ONE_BLOCK, ONE_SITE, RestoreModel, STAYS_ABANDONED, STAYS_REVOKED},
    rules::Mutant,
};
use stateright::{Checker, Model};

#[test]
fn repeated_restores_from_one_backup_leave_one_running_chain_and_revive_no_abandoned_fork() {
    let checker = RestoreModel(Mutant::None).checker().spawn_bfs().join();
    println!("{} states", checker.unique_state_count());
    checker.assert_properties();
}

#[test]
fn disabling_any_safety_rule_of_restoring_from_a_backup_is_caught() {
    for (mutant, property) in [
        (Mutant::RankedByHeight, STAYS_ABANDONED),
        (Mutant::ArchivedEpochsIgnored, EPOCHS_RISE),
        (Mutant::OldSiteIgnored, ONE_SITE),
        (Mutant::StaleDisksStart, ONE_BLOCK),
        (Mutant::RestoredBeforeRevocation, STAYS_REVOKED),
    ] {
        let checker = RestoreModel(mutant).checker().spawn_bfs().join();
        let history = checker.discovery(property);
        let history = history.unwrap_or_else(|| panic!("{mutant:?} is not caught"));
        println!("{mutant:?}: {:?}", history.into_actions());
    }
}
