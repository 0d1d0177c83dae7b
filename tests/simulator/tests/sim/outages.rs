//! Signals, reboots, restores and refusals on one machine.
//!
//! The liveness invariant of these runs: once the faults stop, the chain goes on and the fleet becomes whole, with no help but
//! one start of the registry, and a take-over after a restore.

use axolotl_registry_core::instance::InstanceOrigin;
use rand::{RngExt, SeedableRng, seq::IndexedRandom};
use rand_chacha::ChaCha8Rng;

use super::{
    faults::Fault,
    fleets::setup,
    machine::{Fleet, FleetFault},
    net::Micros,
    world::Setup,
};

const SECOND: Micros = 1_000_000;

/// A fault of the machine, or of the registry's store.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Outage {
    /// From now on the runtime keeps a lease and lists node data, and nobody starts a node by hand.
    Unattended,
    /// Registry and nodes exit: by SIGTERM, or by a power cut.
    Reboot { is_graceful: bool },
    /// An operator shuts everything down.
    Down,
    /// The registry starts on its store.
    Up,
    /// The store is backed up. A proper backup lacks the newest start.
    BackUp { is_proper: bool },
    /// The registry starts on an empty store.
    LoseStore,
    /// The registry starts on the backup.
    Restore,
    /// The runtime refuses to start nodes, or starts them again.
    Refuse(bool),
    /// The data directory of a running node is deleted.
    Vanish { node: usize, is_reported: bool },
}

impl From<Outage> for FleetFault {
    fn from(outage: Outage) -> Self {
        Self::Outage(outage)
    }
}

/// `n` validators with faults at these seconds, which end five seconds after the last one.
fn unattended(seed: u64, n: usize, faults: &[(u64, FleetFault)]) -> Setup {
    let fleet = Fleet {
        max_nodes: 10,
        origin: InstanceOrigin::Registry,
        is_watched: false,
        zones: 0,
        spares: 0,
    };
    let all = [(0, Outage::Unattended.into())]
        .into_iter()
        .chain(faults.iter().copied());
    let events = all.map(|(at, fault)| (at * SECOND, Fault::Fleet(fault)));
    let last = faults.iter().map(|(at, _)| *at).max().unwrap_or_default();
    setup(
        seed,
        n,
        fleet,
        events.collect(),
        Vec::new(),
        (last + 5) * SECOND,
    )
}

/// A random mix.
pub(crate) fn random_outages(seed: u64) -> Setup {
    let mut rng = ChaCha8Rng::seed_from_u64(seed ^ 0x0007_a6e5);
    let n = *[1, 3, 4, 4, 4, 4, 5, 7].choose(&mut rng).unwrap();
    let restores = rng.random_bool(0.4);
    let (mut faults, mut at) = (Vec::new(), 3);
    for _ in 0..rng.random_range(1..7) {
        at += rng.random_range(0..10);
        let (place, back) = (rng.random_range(0..12), at + rng.random_range(1..15));
        let mut until =
            |from: Outage, to: Outage| faults.extend([(at, from.into()), (back, to.into())]);
        match rng.random_range(0..9) {
            0 | 1 => until(
                Outage::Reboot {
                    is_graceful: rng.random(),
                },
                Outage::Up,
            ),
            2 => until(Outage::Down, Outage::Up),
            3 => until(Outage::Refuse(true), Outage::Refuse(false)),
            4 => faults.push((at, FleetFault::Exit(place))),
            // A take-over needs the disks of a quorum.
            5 if !restores => faults.push((at, FleetFault::Remove(place))),
            _ => faults.extend(
                (0..rng.random_range(1..=n)).map(|more| (at, FleetFault::Stop(place + more))),
            ),
        }
    }
    if restores {
        faults.push((
            rng.random_range(2..=at),
            Outage::BackUp { is_proper: true }.into(),
        ));
        at += rng.random_range(1..20);
        if rng.random() {
            faults.push((at, Outage::Reboot { is_graceful: false }.into()));
        }
        if rng.random() {
            faults.push((at, Outage::LoseStore.into()));
        }
        faults.push((at + 5, Outage::Restore.into()));
    }
    let mut setup = unattended(seed, n, &faults);
    // Revived validators run beside their replacements until those are removed, even above `MAX_NODES`.
    setup.not_checked.push("room");
    // A backup cannot know the numbers of nodes that were erased since.
    setup.not_checked.extend(restores.then_some("numbers"));
    setup
}

/// Three of four get a SIGTERM, then everything is shut down.
pub(crate) fn three_stopped(seed: u64) -> Setup {
    unattended(
        seed,
        4,
        &[
            (3, FleetFault::Stop(0)),
            (3, FleetFault::Stop(1)),
            (3, FleetFault::Stop(2)),
            (6, Outage::Down.into()),
        ],
    )
}

/// Two of four lose their disks in a power cut.
pub(crate) fn two_lost_in_a_reboot(seed: u64) -> Setup {
    unattended(
        seed,
        4,
        &[
            (3, FleetFault::Remove(0)),
            (3, FleetFault::Remove(0)),
            (4, Outage::Reboot { is_graceful: false }.into()),
        ],
    )
}

/// After a reboot the store is lost, and restored from a backup that is two replacements old.
pub(crate) fn restored_after_a_reboot(seed: u64) -> Setup {
    unattended(
        seed,
        4,
        &[
            (2, Outage::BackUp { is_proper: true }.into()),
            (3, FleetFault::Stop(0)),
            (20, FleetFault::Stop(0)),
            (60, Outage::Reboot { is_graceful: false }.into()),
            (60, Outage::LoseStore.into()),
            (70, Outage::Restore.into()),
        ],
    )
}

/// A validator stops under a restored registry that the nodes have no reason to refuse.
pub(crate) fn stopped_after_a_restore(seed: u64) -> Setup {
    unattended(
        seed,
        4,
        &[
            (2, Outage::BackUp { is_proper: false }.into()),
            (3, Outage::Restore.into()),
            (8, FleetFault::Stop(0)),
        ],
    )
}

/// The store is lost in a reboot.
pub(crate) fn store_lost(seed: u64) -> Setup {
    unattended(
        seed,
        4,
        &[
            (2, Outage::BackUp { is_proper: true }.into()),
            (3, Outage::Reboot { is_graceful: true }.into()),
            (3, Outage::LoseStore.into()),
            (15, Outage::Restore.into()),
        ],
    )
}

/// A validator crashes while the runtime can start nothing.
pub(crate) fn refused(seed: u64) -> Setup {
    unattended(
        seed,
        4,
        &[
            (2, Outage::Refuse(true).into()),
            (3, FleetFault::Exit(0)),
            (30, Outage::Refuse(false).into()),
        ],
    )
}

/// The data of three of four vanishes, on a chain whose validators delay changes that nobody approves.
pub(crate) fn three_vanished(seed: u64) -> Setup {
    let mut faults = [0, 1, 2]
        .map(|node| {
            (
                3,
                Outage::Vanish {
                    node,
                    is_reported: true,
                }
                .into(),
            )
        })
        .to_vec();
    faults.push((30, Outage::Up.into()));
    Setup {
        guarded: true,
        ..unattended(seed, 4, &faults)
    }
}

/// Two of four stop, and the registry does not know that the data of a third has vanished.
pub(crate) fn vanished_survivor(seed: u64) -> Setup {
    unattended(
        seed,
        4,
        &[
            (
                2,
                Outage::Vanish {
                    node: 0,
                    is_reported: false,
                }
                .into(),
            ),
            (3, FleetFault::Stop(1)),
            (3, FleetFault::Stop(2)),
            (40, Outage::Down.into()),
        ],
    )
}
