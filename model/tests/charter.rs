//! Appointments by owners and the enforced fault model: every history, and each rule broken on purpose.

use axolotl_model::{
    charter::{
        appointment::{AppointmentModel, NO_USURPER},
        handover::{ONE_RECORD, RegistryHandoverModel},
        split::{CharterSplitModel, NO_FORK, NO_LOSS},
    },
    rules::Mutant,
};
use stateright::{Checker, Model};

#[test]
fn only_the_current_chain_owners_can_appoint_a_new_registry_key() {
    AppointmentModel(Mutant::None)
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
            AppointmentModel(mutant)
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
fn an_old_and_a_newly_appointed_registry_complete_at_most_one_recovery_record() {
    RegistryHandoverModel(Mutant::None)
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
            RegistryHandoverModel(mutant)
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
fn under_the_byzantine_fault_model_at_most_one_of_two_rival_recoveries_completes() {
    let check = |n, mutant| {
        CharterSplitModel {
            validator_count: n,
            mutant,
        }
        .checker()
        .spawn_bfs()
        .join()
    };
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
