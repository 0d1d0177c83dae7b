//! Runs whose faults are never lifted. The chain must heal, or report its halt with advice that ends it.

use axolotl_registry_core::instance::InstanceOrigin;
use rand::{RngExt, SeedableRng, seq::IndexedRandom};
use rand_chacha::ChaCha8Rng;

use super::{
    faults::Fault,
    fleets,
    losses::LossFault,
    machine::{Fleet, FleetFault},
    net::Micros,
    world::Setup,
};

const SECOND: Micros = 1_000_000;

/// A release whose consensus thread hangs at once.
pub(crate) const MUTE: &str = "mute";
/// The same, but it keeps reporting that it votes.
pub(crate) const MUTE_AND_UNAWARE: &str = "mute-unaware";

/// Faults that heartbeats alone do not show. A place counts instances, modulo their number.
#[derive(Clone, Copy, Debug)]
pub(crate) enum LastingFault {
    /// From now on, only an operator who follows the advice ends a fault.
    Begin,
    /// A disk hangs, and its process cannot be killed.
    HangDisk(usize),
    /// It responds again.
    WakeDisk(usize),
    /// An operator upgrades to this release.
    Upgrade(&'static str),
    /// The release that this instance runs begins to crash everywhere.
    ReleaseFails(usize),
}

pub(crate) fn lasting_faults(seed: u64) -> Setup {
    let mut rng = ChaCha8Rng::seed_from_u64(seed ^ 0x11fe);
    let n = *[1, 4, 4, 4, 4, 5, 7].choose(&mut rng).unwrap();
    let fleet = Fleet {
        max_nodes: 10,
        origin: InstanceOrigin::Registry,
        is_watched: false,
        zones: 0,
        spares: rng.random_range(0..2),
    };
    let release = [MUTE, MUTE_AND_UNAWARE, "newer"]
        .get(rng.random_range(0..5))
        .copied();
    let mut events = vec![(0, Fault::Lasting(LastingFault::Begin))];
    events.extend(release.map(|name| (16 * SECOND, Fault::Lasting(LastingFault::Upgrade(name)))));
    let end = rng.random_range(19 * SECOND..45 * SECOND);
    // A revival would give that release to a quorum, and then nothing tells it from a partition.
    let kinds = if release == Some(MUTE_AND_UNAWARE) {
        5
    } else {
        12
    };
    for _ in 0..rng.random_range(1..7) {
        let (at, place) = (rng.random_range(16 * SECOND..end), rng.random_range(0..n));
        events.push((
            at,
            match rng.random_range(0..kinds) {
                0..=2 => Fault::Fleet(FleetFault::Stop(place)),
                3 => Fault::Fleet(FleetFault::Freeze(place)),
                4 => Fault::Loss(LossFault::StartRegistry { slot: 0, store: 0 }),
                5 => Fault::CutHalf,
                6 => Fault::Lasting(LastingFault::ReleaseFails(place)),
                7 => Fault::Lasting(LastingFault::WakeDisk(place)),
                _ => Fault::Lasting(LastingFault::HangDisk(place)),
            },
        ));
    }
    Setup {
        // Replacements crash too, and a process that cannot be killed keeps running.
        not_checked: vec!["replacements", "room"],
        ..fleets::setup(seed, n, fleet, events, Vec::new(), end)
    }
}
