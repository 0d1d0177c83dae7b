//! Runs that hold the registry to its readiness: `world/forecasts.rs` asks it before the loss.

use axolotl_common::FaultModel;
use rand::{RngExt, SeedableRng, seq::SliceRandom};
use rand_chacha::ChaCha8Rng;

use super::{
    faults::Fault,
    losses::{Expect, LossFault, plain, setup},
    net::Micros,
    world::Setup,
};

const SECOND: Micros = 1_000_000;

/// Any validators and spares are lost, with or without owners, under either fault model. Nobody starts nodes.
pub(crate) fn random_outage(seed: u64) -> Setup {
    let mut rng = ChaCha8Rng::seed_from_u64(seed ^ 0x0f04_eca5);
    let owned = seed % 4 == 3;
    let (n, spares) = if owned {
        (4, 3)
    } else {
        (rng.random_range(3..=6), rng.random_range(0..=3))
    };
    let mut lost: Vec<usize> = (0..n).collect();
    lost.shuffle(&mut rng);
    lost.truncate(rng.random_range(1..=3));
    lost.extend((n..n + spares).filter(|_| rng.random_bool(0.25)));
    let mut loss = plain(Vec::new(), Expect::Either);
    if rng.random_bool(0.2) {
        loss.trust = FaultModel::Byzantine;
    }
    let events = vec![(5 * SECOND, Fault::Loss(LossFault::LoseAsForecast(lost)))];
    let mut setup = setup(seed, (n, spares), 30 * SECOND, events, loss);
    setup.plan.transaction_every = SECOND;
    Setup { owned, ..setup }
}
