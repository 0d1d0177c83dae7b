//! Runs on chains with the exit veto, and with one empty block a minute. `world/vetoes.rs` has their mechanics.
//!
//! The runs with a thief have no registry, so any seal breaks the invariant `sealed`. In each, the chain is alive or is
//! disturbed for less than the full veto.

use axolotl_common::genesis::{ConsensusTiming, DEFAULT_EXIT_VETO_MS, MAX_IDLE_INTERVAL_MS};
use axolotl_registry_core::instance::InstanceOrigin;

use super::{
    faults::{Fault, Plan},
    fleets,
    losses::{self, Expect, LossFault, Trap, plain},
    machine::{Fleet, FleetFault},
    net::Micros,
    steady_setup,
    world::Setup,
};

const SECOND: Micros = 1_000_000;
/// Nodes no longer veto because they have just started.
const SETTLED: Micros = 11 * SECOND;
/// An idle chain has had no block for longer than the veto.
const QUIET: Micros = 35 * SECOND;

type Events = Vec<(Micros, Fault)>;

/// When a chain makes blocks. The default is a busy chain without the exit veto.
#[derive(Clone, Debug, Default)]
pub(crate) struct Pacing {
    pub(crate) timing: ConsensusTiming,
    /// No transaction arrives before the faults are lifted.
    pub(crate) is_idle: bool,
    /// A hostile peer repeats the heartbeats that it has seen.
    pub(crate) replays: bool,
    /// So many clients each send their next transaction after the last one's receipt; 0 for a steady stream.
    pub(crate) waiting_clients: u64,
}

/// Gives a run the exit veto, and one empty block a minute.
pub(crate) fn with_heartbeats(mut setup: Setup) -> Setup {
    setup.plan.pacing.timing = ConsensusTiming {
        seal_veto_after_exits_ms: Some(DEFAULT_EXIT_VETO_MS),
        empty_block_interval_ms: MAX_IDLE_INTERVAL_MS,
        ..ConsensusTiming::default()
    };
    setup
}

fn idle(mut setup: Setup) -> Setup {
    setup.plan.pacing.is_idle = true;
    with_heartbeats(setup)
}

/// Four validators and a learner, without a registry.
fn unmanaged(seed: u64, events: Events, heal_at: Micros) -> Setup {
    with_heartbeats(Setup {
        plan: Plan {
            events,
            heal_at,
            transaction_every: SECOND,
            ..Plan::quiet(5)
        },
        learners: 1,
        ..steady_setup(seed, 4)
    })
}

/// The same, with a thief who asks for seals four times a second, from a time until the faults are lifted.
fn robbed(seed: u64, mut events: Events, from: Micros, lasts: Micros) -> Setup {
    let times = (from..from + lasts).step_by(250_000);
    events.extend(times.map(|at| (at, Fault::StolenSeal)));
    unmanaged(seed, events, from + lasts)
}

/// Four validators that a registry runs.
fn managed(seed: u64, events: Events, heal_at: Micros) -> Setup {
    let fleet = Fleet {
        max_nodes: 10,
        origin: InstanceOrigin::Registry,
        is_watched: true,
        zones: 0,
        spares: 0,
    };
    with_heartbeats(fleets::setup(seed, 4, fleet, events, Vec::new(), heal_at))
}

fn halves_reset() -> Fault {
    Fault::Reset(vec![0, 1], vec![2, 3])
}

/// Two of four exit. This alone lets the thief have a seal early.
pub(crate) fn two_exit(seed: u64) -> Setup {
    let events = vec![(SETTLED, Fault::Crash(2)), (SETTLED, Fault::Crash(3))];
    robbed(seed, events, SETTLED, 5 * SECOND)
}

/// Two of four fall silent.
pub(crate) fn two_silent(seed: u64) -> Setup {
    let events = vec![(SETTLED, Fault::CutGroups(vec![2, 3]))];
    robbed(seed, events, SETTLED, 10 * SECOND)
}

/// One of four exits, and another one falls silent.
pub(crate) fn one_exit_one_silent(seed: u64) -> Setup {
    let events = vec![(SETTLED, Fault::Crash(2)), (SETTLED, Fault::CutOne(3))];
    robbed(seed, events, SETTLED, 10 * SECOND)
}

/// One node's connections to two others are reset, while the other three go on.
pub(crate) fn one_node_reset(seed: u64) -> Setup {
    let events = vec![(SETTLED, Fault::Reset(vec![1], vec![2, 3]))];
    robbed(seed, events, SETTLED, 10 * SECOND)
}

/// The votes of two are lost for a while. Then their connections are reset, as a repair does, and are back within 3 s.
pub(crate) fn briefly_reset(seed: u64) -> Setup {
    let events = vec![
        (SETTLED, Fault::Voiceless(2)),
        (SETTLED, Fault::Voiceless(3)),
        (SETTLED + 5 * SECOND, halves_reset()),
    ];
    robbed(seed, events, SETTLED, 7 * SECOND + SECOND / 2)
}

/// The connections between the halves are reset, and the learner relays between them until it falls silent.
pub(crate) fn relayed_then_silent(seed: u64) -> Setup {
    let events = vec![
        (SETTLED, Fault::CutLinks(Vec::new())),
        (SETTLED, halves_reset()),
        (SETTLED + 5 * SECOND, Fault::CutOne(4)),
    ];
    robbed(seed, events, SETTLED, 13 * SECOND)
}

/// Two nodes rightly report exits to each other. Then one rejoins the chain, and the other hears nobody. The thief comes later.
pub(crate) fn witness_returns(seed: u64) -> Setup {
    let events = vec![
        (SETTLED, halves_reset()),
        (SETTLED + 5 * SECOND, Fault::HealNetwork),
        (SETTLED + 5 * SECOND, Fault::CutOne(0)),
    ];
    robbed(seed, events, SETTLED + 8 * SECOND, 3 * SECOND)
}

/// One node of an idle chain is cut off.
pub(crate) fn cut_off_while_idle(seed: u64) -> Setup {
    let events = vec![(QUIET, Fault::CutOne(seed as usize % 4))];
    idle(robbed(seed, events, QUIET, 10 * SECOND))
}

/// Nothing happens for so long.
pub(crate) fn nothing_for(seed: u64, time: Micros) -> Setup {
    idle(unmanaged(seed, Vec::new(), time))
}

/// A fork is activated eight blocks ahead on an idle chain.
pub(crate) fn fork_while_idle(seed: u64) -> Setup {
    // A node that the directive misses gets the record from its peers.
    let events = vec![(QUIET, Fault::Fork { old: 0, notice: 8 })];
    idle(unmanaged(seed, events, QUIET + 50 * SECOND))
}

/// Two of four are lost on an idle chain, and a hostile peer keeps repeating their last heartbeats.
pub(crate) fn replayed(seed: u64) -> Setup {
    let events = vec![(QUIET, Fault::Loss(LossFault::Lose(vec![2, 3])))];
    let loss = plain(Vec::new(), Expect::Blocks);
    let mut setup = idle(losses::setup(seed, (4, 2), QUIET + SECOND, events, loss));
    setup.plan.pacing.replays = true;
    setup
}

/// Two of four are lost. One survivor seals; the other restarts instead, and one of the lost returns. Three send heartbeats, and
/// only two may vote.
pub(crate) fn one_sealed_two_back(seed: u64) -> Setup {
    let events = vec![(SETTLED, Fault::Loss(LossFault::Lose(vec![2, 3])))];
    let trap = Trap {
        write: 2,
        before: false,
        faults: vec![
            (0, Fault::Crash(1)),
            (SECOND, Fault::Restart(1)),
            (SECOND, Fault::Loss(LossFault::Return(2))),
        ],
    };
    let loss = plain(vec![trap], Expect::Blocks);
    let mut setup = with_heartbeats(losses::setup(
        seed,
        (4, 2),
        SETTLED + 25 * SECOND,
        events,
        loss,
    ));
    // After the full veto, a survivor seals without a witness.
    setup.plan.pacing.timing.seal_veto_after_exits_ms = None;
    setup
}

/// The votes and heartbeats of one validator of an idle chain are lost for good.
pub(crate) fn voiceless_while_idle(seed: u64) -> Setup {
    let events = vec![(20 * SECOND, Fault::Voiceless(seed as usize % 4))];
    idle(managed(seed, events, 120 * SECOND))
}

/// One validator of an idle chain misses three blocks, and is back well before the next one.
pub(crate) fn away_while_idle(seed: u64) -> Setup {
    let events = vec![
        (QUIET, Fault::CutOne(3)),
        (QUIET + 13 * SECOND, Fault::HealNetwork),
    ];
    idle(managed(seed, events, QUIET + 35 * SECOND))
}

/// The validators of an idle chain are upgraded; each has 20 s to show that it votes.
pub(crate) fn upgraded_while_idle(seed: u64) -> Setup {
    let upgrade = Fault::Fleet(FleetFault::Upgrade { is_broken: false });
    idle(managed(seed, vec![(QUIET, upgrade)], QUIET + 80 * SECOND))
}

/// Two of four crash, and the registry restarts them.
pub(crate) fn two_crash(seed: u64) -> Setup {
    let events = [1, 2].map(|place| (SETTLED, Fault::Fleet(FleetFault::Exit(place))));
    managed(seed, events.into(), SETTLED + 10 * SECOND)
}

/// Two of four are stopped, and are started again before the full veto would end.
pub(crate) fn two_stopped(seed: u64) -> Setup {
    let events = [1, 2].map(|place| (SETTLED, Fault::Fleet(FleetFault::Stop(place))));
    let mut setup = managed(seed, events.into(), SETTLED + 10 * SECOND);
    setup.plan.transaction_every = SECOND;
    setup
}
