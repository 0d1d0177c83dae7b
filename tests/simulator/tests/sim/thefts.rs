//! Runs with a thief of the authority's key; `world/thief.rs` has his directives.

use axolotl_common::{QuorumRule, membership::MAX_EPOCH_STEP};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::{
    byzantine::ActorKind,
    faults::{Fault, Plan},
    fleets,
    histories::HistoryStep,
    losses::{Expect, LossFault, Trap, plain, setup},
    machine::FleetFault,
    net::Micros,
    steady_setup,
    world::Setup,
};

const SECOND: Micros = 1_000_000;
/// Slot of the registry that the offline keys appoint, where the genesis names some. Its directives are of generation 1.
pub(crate) const SUCCESSOR: usize = 1;

/// What the thief does.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Theft {
    /// Tries to end healing and recovery: the largest numbers, and unfounded records.
    Sabotage,
    /// Signs changes of the validators.
    Raid,
    /// Signs records that move no seat, again and again until the run ends.
    Renumber,
    /// Tries to stop the validators, and to take over without knowing the registry's starts.
    Intrude,
    /// Takes the registry's place with its list of starts, raises the counters as far as he can, and has the nodes seal.
    Usurp,
    /// Signs a record, so many numbers ahead, that gives the last seat to the first learner.
    Replace(u64),
    /// Has the last learner gossip such a record: nodes take no directive from a replaced authority.
    Gossip,
    /// Has the first learner report a record to the registry that names only this learner.
    Forge,
    /// Signs records that give a second seat to the owner whose key he has too.
    Annex,
    /// Signs a restart at the head that gives all seats to owners of his own making.
    Restart,
    /// Answers heartbeats with false proofs of the frontier, until the run ends. He also has every retired key.
    Mislead,
}

fn at(time: Micros, fault: LossFault) -> (Micros, Fault) {
    (time, Fault::Loss(fault))
}

/// The thief acts on a healthy chain; then two of four are lost.
fn before_a_loss(seed: u64, theft: Theft) -> Setup {
    let mut rng = ChaCha8Rng::seed_from_u64(seed ^ 0x0007_41ef);
    let events = vec![
        at(
            rng.random_range(2 * SECOND..6 * SECOND),
            LossFault::Theft(theft),
        ),
        at(8 * SECOND, LossFault::Lose(vec![2, 3])),
    ];
    setup(
        seed,
        (4, 2),
        35 * SECOND,
        events,
        plain(Vec::new(), Expect::Blocks),
    )
}

/// [`Theft::Sabotage`] before a loss, without offline keys.
pub(crate) fn sabotaged(seed: u64) -> Setup {
    before_a_loss(seed, Theft::Sabotage)
}

/// [`Theft::Intrude`] before a loss, with offline keys.
pub(crate) fn intruded(seed: u64) -> Setup {
    Setup {
        guarded: true,
        ..before_a_loss(seed, Theft::Intrude)
    }
}

/// [`Theft::Forge`] before a loss, with offline keys.
pub(crate) fn forged(seed: u64) -> Setup {
    Setup {
        guarded: true,
        ..before_a_loss(seed, Theft::Forge)
    }
}

/// One of four is lost, and the thief replaces it. Node 2 alone decides that block and is lost, too: the survivors are locked on a
/// record that the registry never signed. In some runs the registry has another record of that number, or dies at a write.
pub(crate) fn locked(seed: u64) -> Setup {
    let mut rng = ChaCha8Rng::seed_from_u64(seed ^ 0x0001_0c4e);
    let ahead = [1, 2, MAX_EPOCH_STEP - 1, MAX_EPOCH_STEP][seed as usize % 4];
    let stolen = rng.random_range(15 * SECOND..18 * SECOND);
    let starve = Fault::Starve {
        decides: 2,
        unlocked: Vec::new(),
    };
    let mut events = vec![
        at(2 * SECOND, LossFault::Lose(vec![3])),
        at(stolen, LossFault::Theft(Theft::Replace(ahead))),
        (stolen, starve),
        // Otherwise the registry would relay its certificate, and the survivors would decide the block too.
        at(stolen, LossFault::CutRegistry(0, vec![2])),
        at(stolen + 2 * SECOND, LossFault::Lose(vec![2])),
    ];
    if rng.random() {
        events.push(at(stolen + SECOND, LossFault::Planned));
    }
    let restart = LossFault::StartRegistry { slot: 0, store: 0 };
    let crash = Trap {
        write: rng.random_range(2..14),
        before: rng.random(),
        faults: vec![at(0, LossFault::KillRegistry(0)), at(SECOND, restart)],
    };
    Setup {
        guarded: true,
        not_checked: vec!["records"],
        ..setup(
            seed,
            (4, 3),
            60 * SECOND,
            events,
            plain(vec![crash], Expect::Blocks),
        )
    }
}

/// [`Theft::Renumber`] while one of four is removed, with offline keys.
pub(crate) fn renumbered(seed: u64) -> Setup {
    let mut setup = fleets::one_stopped(seed);
    setup.plan.events = vec![
        at(SECOND, LossFault::Theft(Theft::Renumber)),
        (3 * SECOND, Fault::Fleet(FleetFault::Remove(1))),
    ];
    Setup {
        guarded: true,
        not_checked: vec!["records"],
        ..setup
    }
}

/// Two of four are lost, and the registry dies at some point of the recovery. The thief takes its place. One validator returns,
/// and an appointed registry takes over on an old copy of the store. The thief tries again, and another validator is lost.
pub(crate) fn usurped(seed: u64) -> Setup {
    let mut rng = ChaCha8Rng::seed_from_u64(seed ^ 0x0005_0b5d);
    let successor = LossFault::StartRegistry {
        slot: SUCCESSOR,
        store: 1,
    };
    let events = vec![
        at(SECOND, LossFault::CopyStore(1)),
        at(2 * SECOND, LossFault::Lose(vec![2, 3])),
        at(
            rng.random_range(2 * SECOND..20 * SECOND),
            LossFault::KillRegistry(0),
        ),
        at(22 * SECOND, LossFault::Theft(Theft::Usurp)),
        at(24 * SECOND, LossFault::Return(2)),
        at(25 * SECOND, successor),
        at(30 * SECOND, LossFault::TakeOver(SUCCESSOR)),
        at(35 * SECOND, LossFault::Theft(Theft::Usurp)),
        at(60 * SECOND, LossFault::Lose(vec![0])),
    ];
    let loss = plain(Vec::new(), Expect::Blocks);
    Setup {
        guarded: true,
        ..setup(seed, (4, 3), 65 * SECOND, events, loss)
    }
}

/// One of two to four validators puts the thief's changes into its own blocks, under either quorum rule.
pub(crate) fn proposed(seed: u64) -> Setup {
    let n = 4 - seed as usize % 3;
    let mut setup = steady_setup(seed, n);
    setup.plan.heal_at = 15 * SECOND;
    setup.plan.actors = [(0, ActorKind::Accomplice)].into();
    setup.plan.quorum = [QuorumRule::Byzantine, QuorumRule::Majority][seed as usize % 2];
    setup.turns.term = 3;
    Setup {
        guarded: true,
        ..setup
    }
}

/// One of four is down, and the thief replaces it. Node 2 alone decides that block, and is gone for good. The others are
/// locked on it when the replaced validator returns, and there is no quorum without its vote.
pub(crate) fn back_too_late(seed: u64) -> Setup {
    let starve = Fault::Starve {
        decides: 2,
        unlocked: Vec::new(),
    };
    let events = vec![
        (2 * SECOND, Fault::Crash(3)),
        at(16 * SECOND, LossFault::Theft(Theft::Replace(1))),
        (16 * SECOND, starve),
        (16 * SECOND + SECOND / 2, Fault::Crash(2)),
    ];
    Setup {
        plan: Plan {
            events,
            heal_at: 18 * SECOND,
            transaction_every: 7 * SECOND,
            ..Plan::quiet(5)
        },
        learners: 1,
        gone: vec![2],
        guarded: true,
        ..steady_setup(seed, 4)
    }
}

/// An appointed registry takes over. Then a validator is lost, and the thief tries to fill its seat.
pub(crate) fn replaced(seed: u64) -> Setup {
    let (slot, store) = (SUCCESSOR, 1);
    let events = vec![
        at(SECOND, LossFault::CopyStore(store)),
        at(2 * SECOND, LossFault::KillRegistry(0)),
        at(3 * SECOND, LossFault::StartRegistry { slot, store }),
        at(8 * SECOND, LossFault::Lose(vec![3])),
        at(20 * SECOND, LossFault::Theft(Theft::Gossip)),
    ];
    let loss = plain(Vec::new(), Expect::Blocks);
    Setup {
        guarded: true,
        ..setup(seed, (4, 2), 30 * SECOND, events, loss)
    }
}

/// The thief fills the seat of a lost validator, so the registry's store lacks an epoch. His accomplice reports another one.
pub(crate) fn misreported(seed: u64) -> Setup {
    let events = vec![
        at(2 * SECOND, LossFault::Lose(vec![3])),
        at(16 * SECOND, LossFault::Theft(Theft::Replace(1))),
    ];
    let mut setup = setup(
        seed,
        (4, 1),
        30 * SECOND,
        events,
        plain(Vec::new(), Expect::Blocks),
    );
    setup.plan.actors = [(seed as usize % 3, ActorKind::Accomplice)].into();
    Setup {
        guarded: true,
        ..setup
    }
}

/// [`Theft::Mislead`] after three of four validators were replaced.
pub(crate) fn misled(seed: u64) -> Setup {
    let mut events: Vec<_> = (1..4)
        .map(|seat| {
            (
                2 * SECOND * seat as u64,
                Fault::History(HistoryStep::Replace(seat)),
            )
        })
        .collect();
    events.push(at(10 * SECOND, LossFault::Theft(Theft::Mislead)));
    setup(
        seed,
        (4, 4),
        12 * SECOND,
        events,
        plain(Vec::new(), Expect::Blocks),
    )
}
