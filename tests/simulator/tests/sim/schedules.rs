//! Runs that test one rule each. With the rule nothing breaks; without it the simulator finds the violation (see the
//! package `mutants`).

use std::collections::BTreeSet;

use rand::{RngExt, SeedableRng, seq::IndexedRandom};
use rand_chacha::ChaCha8Rng;

use super::{
    byzantine::ActorKind,
    faults::{Change, Fault, Plan, ShortSigned},
    losses::{Expect, LossFault, Trap, plain, setup},
    net::Micros,
    random_setup,
    world::{Setup, copies::Copying, turns::Turns},
};

const SECOND: u64 = 1_000_000;
/// Cost of a block on the fastest node: negligible, or more than the longest timeout on a node that is twenty times
/// slower.
const BLOCK_COSTS: [u64; 4] = [0, 2_000, 20_000, 100_000];
const TRANSACTION_COSTS: [u64; 4] = [0, 1_000, 10_000, 50_000];
/// Duration of the lies, with one liar among four.
pub(crate) const LIES_FOR: u64 = 15 * SECOND;
/// The leader changes every few blocks, so that each validator leads now and then.
const SHORT_TERM: u64 = 3;

/// Node 6 decides alone and isolated while 1 and 2 stay without a lock; then 1 proposes.
pub(crate) fn decided_alone(seed: u64) -> Setup {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let from = rng.random_range(500_000..1_500_000);
    let starve = Fault::Starve {
        decides: 6,
        unlocked: vec![1, 2],
    };
    let mut plan = Plan::quiet(7);
    plan.heal_at = 5 * SECOND;
    plan.events = vec![
        (from, starve),
        (from + 700_000, Fault::HealNetwork),
        (from + 700_000, Fault::CutOne(6)),
    ];
    Setup {
        plan,
        learners: 0,
        ..random_setup(seed, 7, 0)
    }
}

/// A change of the validators, without faults.
pub(crate) fn one_change(seed: u64) -> Setup {
    let mut plan = Plan::quiet(5);
    let change = Change::ALL[seed as usize % 4];
    plan.events = vec![(700_000, Fault::NewEpoch(change))];
    Setup {
        plan,
        learners: 1,
        ..random_setup(seed, 4, 0)
    }
}

/// A fork is activated among four validators, the last `old` of which do not know it.
pub(crate) fn fork(seed: u64, old: usize) -> Setup {
    let mut plan = Plan::quiet(4);
    plan.heal_at = 8 * SECOND;
    plan.events = vec![(SECOND, Fault::Fork { old, notice: 8 })];
    Setup {
        plan,
        learners: 0,
        ..random_setup(seed, 4, 0)
    }
}

/// Two of four do not know a fork: without them there is no quorum.
pub(crate) fn fork_without_quorum(seed: u64) -> Setup {
    fork(seed, 2)
}

/// The same with a record that waits for the whole run, while the leader changes with each block.
pub(crate) fn disputed_fork(seed: u64) -> Setup {
    let mut setup = fork_without_quorum(seed);
    let (old, notice) = (2, 1_000);
    setup.plan.events = vec![(SECOND, Fault::Fork { old, notice })];
    setup.plan.heal_at = 30 * SECOND;
    setup.turns = Turns {
        term: 1,
        ..Turns::default()
    };
    setup
}

/// One of four does not know a fork: the others go on without it.
pub(crate) fn fork_with_quorum(seed: u64) -> Setup {
    Setup {
        gone: vec![3],
        ..fork(seed, 1)
    }
}

/// The authority's key changes parameters on a chain with offline keys, of which so many approve.
pub(crate) fn params(seed: u64, needs_approval: bool, holders: usize) -> Setup {
    let mut setup = fork(seed, 0);
    setup.plan.events = vec![(
        SECOND,
        Fault::Params {
            needs_approval,
            holders,
        },
    )];
    setup.guarded = true;
    setup
}

/// The authority's key signs these records in the short form, each after the change delay of the last.
pub(crate) fn short_signed(seed: u64, records: &[ShortSigned]) -> Setup {
    let mut setup = params(seed, false, 0);
    let times = (0..).map(|turn| SECOND + turn * 6 * SECOND);
    let faults = records.iter().map(|what| Fault::ShortSigned(*what));
    setup.plan.events = times.zip(faults).collect();
    setup.plan.heal_at = setup.plan.heal_at.max(14 * SECOND);
    setup
}

/// Four zones: the first one is the farthest, and the second one is in the middle.
const ZONES: [Micros; 4] = [90_000, 0, 60_000, 60_000];
/// The zone from which a quorum is reached first.
pub(crate) const BEST_ZONE: usize = 1;
/// Blocks of a term in a chain over several zones, and those after which a successor may be named.
const ZONE_TERMS: (u64, u64) = (16, 4);

/// A validator in each of four zones, under load for some cycles of terms.
pub(crate) fn zones(seed: u64) -> Setup {
    let mut plan = Plan::quiet(4);
    plan.heal_at = 80 * SECOND;
    plan.transaction_every = 50_000;
    Setup {
        plan,
        learners: 0,
        turns: Turns {
            term: ZONE_TERMS.0,
            min_term: Some(ZONE_TERMS.1),
            whims: false,
            ways: ZONES.to_vec(),
        },
        ..random_setup(seed, 4, 0)
    }
}

/// As [`zones`], with terms in the proportion of a new genesis: a tenth passes before a successor may be named.
pub(crate) fn zones_in_long_terms(seed: u64) -> Setup {
    let mut setup = zones(seed);
    setup.turns.term = 10 * ZONE_TERMS.1;
    setup.plan.heal_at = 200 * SECOND;
    // Enough for each block.
    setup.plan.transaction_every = 150_000;
    setup
}

/// The time for which the best zone is gone when the time to the next block begins.
pub(crate) const ZONE_GONE_FOR: Micros = 400_000;

/// As [`zones`], and the best zone, which leads most of the time, is lost for good.
pub(crate) fn zone_lost(seed: u64) -> Setup {
    let mut setup = zones(seed);
    // At another place of a term with each seed.
    setup.plan.heal_at = 25 * SECOND + 700_000 * seed;
    let lost = setup.plan.heal_at - ZONE_GONE_FOR;
    setup.plan.events = vec![(lost, Fault::Crash(BEST_ZONE))];
    setup.gone = vec![BEST_ZONE];
    setup
}

/// Two of seven equivocate, which seven must tolerate.
pub(crate) fn two_liars_of_seven(seed: u64) -> Setup {
    let mut plan = Plan::quiet(7);
    plan.actors = [
        (0, ActorKind::EquivocatingProposer),
        (1, ActorKind::EquivocatingVoter),
    ]
    .into();
    Setup {
        plan,
        learners: 0,
        ..random_setup(seed, 7, 0)
    }
}

/// One of four lies, without other faults.
pub(crate) fn one_liar(seed: u64, kind: ActorKind) -> Setup {
    let mut plan = Plan::quiet(4);
    plan.heal_at = LIES_FOR;
    plan.actors = [(liar(seed), kind)].into();
    Setup {
        plan,
        learners: 0,
        turns: Turns {
            term: SHORT_TERM,
            ..Turns::default()
        },
        ..random_setup(seed, 4, 0)
    }
}

/// The byzantine node of [`one_liar`].
pub(crate) fn liar(seed: u64) -> usize {
    usize::try_from(seed % 4).unwrap()
}

/// Gives each node a speed from x1 to x20, and each block a cost.
pub(crate) fn with_speeds(mut setup: Setup) -> Setup {
    let mut rng = ChaCha8Rng::seed_from_u64(setup.seed ^ 0x5bee_d000);
    let nodes = setup.n + setup.learners;
    setup.plan.speeds = (0..nodes)
        .map(|_| *[1, 1, 1, 3, 8, 20].choose(&mut rng).unwrap())
        .collect();
    setup.plan.block_cost = *BLOCK_COSTS.choose(&mut rng).unwrap();
    setup.plan.transaction_cost = *TRANSACTION_COSTS.choose(&mut rng).unwrap();
    setup.plan.execution = 3_000;
    setup
}

/// Three of four are twenty times slower than the fourth: every quorum needs a slow node that executes a block of
/// another. An empty block takes them 4 s, which is more than any timeout of the genesis.
pub(crate) fn three_slow(seed: u64) -> Setup {
    let mut plan = Plan::quiet(4);
    plan.speeds = vec![1, 20, 20, 20];
    plan.block_cost = 200_000;
    plan.transaction_every = 50_000;
    Setup {
        plan,
        learners: 0,
        ..random_setup(seed, 4, 0)
    }
}

/// One of three fast validators dies, often between its prevote and its precommit: the two others are locked, and the
/// slow one, whose vote is needed now, has not executed the block.
pub(crate) fn locked_and_slow(seed: u64) -> Setup {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let from = rng.random_range(500_000..1_500_000);
    let mut plan = Plan::quiet(4);
    plan.speeds = vec![1, 1, 1, 20];
    plan.block_cost = 100_000;
    plan.heal_at = 4 * SECOND;
    plan.events = vec![(from, Fault::CrashAfter(1, rng.random_range(0..15)))];
    Setup {
        plan,
        learners: 0,
        gone: vec![1],
        ..random_setup(seed, 4, 0)
    }
}

fn after(write: usize, faults: Vec<(Micros, Fault)>) -> Trap {
    Trap {
        write,
        before: false,
        faults,
    }
}

/// Two of four seal and lose power, and the registry dies; the two that were lost come back at once.
pub(crate) fn sealed_then_down(seed: u64) -> Setup {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let mut faults = vec![(0, Fault::Loss(LossFault::KillRegistry(0)))];
    for node in [0, 1] {
        faults.push((0, Fault::Crash(node)));
        let back = rng.random_range(200_000..SECOND);
        faults.push((back, Fault::Restart(node)));
    }
    for node in [2, 3] {
        let back = rng.random_range(100_000..2 * SECOND);
        faults.push((back, Fault::Loss(LossFault::Return(node))));
    }
    let events = vec![(2 * SECOND, Fault::Loss(LossFault::Lose(vec![2, 3])))];
    let loss = plain(vec![after(4, faults)], Expect::Either);
    setup(seed, (4, 2), 30 * SECOND, events, loss)
}

/// One of two survivors was cut off, copies a state, and has it when both have sealed; the registry is dead by then.
pub(crate) fn sealed_while_copying(seed: u64) -> Setup {
    let events = vec![
        (SECOND / 2, Fault::CutOne(0)),
        (4 * SECOND, Fault::HealNetwork),
        (5 * SECOND, Fault::Loss(LossFault::Lose(vec![2, 3]))),
    ];
    let dies = vec![(0, Fault::Loss(LossFault::KillRegistry(0)))];
    let loss = plain(vec![after(4, dies)], Expect::Either);
    let mut setup = setup(seed, (4, 2), 45 * SECOND, events, loss);
    setup.plan.transaction_every = SECOND / 3;
    setup.copying = Some(Copying {
        lag: 3,
        takes: 36 * SECOND,
        lacks_for: 60 * SECOND,
        is_crowded: false,
    });
    setup
}

/// The volumes of all four are lost. New ones get the old keys, and the chain of a snapshot file that ends some blocks earlier.
pub(crate) fn imported(seed: u64) -> Setup {
    let mut plan = Plan::quiet(4);
    plan.heal_at = 6 * SECOND;
    for node in 0..4 {
        plan.events.extend([
            (SECOND, Fault::Snapshot(node)),
            (3 * SECOND, Fault::Import(node)),
            (3 * SECOND + 100_000, Fault::Restart(node)),
        ]);
    }
    Setup {
        plan,
        learners: 0,
        // None of them may sign any more.
        gone: (0..4).collect(),
        ..random_setup(seed, 4, 0)
    }
}

/// One of four is away while the others drop old blocks, and comes back when the one is lost for good that has them all: the
/// chain needs its vote.
pub(crate) fn back_after_pruning(seed: u64) -> Setup {
    let mut plan = Plan::quiet(4);
    plan.heal_at = 8 * SECOND;
    plan.events = vec![
        (SECOND, Fault::Prune),
        (2 * SECOND, Fault::Crash(0)),
        (5 * SECOND, Fault::Prune),
        (6 * SECOND, Fault::Crash(3)),
        (6 * SECOND + 100_000, Fault::Restart(0)),
    ];
    Setup {
        plan,
        learners: 0,
        gone: vec![3],
        ..random_setup(seed, 4, 0)
    }
}

/// A copy of the store is started before two of four are lost; both registries reach all nodes.
pub(crate) fn two_registries_hear_all(seed: u64) -> Setup {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let events = vec![
        (300_000, Fault::Loss(LossFault::CopyStore(1))),
        (
            rng.random_range(SECOND..2 * SECOND),
            Fault::Loss(LossFault::StartRegistry { slot: 1, store: 1 }),
        ),
        (3 * SECOND, Fault::Loss(LossFault::Lose(vec![2, 3]))),
    ];
    let loss = plain(Vec::new(), Expect::Either);
    setup(seed, (4, 2), 25 * SECOND, events, loss)
}

/// A healthy chain, and a registry that reaches only some of its nodes or none.
pub(crate) fn cut_off_registry(seed: u64) -> Setup {
    let mut rng = ChaCha8Rng::seed_from_u64(seed ^ 0x00c0_70ff);
    let n = *[3, 4, 4, 5, 7].get(rng.random_range(0..5)).unwrap_or(&4);
    let hears: BTreeSet<usize> = (0..n).filter(|_| rng.random_bool(0.5)).collect();
    let unheard = (0..n).filter(|node| !hears.contains(node)).collect();
    let at = rng.random_range(SECOND..3 * SECOND);
    let mut events = vec![(at, Fault::Loss(LossFault::CutRegistry(0, unheard)))];
    if rng.random_bool(0.7) {
        events.push((0, Fault::Loss(LossFault::Deluded)));
    }
    let loss = plain(Vec::new(), Expect::Blocks);
    setup(seed, (n, 2), 25 * SECOND, events, loss)
}

/// The same, but the streams of the second registry break while the first one is about to continue; the first one
/// dies as soon as it has signed a record, which is the sixth write of both.
pub(crate) fn two_registries_in_turn(seed: u64) -> Setup {
    let mut setup = two_registries_hear_all(seed);
    let breaks = Fault::Loss(LossFault::Reconnect(1));
    setup.plan.events.push((12 * SECOND, breaks));
    setup.plan.events.sort_by_key(|(at, _)| *at);
    if let Some(loss) = &mut setup.loss {
        let end = Fault::Loss(LossFault::KillRegistry(0));
        loss.traps = vec![after(6, vec![(0, end)])];
    }
    setup
}

/// A copy of the store is started before two of five are lost, and reaches two of the three survivors.
pub(crate) fn copy_hears_few(seed: u64) -> Setup {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let started = rng.random_range(SECOND..2 * SECOND);
    let second = LossFault::StartRegistry { slot: 1, store: 1 };
    let events = vec![
        (300_000, Fault::Loss(LossFault::CopyStore(1))),
        (
            300_000,
            Fault::Loss(LossFault::CutRegistry(1, vec![0, 3, 4])),
        ),
        (started, Fault::Loss(second)),
        (3 * SECOND, Fault::Loss(LossFault::Lose(vec![3, 4]))),
    ];
    let loss = plain(Vec::new(), Expect::Either);
    setup(seed, (5, 3), 25 * SECOND, events, loss)
}

/// Two of four are lost. A second process starts on the store when the first one has all statements, or when it is
/// about to write the record; the first one dies at that point.
pub(crate) fn two_on_one_store(seed: u64) -> Setup {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let second = Fault::Loss(LossFault::StartRegistry { slot: 1, store: 0 });
    let traps = match seed.is_multiple_of(2) {
        true => vec![after(4, vec![(rng.random_range(1_000..200_000), second)])],
        false => vec![
            Trap {
                write: 5,
                before: true,
                faults: vec![(0, second)],
            },
            after(5, vec![(0, Fault::Loss(LossFault::KillRegistry(0)))]),
        ],
    };
    let events = vec![(2 * SECOND, Fault::Loss(LossFault::Lose(vec![2, 3])))];
    setup(
        seed,
        (4, 2),
        30 * SECOND,
        events,
        plain(traps, Expect::Either),
    )
}

/// Two of four are lost together with the registry, which starts on another machine under the lease of its cluster.
pub(crate) fn lost_with_the_registry(seed: u64) -> Setup {
    let mut rng = ChaCha8Rng::seed_from_u64(seed ^ 0x0001_ea5e);
    let dies = rng.random_range(2 * SECOND..5 * SECOND);
    let again = LossFault::StartRegistry { slot: 0, store: 0 };
    let events = vec![
        (3 * SECOND, Fault::Loss(LossFault::Lose(vec![2, 3]))),
        (dies, Fault::Loss(LossFault::KillRegistry(0))),
        (
            dies + rng.random_range(SECOND..20 * SECOND),
            Fault::Loss(again),
        ),
    ];
    let loss = plain(Vec::new(), Expect::Blocks);
    let mut setup = setup(seed, (4, 2), 60 * SECOND, events, loss);
    setup.plan.leased = true;
    setup
}

/// Two of four are lost and replaced. Then the others are lost with the registry, those two come back, and an earlier
/// copy of the store gets the lease.
pub(crate) fn older_store_under_the_lease(seed: u64) -> Setup {
    let loss = |at: Micros, fault| (at * SECOND, Fault::Loss(fault));
    let events = vec![
        loss(1, LossFault::CopyStore(1)),
        loss(3, LossFault::Lose(vec![2, 3])),
        loss(40, LossFault::KillRegistry(0)),
        loss(40, LossFault::Return(2)),
        loss(40, LossFault::Return(3)),
        loss(40, LossFault::Lose(vec![0, 1, 4, 5])),
        loss(41, LossFault::StartRegistry { slot: 1, store: 1 }),
    ];
    let mut setup = setup(
        seed,
        (4, 2),
        80 * SECOND,
        events,
        plain(Vec::new(), Expect::Either),
    );
    setup.plan.leased = true;
    setup
}

/// Two of four are lost, and come back when the registry has written down that the others seal.
pub(crate) fn back_before_the_seal(seed: u64) -> Setup {
    let back = [2, 3].map(|node| (0, Fault::Loss(LossFault::Return(node))));
    let events = vec![(2 * SECOND, Fault::Loss(LossFault::Lose(vec![2, 3])))];
    let loss = plain(vec![after(2, back.into())], Expect::Either);
    setup(seed, (4, 2), 30 * SECOND, events, loss)
}

/// Three of four decide blocks that nobody else has, and are lost. The operator accepts the loss. Then they return, a quorum of the
/// old epoch.
pub(crate) fn quorum_back_after_its_loss(seed: u64) -> Setup {
    let loss = |at: Micros, fault| (at * SECOND, Fault::Loss(fault));
    let (behind, ahead) = ([0, 4, 5, 6], [1, 2, 3]);
    let mut events = vec![
        loss(2, LossFault::Lose(behind.into())),
        loss(12, LossFault::Lose(ahead.into())),
        loss(35, LossFault::AcceptLoss),
    ];
    events.extend(behind.map(|node| loss(13, LossFault::Return(node))));
    events.extend(ahead.map(|node| loss(50, LossFault::Return(node))));
    let mut accepted = plain(Vec::new(), Expect::Blocks);
    accepted.forced = true;
    setup(seed, (4, 3), 60 * SECOND, events, accepted)
}
