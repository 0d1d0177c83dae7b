//! Appointments by owners and the enforced fault model: every history, and each rule broken on purpose.

use axolotl_model::{
    charter::{
        appointment::{Appointments, NO_USURPER},
        handover::{Handover, ONE_RECORD},
        split::{NO_FORK, NO_LOSS, Split},
    },
    rules::Mutant,
};
use stateright::{Checker, Model};

#[test]
fn only_the_current_owners_appoint() {
    Appointments(Mutant::None)
        .checker()
        .spawn_bfs()
        .join()
        .assert_properties();
    for mutant in [
        Mutant::OneOwnerDecides,
        Mutant::AuthorityAppoints,
        Mutant::FormerOwnersAppoint,
        Mutant::AppointmentNeverLapses,
    ] {
        assert!(
            Appointments(mutant)
                .checker()
                .spawn_bfs()
                .join()
                .discovery(NO_USURPER)
                .is_some(),
            "{mutant:?}"
        );
    }
}

#[test]
fn two_authorities_complete_one_recovery_record() {
    Handover(Mutant::None)
        .checker()
        .spawn_bfs()
        .join()
        .assert_properties();
    for mutant in [
        Mutant::AppointeeWithoutQuorum,
        Mutant::AppointeeIgnoresDraft,
        Mutant::AppointmentLapsesEarly,
    ] {
        assert!(
            Handover(mutant)
                .checker()
                .spawn_bfs()
                .join()
                .discovery(ONE_RECORD)
                .is_some(),
            "{mutant:?}"
        );
    }
}

#[test]
fn under_the_byzantine_fault_model_the_operator_completes_at_most_one_draft() {
    let check = |n, mutant| Split { n, mutant }.checker().spawn_bfs().join();
    for n in 1..=10 {
        check(n, Mutant::None).assert_properties();
    }
    for (n, mutant, broken) in [
        (4, Mutant::FaultModelIgnored, NO_LOSS),
        (4, Mutant::FaultModelIgnored, NO_FORK),
        (4, Mutant::SecondDraftStaged, NO_FORK),
        (5, Mutant::MarginSuffices, NO_FORK),
    ] {
        assert!(check(n, mutant).discovery(broken).is_some(), "{mutant:?}");
    }
}
