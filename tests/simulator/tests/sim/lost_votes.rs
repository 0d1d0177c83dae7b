//! Validators that live while their votes are late, lost, or said to be: a registry that starts and stops the nodes must
//! replace those whose votes are lost for good, and nobody else. `sim/world/removals.rs` checks who loses a seat.

use std::collections::BTreeMap;

use axolotl_registry_core::instance::InstanceOrigin;
use rand::{RngExt, SeedableRng, seq::SliceRandom};
use rand_chacha::ChaCha8Rng;

use super::{
    byzantine::ActorKind,
    faults::Fault,
    fleets,
    machine::{Fleet, FleetFault},
    net::Micros,
    world::{Setup, copies::Copying},
};

const SECOND: Micros = 1_000_000;
/// Most nodes in a run.
const MAX_NODES: usize = 10;

fn watched(seed: u64, n: usize, events: Vec<(Micros, Fault)>, until: Micros) -> Setup {
    let fleet = Fleet {
        max_nodes: MAX_NODES,
        origin: match seed.is_multiple_of(2) {
            true => InstanceOrigin::External,
            false => InstanceOrigin::Registry,
        },
        is_watched: true,
        zones: 0,
        spares: 0,
    };
    fleets::setup(seed, n, fleet, events, Vec::new(), until)
}

/// For an hour one validator is 300 ms away, and one message in twenty is lost.
pub(crate) fn far_for_an_hour(seed: u64) -> Setup {
    let events = vec![
        (0, Fault::Noise(5, 0, 0)),
        (2 * SECOND, Fault::Far(3, 300_000)),
    ];
    watched(seed, 4, events, 3_600 * SECOND)
}

/// One validator executes each block for longer than the others need to decide it, on a busy or an idle chain.
pub(crate) fn overtaken(seed: u64) -> Setup {
    let mut setup = watched(seed, 4, Vec::new(), 90 * SECOND);
    setup.plan.block_cost = 5_000;
    setup.plan.speeds = vec![1, 1, 1, 20];
    setup.plan.transaction_every = [20 * SECOND, SECOND / 2][seed as usize % 2];
    setup
}

/// The votes of one validator are lost for good.
pub(crate) fn lost_for_good(seed: u64) -> Setup {
    let n = if seed.is_multiple_of(3) { 7 } else { 4 };
    let node = usize::try_from(seed).unwrap() % n;
    let events = vec![(3 * SECOND, Fault::Voiceless(node))];
    watched(seed, n, events, 100 * SECOND)
}

/// The votes of one validator and of all nodes that are started later are lost: the cause is where they run.
pub(crate) fn lost_in_a_zone(seed: u64) -> Setup {
    let zone = std::iter::once(3).chain(4..MAX_NODES);
    let events = zone.map(|node| (3 * SECOND, Fault::Voiceless(node)));
    watched(seed, 4, events.collect(), 700 * SECOND)
}

/// The votes of two of seven are lost, a minute apart.
pub(crate) fn one_after_the_other(seed: u64) -> Setup {
    let events = vec![
        (3 * SECOND, Fault::Voiceless(5)),
        (63 * SECOND, Fault::Voiceless(6)),
    ];
    watched(seed, 7, events, 150 * SECOND)
}

/// The votes of one of seven are lost; another one is stopped shortly before the first would be replaced.
pub(crate) fn lost_and_gone(seed: u64) -> Setup {
    let stopped = 31 * SECOND + (seed % 4) * 500_000;
    let events = vec![
        (3 * SECOND, Fault::Voiceless(6)),
        (stopped, Fault::Fleet(FleetFault::Stop(2))),
    ];
    watched(seed, 7, events, 100 * SECOND)
}

/// Some links are cut in one direction only; every node still reaches every other one through others.
pub(crate) fn one_way(seed: u64) -> Setup {
    let mut rng = ChaCha8Rng::seed_from_u64(seed ^ 0x0a5e_0003);
    let n = if rng.random_bool(0.5) { 4 } else { 7 };
    // A ring through all nodes stays whole.
    let mut ring: Vec<usize> = (0..n).collect();
    ring.shuffle(&mut rng);
    let next: BTreeMap<usize, usize> = (0..n)
        .map(|place| (ring[place], ring[(place + 1) % n]))
        .collect();
    let links = (0..n).flat_map(|from| (0..n).map(move |to| (from, to)));
    let cut = links.filter(|(from, to)| from != to && next[from] != *to && rng.random_bool(0.5));
    let events = vec![(3 * SECOND, Fault::CutLinks(cut.collect()))];
    watched(seed, n, events, 120 * SECOND)
}

fn with_liar(mut setup: Setup, kind: ActorKind) -> Setup {
    setup.plan.actors = [(0, kind)].into();
    setup
}

/// The leader censors one validator, and accuses it before the registry.
pub(crate) fn censoring_leader(seed: u64) -> Setup {
    let relayed = vec![(0, Fault::CutLinks(Vec::new()))];
    with_liar(
        watched(seed, 4, relayed, 120 * SECOND),
        ActorKind::Censoring,
    )
}

/// The leader signs several blocks in each of its rounds.
pub(crate) fn equivocating_leader(seed: u64) -> Setup {
    with_liar(
        watched(seed, 4, Vec::new(), 60 * SECOND),
        ActorKind::ManyBodies,
    )
}

/// One of two validators is not wanted any more: one node is left that holds the blocks.
pub(crate) fn one_copy_left(seed: u64) -> Setup {
    let events = vec![(3 * SECOND, Fault::Fleet(FleetFault::Scale(1)))];
    let mut setup = watched(seed | 1, 2, events, 60 * SECOND);
    if let Some(fleet) = &mut setup.fleet {
        fleet.is_watched = false;
    }
    setup
}

/// Three of four are stopped and replaced one after the other; the replacements take over states, and fetch the older blocks
/// much later.
pub(crate) fn replaced_before_the_backfill(seed: u64) -> Setup {
    let stops = [12, 30, 48].map(|at| (at * SECOND, Fault::Fleet(FleetFault::Stop(1))));
    let setup = watched(2 * seed + 1, 4, stops.into(), 93 * SECOND);
    Setup {
        copying: Some(Copying {
            lag: 2,
            takes: SECOND,
            lacks_for: 600 * SECOND,
            is_crowded: false,
        }),
        ..setup
    }
}

/// All four are stopped and replaced one after the other, before any successor has the older blocks; a fifth stop follows. On a
/// crowded disk, each vacant seat asks for the room of their data.
pub(crate) fn all_replaced_before_the_backfill(seed: u64, is_crowded: bool) -> Setup {
    let stops = [12, 30, 48, 66, 84].map(|at| (at * SECOND, Fault::Fleet(FleetFault::Stop(0))));
    let setup = watched(2 * seed + 1, 4, stops.into(), 260 * SECOND);
    Setup {
        copying: Some(Copying {
            lag: 2,
            takes: SECOND,
            lacks_for: 220 * SECOND,
            is_crowded,
        }),
        ..setup
    }
}

/// One of four is stopped and replaced; then two others are stopped, and a recovery is open when the time of the first
/// one's data is over.
pub(crate) fn lost_quorum_and_kept_data(seed: u64) -> Setup {
    let later = 22 * SECOND + (seed % 5) * 500_000;
    let fleet = |fault| Fault::Fleet(fault);
    let events = vec![
        (3 * SECOND, fleet(FleetFault::Stop(1))),
        (later, fleet(FleetFault::Stop(2))),
        (later, fleet(FleetFault::Stop(3))),
    ];
    watched(seed | 1, 4, events, 60 * SECOND)
}
