//! Runs in which disks lose what they had synced, and clocks jump.

use rand::{
    RngExt, SeedableRng,
    seq::{IndexedRandom, SliceRandom},
};
use rand_chacha::ChaCha8Rng;

use super::{
    faults::Fault,
    losses::{self, Expect, LossFault, plain},
    net::Micros,
    random_setup, steady_setup,
    world::Setup,
};

const SECOND: Micros = 1_000_000;

/// A fault of a disk, or what goes with one.
#[derive(Clone, Copy, Debug)]
pub(crate) enum DiskFault {
    /// A node loses power, and data.
    Node(usize, Damage),
    /// While all nodes are down, the invariants learn what is left.
    Survey,
    /// A node ignores the registry's certificates, as an old program does that a machine snapshot brings back.
    IgnoresProofs(usize),
    /// The registry restarts, and its store has lost every write since it was copied.
    RewindStore,
    /// The same, with its whole machine, so that nothing there shows the loss.
    OldStore,
}

/// What a node loses. A log that is an older copy is one that has lost its tail.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Damage {
    /// So many blocks.
    BlockTail(u64),
    /// The consensus log, from so many heights below the head on.
    LogTail(u64),
    /// Both, while the checkpoint stays.
    BothTails(u64),
    /// So many records in a row, somewhere near the end of the consensus log.
    Records(usize),
    /// Everything since its snapshot.
    OldCopy,
}

/// Returns a run without a registry, in which a power cut damages random files of random nodes, and another follows. Only their
/// peers can expose old copies, so those are fewer than a third.
pub(crate) fn damaged_disks(seed: u64) -> Setup {
    let mut rng = ChaCha8Rng::seed_from_u64(seed ^ 0xda4a);
    let n = *[1, 4, 4, 4, 7].choose(&mut rng).unwrap();
    let mut setup = steady_setup(seed, n);
    setup.turns.term = *[3, 1_000].choose(&mut rng).unwrap();
    let (at, share) = (
        rng.random_range(2 * SECOND..3 * SECOND),
        *[0.3, 0.6, 1.0].choose(&mut rng).unwrap(),
    );
    let (mut events, mut copies) = (vec![(at, Fault::CrashAll)], (n - 1) / 3);
    if rng.random_bool(0.5) {
        // The power cut finds votes of an undecided height, or a node that is behind.
        let cut = [Fault::CutHalf, Fault::CutOne(rng.random_range(0..n))]
            .choose(&mut rng)
            .unwrap()
            .clone();
        events.extend([(at - SECOND, cut), (at, Fault::HealNetwork)]);
    }
    let common = rng.random_bool(0.4).then(|| rng.random_range(0..5));
    for node in 0..n {
        let count = rng.random_range(1..5);
        let damage = match common.unwrap_or_else(|| rng.random_range(0..5)) {
            _ if !rng.random_bool(share) => continue,
            0 => Damage::BlockTail(count),
            1 => Damage::LogTail(count),
            2 => Damage::BothTails(count),
            3 if copies > 0 => {
                copies -= 1;
                Damage::OldCopy
            }
            _ => Damage::Records(rng.random_range(1..4 * n)),
        };
        events.push((rng.random_range(0..SECOND / 2), Fault::Snapshot(node)));
        events.push((at, Fault::Disk(DiskFault::Node(node, damage))));
    }
    events.push((at, Fault::Disk(DiskFault::Survey)));
    events.push((at + 2 * SECOND, Fault::CrashAll));
    for cut in [at, at + 2 * SECOND] {
        events.extend((0..n).map(|node| {
            (
                cut + rng.random_range(SECOND / 4..SECOND),
                Fault::Restart(node),
            )
        }));
    }
    events.sort_by_key(|(at, _)| *at);
    (setup.plan.events, setup.plan.heal_at) = (events, at + 3 * SECOND);
    setup
}

/// Returns a run with a registry, in which each validator is lost, returns from a snapshot, or is left alone. The registry may
/// restart, lose writes, or be away when those nodes restart once more.
pub(crate) fn old_copies(seed: u64) -> Setup {
    let mut rng = ChaCha8Rng::seed_from_u64(seed ^ 0x01dc);
    let n = *[1, 4, 4, 4, 7].choose(&mut rng).unwrap();
    let at = rng.random_range(14 * SECOND..16 * SECOND);
    let mut nodes: Vec<usize> = (0..n).collect();
    nodes.shuffle(&mut rng);
    // Half of the validators suffice for a recovery, and not for a block.
    let old = nodes.split_off(if rng.random_bool(0.5) {
        n / 2
    } else {
        rng.random_range(0..n)
    });
    // Otherwise a spare or a validator has the later blocks, and the registry's evidence is not needed.
    let has_no_witness = rng.random_bool(0.5);
    let lost = nodes.split_off(if has_no_witness {
        0
    } else {
        rng.random_range(0..=nodes.len())
    });
    let mut events = vec![(at, Fault::Loss(LossFault::Lose(lost)))];
    // A quorum of such nodes would continue without asking anybody.
    let ignores_proofs = 3 * old.len() <= 2 * n && rng.random_bool(0.5);
    for node in old
        .iter()
        .copied()
        .chain((n..2 * n).filter(|_| has_no_witness))
    {
        events.extend(ignores_proofs.then_some((0, Fault::Disk(DiskFault::IgnoresProofs(node)))));
        events.push((2 * SECOND, Fault::Snapshot(node)));
        events.push((at, Fault::Disk(DiskFault::Node(node, Damage::OldCopy))));
        events.push((at + SECOND, Fault::Restart(node)));
    }
    match rng.random_range(0..5) {
        0 => events.push((
            at,
            Fault::Loss(LossFault::StartRegistry { slot: 0, store: 0 }),
        )),
        1 => {
            events.push((at + 2 * SECOND, Fault::Loss(LossFault::KillRegistry(0))));
            let restarts = old
                .iter()
                .flat_map(|node| [Fault::Crash(*node), Fault::Restart(*node)]);
            events.extend(restarts.map(|fault| (at + 3 * SECOND, fault)));
        }
        2 => {
            events.push((SECOND, Fault::Loss(LossFault::CopyStore(1))));
            events.push((7 * SECOND, Fault::Disk(DiskFault::RewindStore)));
        }
        _ => {}
    }
    let mut setup = losses::setup(
        seed,
        (n, n),
        at + 20 * SECOND,
        events,
        plain(Vec::new(), Expect::Either),
    );
    setup.plan.transaction_every = SECOND;
    setup
}

/// Returns a run with random faults, in which some or all wall clocks jump in either direction, and are corrected.
pub(crate) fn clock_jumps(seed: u64) -> Setup {
    let mut rng = ChaCha8Rng::seed_from_u64(seed ^ 0xc10c);
    let mut setup = random_setup(seed, *[1, 4, 4, 7].choose(&mut rng).unwrap(), 0);
    let error = *[-31_536_000, -50, 50, 31_536_000].choose(&mut rng).unwrap();
    let (at, share) = (
        rng.random_range(0..2 * SECOND),
        *[0.3, 1.0].choose(&mut rng).unwrap(),
    );
    for node in (0..setup.n + setup.learners).filter(|_| rng.random_bool(share)) {
        setup.plan.events.extend([
            (at, Fault::Clock(node, error)),
            (at + SECOND, Fault::Clock(node, 0)),
        ]);
    }
    setup
}

/// Returns a run with random faults and power cuts, in which the block logs of some or all nodes lose their tails.
pub(crate) fn lost_tails(seed: u64) -> Setup {
    let mut rng = ChaCha8Rng::seed_from_u64(seed ^ 0xd15c);
    let n = *[1, 4, 4, 7].choose(&mut rng).unwrap();
    let mut setup = random_setup(seed, n, 0);
    let plan = &mut setup.plan;
    for _ in 0..rng.random_range(1..3) {
        let at = rng.random_range(SECOND..plan.heal_at - SECOND / 2);
        let share = *[0.3, 0.7, 1.0].choose(&mut rng).unwrap();
        if rng.random_bool(0.7) {
            plan.events.push((at, Fault::CrashAll));
        }
        for node in 0..n + setup.learners {
            if rng.random_bool(share) {
                let blocks = rng.random_range(1..8);
                plan.events.push((at, Fault::LoseBlocks(node, blocks)));
            }
            let back = at + rng.random_range(1..SECOND / 2);
            plan.events.push((back, Fault::Restart(node)));
        }
    }
    plan.events.sort_by_key(|(at, _)| *at);
    setup
}

/// Returns a run of seven in which node 0 is rolled back while those that hold its later votes are down. It gets answers from two
/// nodes that were cut off, and from one that has lost its log and knows that.
pub(crate) fn unfit_witness(seed: u64) -> Setup {
    let mut setup = steady_setup(seed, 7);
    let (copied, lost) = (SECOND, 3 * SECOND);
    setup.plan.heal_at = 8 * SECOND;
    setup.plan.events = vec![
        (copied / 2, Fault::CutGroups(vec![2, 4])),
        (copied, Fault::Snapshot(0)),
        (copied, Fault::Snapshot(1)),
        (lost, Fault::CrashAll),
        (lost, Fault::RollBack(0)),
        (lost, Fault::Import(1)),
        (lost, Fault::HealNetwork),
    ];
    let restarts = [0, 1, 2, 4].map(|node| (lost + SECOND, Fault::Restart(node)));
    setup.plan.events.extend(restarts);
    setup
}
