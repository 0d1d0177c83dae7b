//! Faults around a registry that runs the nodes itself, drawn from a seed.

use axolotl_common::FaultModel;
use axolotl_registry_core::instance::InstanceOrigin;
use rand::{RngExt, SeedableRng, seq::IndexedRandom};
use rand_chacha::ChaCha8Rng;

use super::{
    faults::{Fault, Plan},
    losses::{Expect, Loss, LossFault, Trap},
    machine::{Fleet, FleetFault},
    net::Micros,
    thefts::Theft,
    world::{Setup, copies::Copying, turns::Turns},
};

const SECOND: Micros = 1_000_000;
/// Largest number of nodes in a run, living and removed.
pub(crate) const MOST_NUMBERS: usize = 100;
/// Number of registry writes from which the one is drawn at which the registry dies.
const WRITES: usize = 60;

/// Nodes exit, are stopped, removed and frozen; operators scale, drain and delete; the registry dies at its writes;
/// its runtime does not answer, reports late, or never.
pub(crate) fn random_fleet(seed: u64) -> Setup {
    let mut rng = ChaCha8Rng::seed_from_u64(seed ^ 0x00f1_ee70);
    let n = *[1, 2, 3, 4, 4, 4, 4, 5, 6, 7].choose(&mut rng).unwrap();
    let max_nodes = *[n, n + 1, 10].choose(&mut rng).unwrap();
    let origin = match rng.random_bool(0.5) {
        true => InstanceOrigin::External,
        false => InstanceOrigin::Registry,
    };
    let mut events = Vec::new();
    if rng.random_bool(0.4) {
        let (loss, twice) = (rng.random_range(0..10), rng.random_range(0..10));
        events.push((0, Fault::Noise(loss, twice, 0)));
    }
    if rng.random_bool(0.4) {
        let late = rng.random_range(100_000..8 * SECOND);
        events.push((0, Fault::Fleet(FleetFault::Late(late))));
    }
    let mut last = 0;
    for _ in 0..rng.random_range(1..10) {
        let at = rng.random_range(2 * SECOND..60 * SECOND);
        let back = at + rng.random_range(SECOND..25 * SECOND);
        let place = rng.random_range(0..12);
        let fleet = |fault| Fault::Fleet(fault);
        let (fault, end) = match rng.random_range(0..14) {
            0..=2 => (FleetFault::Exit(place), None),
            3 | 4 => (FleetFault::Stop(place), Some(FleetFault::Start(place))),
            5 | 6 => (FleetFault::Freeze(place), Some(FleetFault::Thaw(place))),
            7 => (FleetFault::Remove(place), None),
            8 => (
                FleetFault::Runtime { answers: false },
                Some(FleetFault::Runtime { answers: true }),
            ),
            9 | 10 => (FleetFault::Scale(rng.random_range(1..=max_nodes)), None),
            11 => {
                let delete = rng.random_bool(0.5);
                (FleetFault::Leave { place, delete }, None)
            }
            _ => {
                events.push((at, Fault::Loss(LossFault::KillRegistry(0))));
                let again = LossFault::StartRegistry { slot: 0, store: 0 };
                events.push((back, Fault::Loss(again)));
                continue;
            }
        };
        last = last.max(at);
        events.push((at, fleet(fault)));
        if let Some(end) = end.filter(|_| rng.random_bool(0.7)) {
            events.push((back, fleet(end)));
            last = last.max(back);
        }
    }
    let traps = (0..rng.random_range(0..3)).map(|_| Trap {
        write: rng.random_range(1..=WRITES),
        before: rng.random_bool(0.5),
        faults: vec![
            (0, Fault::Loss(LossFault::KillRegistry(0))),
            (
                rng.random_range(100_000..6 * SECOND),
                Fault::Loss(LossFault::StartRegistry { slot: 0, store: 0 }),
            ),
        ],
    });
    let traps = traps.collect();
    // Drawn last: what else happens is the same with it and without.
    let copying = rng.random_bool(0.5).then_some(Copying {
        lag: 3,
        takes: 2 * SECOND,
        lacks_for: 40 * SECOND,
        is_crowded: seed.is_multiple_of(3),
    });
    let fleet = Fleet {
        max_nodes,
        origin,
        is_watched: false,
        zones: 0,
        spares: 0,
    };
    Setup {
        copying,
        ..setup(seed, n, fleet, events, traps, last + 5 * SECOND)
    }
}

/// Four nodes of a compose file, with room for `max_nodes` at most.
fn four(seed: u64, max_nodes: usize, events: Vec<(Micros, FleetFault)>, until: Micros) -> Setup {
    given(seed, 4, max_nodes, events, until)
}

/// `n` nodes of a compose file, with room for `max_nodes` at most.
fn given(
    seed: u64,
    n: usize,
    max_nodes: usize,
    events: Vec<(Micros, FleetFault)>,
    until: Micros,
) -> Setup {
    let fleet = Fleet {
        max_nodes,
        origin: InstanceOrigin::External,
        is_watched: false,
        zones: 0,
        spares: 0,
    };
    let events = events
        .into_iter()
        .map(|(at, fault)| (at, Fault::Fleet(fault)));
    setup(seed, n, fleet, events.collect(), Vec::new(), until)
}

/// One of four is stopped, and stays stopped until its seat is taken.
pub(crate) fn one_stopped(seed: u64) -> Setup {
    let place = usize::try_from(seed % 4).unwrap();
    four(
        seed,
        10,
        vec![(3 * SECOND, FleetFault::Stop(place))],
        40 * SECOND,
    )
}

/// Somebody has the authority's key and signs hundreds of changes of the validators, while one of four is stopped: the
/// genesis names offline keys.
pub(crate) fn raided(seed: u64) -> Setup {
    with_raids(one_stopped(seed))
}

/// The same with one to three validators, which all run: each of them is needed for a block.
pub(crate) fn few_raided(seed: u64) -> Setup {
    let n = 1 + usize::try_from(seed % 3).unwrap();
    with_raids(given(seed, n, 10, Vec::new(), 40 * SECOND))
}

fn with_raids(mut setup: Setup) -> Setup {
    let raids = (4..76).map(|half| {
        (
            half * SECOND / 2,
            Fault::Loss(LossFault::Theft(Theft::Raid)),
        )
    });
    setup.plan.events.extend(raids);
    setup.plan.events.sort_by_key(|(at, _)| *at);
    Setup {
        guarded: true,
        // The thief signs several records of one number.
        not_checked: vec!["records"],
        ..setup
    }
}

/// Two of four are stopped, one after the other.
pub(crate) fn two_stopped(seed: u64) -> Setup {
    let place = usize::try_from(seed % 3).unwrap();
    let apart = (seed % 5) * 500_000;
    let events = vec![
        (3 * SECOND, FleetFault::Stop(place)),
        (3 * SECOND + apart, FleetFault::Stop(place + 1)),
    ];
    four(seed, 10, events, 25 * SECOND)
}

/// Two of four are stopped, 20 s apart, while the chain has next to nothing to do.
pub(crate) fn stopped_on_an_idle_chain(seed: u64) -> Setup {
    let place = usize::try_from(seed % 3).unwrap();
    let events = vec![
        (3 * SECOND, FleetFault::Stop(place)),
        (23 * SECOND, FleetFault::Stop(place + 1)),
    ];
    let mut setup = four(seed, 10, events, 60 * SECOND);
    setup.plan.transaction_every = 20 * SECOND;
    setup.guarded = true;
    setup
}

/// Two of four are frozen, with a maximum of four nodes.
pub(crate) fn two_frozen_and_no_room(seed: u64) -> Setup {
    let place = usize::try_from(seed % 3).unwrap();
    let events = vec![
        (3 * SECOND, FleetFault::Freeze(place)),
        (3 * SECOND, FleetFault::Freeze(place + 1)),
    ];
    four(seed, 4, events, 45 * SECOND)
}

/// A cluster whose API server reports late, never, or that a node has ended which runs. At one of its writes the registry is
/// unplugged: its volume goes on without the write, another registry starts on it and gets the lease, and what the first one
/// has sent arrives afterwards.
pub(crate) fn clustered(seed: u64) -> Setup {
    let mut rng = ChaCha8Rng::seed_from_u64(seed ^ 0x00c1_05e2);
    let mut failure = || {
        let place = rng.random_range(0..8);
        match rng.random_range(0..3) {
            0 => FleetFault::Exit(place),
            1 => FleetFault::Stop(place),
            _ => FleetFault::Mistake(place),
        }
    };
    let events = vec![
        (0, FleetFault::Late(4 * SECOND)),
        (3 * SECOND, failure()),
        // By then the second registry has the lease, and has replaced the first node.
        (60 * SECOND, failure()),
    ];
    let late = rng.random_range(0..40 * SECOND);
    let unplugged = Trap {
        write: rng.random_range(1..=WRITES),
        before: true,
        faults: vec![
            (0, Fault::Fleet(FleetFault::Unplug { late })),
            (
                0,
                Fault::Loss(LossFault::StartRegistry { slot: 1, store: 0 }),
            ),
        ],
    };
    let mut setup = four(seed, 10, events, 85 * SECOND);
    setup.plan.leased = true;
    // The same number may be signed by both: nodes take one record.
    setup.not_checked = vec!["records"];
    if let Some(loss) = &mut setup.loss {
        loss.traps = vec![unplugged];
    }
    if let Some(fleet) = &mut setup.fleet {
        fleet.origin = InstanceOrigin::Registry;
    }
    setup
}

/// A zone fails as a whole, and is back after this time.
fn lost_zone(seed: u64, n: usize, zones: usize, lost: usize, back: Micros) -> Setup {
    let fleet = Fleet {
        max_nodes: 10,
        origin: InstanceOrigin::Registry,
        is_watched: false,
        zones,
        spares: 0,
    };
    let events = vec![
        (3 * SECOND, Fault::Fleet(FleetFault::LoseZone(lost))),
        (back, Fault::Fleet(FleetFault::ReturnZone)),
    ];
    setup(seed, n, fleet, events, Vec::new(), back + 5 * SECOND)
}

/// One of four zones fails, with one of four validators or with one or two of seven.
pub(crate) fn one_zone_of_four(seed: u64) -> Setup {
    let n = if seed.is_multiple_of(2) { 4 } else { 7 };
    let lost = usize::try_from(seed / 2 % 4).unwrap();
    lost_zone(seed, n, 4, lost, 50 * SECOND)
}

/// Of three zones the one with two of four validators fails.
pub(crate) fn larger_zone_of_three(seed: u64) -> Setup {
    lost_zone(seed, 4, 3, 0, 100 * SECOND)
}

/// A zone with two of four validators is switched off for maintenance: one of two or three zones, with or without a spare, and
/// with or without a restart of the registry meanwhile.
pub(crate) fn maintained_zone(seed: u64) -> Setup {
    let fleet = Fleet {
        max_nodes: 10,
        origin: InstanceOrigin::Registry,
        is_watched: false,
        zones: if seed % 3 == 2 { 2 } else { 3 },
        spares: usize::from(seed % 3 == 1),
    };
    let mut events = vec![
        (16 * SECOND, Fault::Fleet(FleetFault::BeginMaintenance(0))),
        (
            80 * SECOND,
            Fault::Fleet(FleetFault::EndMaintenance {
                after_recovery: false,
            }),
        ),
    ];
    if seed % 2 == 1 {
        let at = (17 + seed * 5 % 30) * SECOND;
        let again = LossFault::StartRegistry { slot: 0, store: 0 };
        events.push((at, Fault::Loss(LossFault::KillRegistry(0))));
        events.push((at + 2 * SECOND, Fault::Loss(again)));
    }
    setup(seed, 4, fleet, events, Vec::new(), 90 * SECOND)
}

/// While a zone is off with one of four validators, another validator is stopped.
pub(crate) fn quorum_lost_during_maintenance(seed: u64) -> Setup {
    let fleet = Fleet {
        max_nodes: 10,
        origin: InstanceOrigin::Registry,
        is_watched: false,
        zones: 3,
        spares: 0,
    };
    let end = FleetFault::EndMaintenance {
        after_recovery: true,
    };
    let events = vec![
        (16 * SECOND, Fault::Fleet(FleetFault::BeginMaintenance(0))),
        (60 * SECOND, Fault::Fleet(FleetFault::Stop(1))),
        (140 * SECOND, Fault::Fleet(end)),
    ];
    setup(seed, 4, fleet, events, Vec::new(), 150 * SECOND)
}

/// The number of validators goes up, down and up again.
pub(crate) fn scaled_up_and_down(seed: u64) -> Setup {
    let events = vec![
        (3 * SECOND, FleetFault::Scale(5)),
        (25 * SECOND, FleetFault::Scale(4)),
        (60 * SECOND, FleetFault::Scale(5)),
    ];
    four(seed, 10, events, 70 * SECOND)
}

/// A fifth node is healthy, and its seat waits for offline keys that never approve.
pub(crate) fn seat_unapproved(seed: u64) -> Setup {
    let events = vec![(3 * SECOND, FleetFault::Scale(5))];
    Setup {
        guarded: true,
        ..four(seed, 10, events, 72 * SECOND)
    }
}

/// The faults of [`random_fleet`], while clients read more and then less.
pub(crate) fn random_reads(seed: u64) -> Setup {
    let mut setup = random_fleet(seed);
    let mut rng = ChaCha8Rng::seed_from_u64(seed ^ 0x0000_4ead);
    for at in [4, 30, 45] {
        let reads = Fault::Fleet(FleetFault::Reads(rng.random_range(0..250)));
        setup.plan.events.push((at * SECOND, reads));
    }
    setup.plan.events.sort_by_key(|(at, _)| *at);
    setup
}

/// Clients read a lot from four validators, of which one is stopped, and then nothing any more.
pub(crate) fn read_for_a_while(seed: u64) -> Setup {
    let place = usize::try_from(seed % 4).unwrap();
    let events = vec![
        (3 * SECOND, FleetFault::Reads(200)),
        (20 * SECOND, FleetFault::Stop(place)),
        (40 * SECOND, FleetFault::Reads(0)),
    ];
    // They are removed before the faults end, and the run with them.
    four(seed, 10, events, 60 * SECOND)
}

/// The faults of [`random_fleet`], while all nodes are upgraded.
pub(crate) fn random_upgrade(seed: u64) -> Setup {
    upgraded(random_fleet(seed))
}

/// The faults of [`random_fleet`] in four zones, while all nodes are upgraded and clients read more and then less.
pub(crate) fn random_operations(seed: u64) -> Setup {
    let mut setup = upgraded(random_reads(seed));
    if let Some(fleet) = &mut setup.fleet {
        fleet.zones = 4;
    }
    setup
}

/// The same setup with spares.
pub(crate) fn with_spares(mut setup: Setup, spares: usize) -> Setup {
    if let Some(fleet) = &mut setup.fleet {
        fleet.spares = spares;
    }
    setup
}

/// The faults of [`random_fleet`] with one or two spares; in every other run those of [`random_operations`].
pub(crate) fn random_spares(seed: u64) -> Setup {
    let setup = match seed.is_multiple_of(2) {
        true => random_fleet(seed),
        false => random_operations(seed),
    };
    with_spares(setup, 1 + usize::from(seed % 4 >= 2))
}

/// Of four validators in four zones, as many are stopped as there are spares, once those are ready.
pub(crate) fn stopped_beside_spares(seed: u64, spares: usize) -> Setup {
    let fleet = Fleet {
        max_nodes: 4,
        origin: InstanceOrigin::Registry,
        is_watched: false,
        zones: 4,
        spares,
    };
    let first = usize::try_from(seed % 4).unwrap();
    let stop = |more| {
        (
            15 * SECOND,
            Fault::Fleet(FleetFault::Stop((first + more) % 4)),
        )
    };
    let events = (0..spares).map(stop).collect();
    setup(seed, 4, fleet, events, Vec::new(), 60 * SECOND)
}

/// Upgrades all nodes meanwhile: in every third run to a release that ends at once.
fn upgraded(mut setup: Setup) -> Setup {
    let is_broken = setup.seed.is_multiple_of(3);
    let upgrade = Fault::Fleet(FleetFault::Upgrade { is_broken });
    setup.plan.events.push((4 * SECOND, upgrade));
    setup.plan.events.sort_by_key(|(at, _)| *at);
    setup
}

/// One of four falls silent during an upgrade.
pub(crate) fn upgraded_while_one_is_frozen(seed: u64) -> Setup {
    let place = usize::try_from(seed % 3).unwrap();
    let events = vec![
        (3 * SECOND, FleetFault::Upgrade { is_broken: false }),
        (5 * SECOND, FleetFault::Freeze(place)),
    ];
    four(seed, 10, events, 60 * SECOND)
}

/// The number of validators goes up during an upgrade.
pub(crate) fn upgraded_while_scaled(seed: u64) -> Setup {
    let events = vec![
        (3 * SECOND, FleetFault::Upgrade { is_broken: false }),
        (4 * SECOND, FleetFault::Scale(5)),
        (12 * SECOND, FleetFault::Scale(6)),
        (20 * SECOND, FleetFault::Scale(7)),
    ];
    four(seed, 10, events, 60 * SECOND)
}

pub(super) fn setup(
    seed: u64,
    n: usize,
    fleet: Fleet,
    mut events: Vec<(Micros, Fault)>,
    traps: Vec<Trap>,
    heal_at: Micros,
) -> Setup {
    events.sort_by_key(|(at, _)| *at);
    Setup {
        seed,
        n,
        learners: 0,
        plan: Plan {
            events,
            heal_at,
            transaction_every: 4 * SECOND,
            ..Plan::quiet(n)
        },
        not_checked: Vec::new(),
        turns: Turns::default(),
        loss: Some(Loss {
            traps,
            expect: Expect::Either,
            trust: FaultModel::Crash,
            forced: false,
            lie: None,
        }),
        fleet: Some(fleet),
        gone: Vec::new(),
        confused: false,
        guarded: false,
        owned: false,
        charter: None,
        is_hand_started: false,
        has_motions: false,
        copying: None,
        traced: false,
    }
}
