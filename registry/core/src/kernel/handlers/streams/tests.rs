use axolotl_common::recovery::{PromisesToRegistry, StartId};

use super::*;

fn start(counter: u64) -> RegistryStart {
    RegistryStart {
        start_number: counter,
        id: StartId([1; 16]),
    }
}

#[test]
fn a_validator_that_overstates_the_registrys_start_count_at_each_takeover_cannot_exhaust_it() {
    for generation in [0, 3] {
        let mut own = start(max_counter_before_generation(generation) + 1);
        for take_over in 0..20 {
            let is_believed = |counter: &u64| {
                let answer = RecoveryAnswer {
                    newest_registry_start: Some(start(*counter)),
                    ..RecoveryAnswer::default()
                };
                is_credible(&answer, &[own], generation)
            };
            let highest = (own.start_number..).take_while(is_believed).last().unwrap();
            assert!(highest > own.start_number + 800, "{take_over}: {highest}");
            own = start(highest + 1);
            let met = PromisesToRegistry::default().accept_registry_with_offline_keys(
                axolotl_common::LastObeyedAuthority {
                    authority_generation: generation,
                    appointment_not_yet_on_chain: None,
                },
                &[own],
                true,
            );
            assert!(met.is_ok(), "{take_over}: {met:?}");
        }
    }
}
