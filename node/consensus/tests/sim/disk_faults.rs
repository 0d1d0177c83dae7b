//! Runs in which disks lose what they had synced.

use rand::{Rng, SeedableRng, seq::IndexedRandom};
use rand_chacha::ChaCha8Rng;

use super::{faults::Fault, net::Micros, random_setup, steady_setup, world::Setup};

const SECOND: Micros = 1_000_000;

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
