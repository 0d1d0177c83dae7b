//! Runs with a thief of the authority's key; `world/thief.rs` has his directives.

use axolotl_common::membership::MAX_EPOCH_STEP;
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::{
    faults::Fault,
    fleets,
    losses::{Expect, LossFault, Trap, plain, setup},
    machine::FleetFault,
    net::Micros,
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
    /// Has the first learner report a record to the registry that names only this learner.
    Forge,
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
