//! Faults while nodes prune to a size budget. See `world/budgets.rs` for the invariants.

use axolotl_registry_core::instance::InstanceOrigin;

use super::{
    faults::Fault,
    fleets::{random_fleet, setup},
    machine::{Fleet, FleetFault},
    net::Micros,
    outages::random_outages,
    world::{Setup, copies::Copying},
};

const SECOND: Micros = 1_000_000;

/// Puts every node above its budget from this second on. Nodes that join copy a state, since few have the blocks.
fn with_budgets(mut setup: Setup, second: u64) -> Setup {
    let events = &mut setup.plan.events;
    events.push((second * SECOND, Fault::Fleet(FleetFault::Budgets)));
    events.sort_by_key(|(at, _)| *at);
    setup.plan.transaction_every = 2 * SECOND;
    setup.copying = Some(Copying::QUICK);
    setup
}

/// In turn the faults of [`random_fleet`], and the reboots and restored stores of [`random_outages`].
pub(crate) fn random_budgets(seed: u64) -> Setup {
    let setup = match seed % 2 {
        0 => random_fleet(seed),
        _ => random_outages(seed),
    };
    with_budgets(setup, seed % 7)
}

/// Of four validators the first two are full copies. This happens to the first once the others have pruned.
fn to_a_full_copy(seed: u64, fault: FleetFault) -> Setup {
    let fleet = Fleet {
        max_nodes: 10,
        origin: InstanceOrigin::Registry,
        is_watched: false,
        zones: 0,
        spares: 0,
    };
    let events = vec![(20 * SECOND, Fault::Fleet(fault))];
    // A node that reported no budget yet would be designated first.
    with_budgets(setup(seed, 4, fleet, events, Vec::new(), 70 * SECOND), 0)
}

/// A full copy is drained and deleted.
pub(crate) fn full_copy_deleted(seed: u64) -> Setup {
    to_a_full_copy(
        seed,
        FleetFault::Leave {
            place: 0,
            delete: true,
        },
    )
}

/// A full copy is stopped.
pub(crate) fn full_copy_stopped(seed: u64) -> Setup {
    to_a_full_copy(seed, FleetFault::Stop(0))
}

/// A full copy falls silent, and lags while the registry still takes it for healthy.
pub(crate) fn full_copy_frozen(seed: u64) -> Setup {
    to_a_full_copy(seed, FleetFault::Freeze(0))
}
