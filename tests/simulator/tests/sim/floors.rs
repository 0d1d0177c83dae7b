//! Faults while one node keeps every block, and all others have `HISTORY_BLOCKS`. `world/green.rs`
//! checks that the loss of that node fails the check.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::{
    faults::Fault,
    fleets::{one_stopped, random_fleet},
    losses::LossFault,
    machine::FleetFault,
    net::Micros,
    world::{Setup, copies::Copying},
};

const SECOND: Micros = 1_000_000;
/// Time without faults, in which the registry hears each node's setting.
const CALM: Micros = 15 * SECOND;
/// Time from the loss of the full node to the end of the faults: enough to replace it, and to catch
/// a check that passes.
const OUTAGE: Micros = 90 * SECOND;
const PRUNE_INTERVAL: usize = 5 * SECOND as usize;

/// Gives all nodes but one a limit. The full node then goes down, and in some runs the registry
/// restarts meanwhile.
fn with_one_full_node(mut setup: Setup) -> Setup {
    let mut rng = ChaCha8Rng::seed_from_u64(setup.seed ^ 0x00f1_0025);
    let full = rng.random_range(0..setup.n);
    let lost_at = CALM + rng.random_range(0..10 * SECOND);

    let plan = &mut setup.plan;
    for (at, _) in &mut plan.events {
        *at += CALM;
    }
    plan.heal_at = (plan.heal_at + CALM).max(lost_at + OUTAGE);
    plan.transaction_every = 2 * SECOND;

    let prunes = (0..plan.heal_at).step_by(PRUNE_INTERVAL);
    let prunes = prunes.map(|at| (at, Fault::Fleet(FleetFault::Prune { full })));
    plan.events.extend(prunes);

    let loss = if rng.random_bool(0.5) {
        FleetFault::Stop(full)
    } else {
        FleetFault::Freeze(full)
    };
    plan.events.push((lost_at, Fault::Fleet(loss)));

    if rng.random_bool(0.7) {
        let killed_at = lost_at + rng.random_range(0..30 * SECOND);
        let start = LossFault::StartRegistry { slot: 0, store: 0 };
        plan.events.extend([
            (killed_at, Fault::Loss(LossFault::KillRegistry(0))),
            (killed_at + 2 * SECOND, Fault::Loss(start)),
        ]);
    }
    plan.events.sort_by_key(|(at, _)| *at);

    // A trap may kill the registry before it has heard of the full node.
    if let Some(loss) = &mut setup.loss {
        loss.traps.clear();
    }
    setup.copying = Some(Copying::QUICK);
    setup
}

/// The full node of four goes down, and nothing else happens to the nodes.
pub(crate) fn full_node_down(seed: u64) -> Setup {
    let mut setup = one_stopped(seed);
    setup.plan.events.clear();
    with_one_full_node(setup)
}

/// The same among the faults of [`random_fleet`].
pub(crate) fn random_floors(seed: u64) -> Setup {
    with_one_full_node(random_fleet(seed))
}
