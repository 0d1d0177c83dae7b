//! Connections that close: of a leader that is gone, and of validators that are not.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use crate::{
    holds, outcome,
    sim::{faults::Fault, net::Micros, random_setup, steady_setup, world::Setup},
};

/// Leads the first term.
const LEADER: usize = 0;
/// Blocks that were under way when the leader crashed are stored by then.
const SETTLED: Micros = 150_000;

/// A connection closes after what was sent on it has arrived: the longest delay of the network, microseconds.
const DELIVERED: usize = 20_000;

/// Four validators that always have work, with one leader throughout.
fn busy(seed: u64) -> Setup {
    let mut setup = steady_setup(seed, 4);
    setup.plan.transaction_every = 10_000;
    setup
}

/// Returns the median time from these faults of the leader, one after the other, to the next block.
fn failover(faults: &[Fault]) -> Micros {
    let times = (0..9).map(|seed| {
        let mut setup = busy(seed);
        let at = setup.plan.heal_at - SETTLED;
        setup.plan.events = (at..).step_by(DELIVERED).zip(faults.to_vec()).collect();
        setup.gone = vec![LEADER];
        SETTLED + outcome(setup).recovered_in.unwrap()
    });
    let mut times: Vec<Micros> = times.collect();
    times.sort_unstable();
    times[times.len() / 2]
}

#[test]
fn failover_is_faster_when_the_crashed_leaders_connections_close() {
    let silent = failover(&[Fault::Crash(LEADER)]);
    let closed = failover(&[Fault::Crash(LEADER), Fault::Disconnect(LEADER)]);
    assert!(
        closed + 400_000 < silent,
        "{closed} us with closed connections, {silent} us without"
    );
}

/// Its blocks take longer than the grace period, so a suspicion that lasted would fail each of its rounds.
#[test]
fn a_live_leader_whose_connections_were_reset_loses_at_most_one_round() {
    for seed in 0..5 {
        let mut setup = busy(seed);
        setup.plan.heal_at = 5_000_000;
        setup.plan.block_cost = 100_000;
        setup.plan.events = (0..4)
            .map(|node| (500_000, Fault::Disconnect(node)))
            .collect();
        let late = outcome(setup).late_rounds;
        assert!(late <= 1, "seed {seed}: {late} blocks came late");
    }
}

#[test]
fn invariants_hold_under_random_connection_resets() {
    holds(100, |seed| {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let mut setup = random_setup(seed, 4, usize::from(seed % 2 == 1));
        for _ in 0..40 {
            let at = rng.random_range(0..setup.plan.heal_at);
            let fault = Fault::Disconnect(rng.random_range(0..4));
            setup.plan.events.push((at, fault));
        }
        setup
    });
}
