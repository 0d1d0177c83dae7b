//! Faults of a registry with replicas on etcd: failovers, pauses, an etcd without a quorum, and raw restores.

use axolotl_registry_core::instance::InstanceOrigin;
use rand::{RngExt, SeedableRng, seq::IndexedRandom};
use rand_chacha::ChaCha8Rng;

use super::{
    faults::Fault,
    fleets,
    losses::{self, Expect, LossFault, Trap, plain},
    machine::{Fleet, FleetFault},
    net::Micros,
    outages::Outage,
    world::Setup,
};

const SECOND: Micros = 1_000_000;

/// The writes of a recovery of four: intent, lease, sealing, two statements, record. The first write of a run is the lease.
const STEPS: u64 = 6;
/// Seeds in which [`at_a_step`] has each of its three faults before and after each step.
pub(crate) const ALL_STEPS: u64 = 3 * 2 * STEPS;

/// A fault of the replicas, or of their etcd. Replica 0 is active at first.
#[derive(Clone, Debug)]
pub(crate) enum ReplicaFault {
    /// The active replica is paused for this time, and loses its leader key.
    Pause(Micros),
    /// A replica stops, and stays down.
    Stop(usize),
    /// It starts again.
    Start(usize),
    /// Its witness file is deleted.
    LoseWitness(usize),
    /// etcd has no quorum for this time.
    LoseQuorum(Micros),
    /// A snapshot of etcd is taken.
    Snapshot,
    /// etcd is restored from it with etcd's own tools, and keeps its cluster id.
    Restore,
    /// An operator runs `axolotl registry store recover`.
    AcceptRestore,
    /// These faults follow the next cue of a kind, each with its delay.
    On(Cue, Vec<(Micros, Fault)>),
}

/// Something that the active replica is about to do: a call to the runtime, or the draft of a recovery of four.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cue {
    Spawn,
    Stop,
    Remove,
    DestroyKey,
    Erase,
    Draft,
}

/// The cues that are calls.
pub(crate) const CALLS: [Cue; 5] = [
    Cue::Spawn,
    Cue::Stop,
    Cue::Remove,
    Cue::DestroyKey,
    Cue::Erase,
];

impl From<ReplicaFault> for Fault {
    fn from(fault: ReplicaFault) -> Self {
        Self::Loss(LossFault::Replicas(fault))
    }
}

/// Returns a fault at a second of the run, or that many seconds after a cue.
fn at(second: u64, fault: impl Into<Fault>) -> (Micros, Fault) {
    (second * SECOND, fault.into())
}

fn loss(second: u64, fault: LossFault) -> (Micros, Fault) {
    at(second, Fault::Loss(fault))
}

fn fleet(second: u64, fault: FleetFault) -> (Micros, Fault) {
    at(second, Fault::Fleet(fault))
}

/// Returns the fault that pauses the active replica before a call, for so many seconds; other faults follow.
fn pause_at(call: Cue, seconds: u64, mut then: Vec<(Micros, Fault)>) -> ReplicaFault {
    then.push(at(0, ReplicaFault::Pause(seconds * SECOND)));
    ReplicaFault::On(call, then)
}

fn replicated(mut setup: Setup) -> Setup {
    setup.plan.replicated = true;
    setup.plan.events.sort_by_key(|(at, _)| *at);
    setup
}

/// Returns a fault that ends the term of the first replica: it is lost, it is paused, or etcd has no quorum.
fn deposal(kind: u64) -> ReplicaFault {
    match kind % 3 {
        0 => ReplicaFault::Stop(0),
        1 => ReplicaFault::Pause(25 * SECOND),
        _ => ReplicaFault::LoseQuorum(15 * SECOND),
    }
}

/// Two of four are lost, and the term ends at a write of the recovery. The chain must go on without them and without a person.
pub(crate) fn at_a_step(seed: u64) -> Setup {
    let trap = Trap {
        write: usize::try_from(2 + seed / 3 % STEPS).unwrap(),
        before: (seed / 3 / STEPS).is_multiple_of(2),
        faults: vec![at(0, deposal(seed))],
    };
    let events = vec![loss(3, LossFault::Lose(vec![2, 3]))];
    let expected = plain(vec![trap], Expect::Blocks);
    replicated(losses::setup(seed, (4, 2), 55 * SECOND, events, expected))
}

/// The faults of [`losses::random_loss`], and a term that ends at any write.
pub(crate) fn random_failover(seed: u64) -> Setup {
    let mut rng = ChaCha8Rng::seed_from_u64(seed ^ 0x00fa_1107);
    let mut setup = losses::random_loss(seed);
    let loss = setup.loss.as_mut().expect("a quorum is lost");
    loss.traps.iter_mut().for_each(|trap| trap.write += 1);
    // The operator who accepts a loss calls only once.
    if !loss.forced {
        loss.traps.push(Trap {
            write: rng.random_range(2..10),
            before: rng.random(),
            faults: vec![at(0, deposal(rng.random()))],
        });
        setup.plan.heal_at += 25 * SECOND;
    }
    replicated(setup)
}

/// What tells the replicas of a restored etcd, if anything does.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Witnesses {
    /// All three have seen later writes. With odd seeds an operator then accepts the restore.
    Current,
    /// The only replica left was down since before the snapshot.
    Lagging,
    /// The only replica left has no witness file.
    Missing,
    /// The same, and the snapshot holds the open recovery.
    MissingInRecovery,
}

/// A and B recover and are cut off. Then etcd is restored, and C and D return with spares of their own: they must not recover again.
pub(crate) fn restored(seed: u64, witnesses: Witnesses) -> Setup {
    let second_side = [2, 3, 6, 7];
    let mut events = vec![
        at(13, ReplicaFault::Snapshot),
        loss(14, LossFault::Lose(second_side.into())),
        loss(45, LossFault::Lose(vec![0, 1, 4, 5])),
        at(45, ReplicaFault::Restore),
    ];
    events.extend(second_side.map(|node| loss(46, LossFault::Return(node))));
    let mut traps = Vec::new();
    let others_gone = [0, 1].map(|replica| at(44, ReplicaFault::Stop(replica)));
    match witnesses {
        Witnesses::Current => {
            events.extend((seed % 2 == 1).then(|| at(55, ReplicaFault::AcceptRestore)));
        }
        Witnesses::Lagging => {
            events.extend(others_gone);
            events.extend([at(2, ReplicaFault::Stop(2)), at(46, ReplicaFault::Start(2))]);
        }
        Witnesses::Missing | Witnesses::MissingInRecovery => {
            events.extend(others_gone);
            events.push(at(45, ReplicaFault::LoseWitness(2)));
        }
    }
    if let Witnesses::MissingInRecovery = witnesses {
        traps.push(Trap {
            write: usize::try_from(2 + seed % 3).unwrap(),
            before: false,
            faults: vec![at(0, ReplicaFault::Snapshot)],
        });
    }
    let expected = plain(traps, Expect::Either);
    replicated(losses::setup(seed, (4, 4), 80 * SECOND, events, expected))
}

/// Four validators that the replicas run, with faults until this second.
fn four(seed: u64, events: Vec<(Micros, Fault)>, until: u64) -> Setup {
    let fleet = Fleet {
        max_nodes: 10,
        origin: InstanceOrigin::Registry,
        is_watched: false,
        zones: 0,
        spares: 0,
    };
    let heal_at = until * SECOND;
    replicated(fleets::setup(seed, 4, fleet, events, Vec::new(), heal_at))
}

/// A machine is lost with the active replica, etcd's leader and two of four validators. With odd seeds both standbys are new.
pub(crate) fn machine_lost(seed: u64) -> Setup {
    let place = usize::try_from(seed % 3).unwrap();
    let mut events = vec![
        at(12, ReplicaFault::Stop(0)),
        at(12, ReplicaFault::LoseQuorum(2 * SECOND)),
        fleet(12, FleetFault::Freeze(place)),
        fleet(12, FleetFault::Freeze(place + 1)),
    ];
    if seed % 2 == 1 {
        events.extend([1, 2].map(|replica| at(4, ReplicaFault::LoseWitness(replica))));
    }
    four(seed, events, 75)
}

/// So many of four validators are lost while etcd has no quorum.
pub(crate) fn lost_without_etcd(seed: u64, lost: usize) -> Setup {
    let mut events = vec![at(3 + seed % 5, ReplicaFault::LoseQuorum(30 * SECOND))];
    events.extend((0..lost).map(|place| fleet(15, FleetFault::Freeze(place))));
    four(seed, events, 95)
}

/// The removal of a surplus node comes late, and a validator fails meanwhile.
pub(crate) fn late_removal(seed: u64) -> Setup {
    let failure = vec![fleet(7, FleetFault::Stop(0))];
    let events = vec![
        at(1, pause_at(Cue::Remove, 20, failure)),
        fleet(3, FleetFault::Scale(5)),
        fleet(15, FleetFault::Scale(4)),
    ];
    four(seed, events, 55)
}

/// The erasure of a replaced validator's data comes late, and the quorum is lost meanwhile.
pub(crate) fn late_erasure(seed: u64) -> Setup {
    let failures = [0, 1].map(|place| fleet(1, FleetFault::Freeze(place)));
    let events = vec![
        at(1, pause_at(Cue::Erase, 30, failures.into())),
        fleet(3, FleetFault::Stop(0)),
    ];
    four(seed, events, 90)
}

/// The first stop of a shutdown comes after a successor has kept the chain running.
pub(crate) fn late_stop(seed: u64) -> Setup {
    let events = vec![
        at(1, pause_at(Cue::Stop, 15, Vec::new())),
        fleet(3, Outage::Down.into()),
    ];
    four(seed, events, 30)
}

/// The restart of a validator comes after a successor has restarted it, and an operator has drained it.
pub(crate) fn late_restart(seed: u64) -> Setup {
    let (place, delete) = (1, false);
    let drain = vec![fleet(10, FleetFault::Leave { place, delete })];
    let events = vec![
        at(1, pause_at(Cue::Spawn, 30, drain)),
        fleet(3, FleetFault::Exit(place)),
    ];
    four(seed, events, 55)
}

/// The first start of a node comes after a successor has started, removed and erased it.
pub(crate) fn late_first_start(seed: u64) -> Setup {
    let unneeded = vec![fleet(6, FleetFault::Scale(4))];
    let events = vec![
        at(1, pause_at(Cue::Spawn, 55, unneeded)),
        fleet(3, FleetFault::Scale(5)),
    ];
    four(seed, events, 70)
}

/// A person stops a newcomer that the draft of a recovery names, and the other newcomer is slow to stage it.
pub(crate) fn stopped_in_the_draft(seed: u64) -> Setup {
    let then = vec![
        (1, Fault::Fleet(FleetFault::Stop(4))),
        (1, Fault::Fleet(FleetFault::Freeze(5))),
        // Its place is one lower if the first one was removed.
        fleet(4, FleetFault::Thaw(4)),
        fleet(4, FleetFault::Thaw(5)),
    ];
    let events = vec![
        at(1, ReplicaFault::On(Cue::Draft, then)),
        fleet(3, FleetFault::Stop(0)),
        fleet(3, FleetFault::Stop(1)),
    ];
    four(seed, events, 40)
}

/// The faults of [`fleets::random_fleet`], in every third run with an upgrade, while replicas die and are paused before their calls.
pub(crate) fn random_late_calls(seed: u64) -> Setup {
    let mut rng = ChaCha8Rng::seed_from_u64(seed ^ 0x0001_a7ec);
    let mut setup = match seed % 3 {
        1 => fleets::random_upgrade(seed),
        _ => fleets::random_fleet(seed),
    };
    let events = &mut setup.plan.events;
    events.push(loss(rng.random_range(5..60), LossFault::KillRegistry(0)));
    for call in CALLS.sample(&mut rng, 2) {
        let pause = pause_at(*call, rng.random_range(6..40), Vec::new());
        events.push(at(rng.random_range(1..20), pause));
    }
    if rng.random_bool(0.3) {
        let outage = ReplicaFault::LoseQuorum(rng.random_range(1..20) * SECOND);
        events.push(at(rng.random_range(5..60), outage));
    }
    setup.plan.heal_at += 20 * SECOND;
    // A late start exceeds `MAX_NODES` until the next listing.
    setup.not_checked.push("room");
    replicated(setup)
}
