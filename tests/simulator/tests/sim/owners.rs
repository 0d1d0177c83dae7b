//! Runs on a chain with owners. Each of four validators has its own; the thief has the authority's key and that of owner 0.
//! `world/owners.rs` has his records.
//!
//! | Node | Is |
//! |---|---|
//! | 4 | a spare of owner 0, and so the thief's |
//! | 5 | a spare that owner 3 endorsed and revoked, now the thief's |
//! | 6 | a spare of owner 2 |

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::{
    faults::Fault,
    losses::{Expect, LossFault, plain, setup},
    net::Micros,
    thefts::Theft,
    world::Setup,
};

const SECOND: Micros = 1_000_000;
/// Until then the thief alters every draft on its way to the nodes.
pub(crate) const DRAFTS_ALTERED_UNTIL: Micros = 28 * SECOND;

fn owned(seed: u64, heal_at: Micros, faults: Vec<(Micros, LossFault)>, expect: Expect) -> Setup {
    let events = faults
        .into_iter()
        .map(|(at, fault)| (at, Fault::Loss(fault)));
    Setup {
        owned: true,
        ..setup(
            seed,
            (4, 3),
            heal_at,
            events.collect(),
            plain(Vec::new(), expect),
        )
    }
}

/// The thief signs planned records for the seat of validator 3, which in half of the runs is lost. There is no change delay.
pub(crate) fn annexed(seed: u64) -> Setup {
    let mut rng = ChaCha8Rng::seed_from_u64(seed ^ 0x000a_22e8);
    let stolen = rng.random_range(3 * SECOND..5 * SECOND);
    let mut faults = vec![(stolen, LossFault::Theft(Theft::Annex))];
    faults.extend(
        rng.random::<bool>()
            .then(|| (2 * SECOND, LossFault::Lose(vec![3]))),
    );
    owned(seed, 15 * SECOND, faults, Expect::Blocks)
}

/// The thief restarts the running chain at the head of each node.
pub(crate) fn restarted(seed: u64) -> Setup {
    let mut rng = ChaCha8Rng::seed_from_u64(seed ^ 0x000e_57a7);
    let stolen = rng.random_range(3 * SECOND..5 * SECOND);
    let faults = vec![(stolen, LossFault::Theft(Theft::Restart))];
    owned(seed, 10 * SECOND, faults, Expect::Blocks)
}

/// Validators 2 and 3 are lost. Owner 2's spare completes a quorum, and the thief tries to fill the other seat.
pub(crate) fn recovered(seed: u64) -> Setup {
    let lost = (2 * SECOND, LossFault::Lose(vec![2, 3]));
    owned(
        seed,
        DRAFTS_ALTERED_UNTIL + 2 * SECOND,
        vec![lost],
        Expect::Blocks,
    )
}

/// Validators 1 and 3 are lost. Three learners are ready, and none may take either seat.
pub(crate) fn without_spares(seed: u64) -> Setup {
    let lost = (2 * SECOND, LossFault::Lose(vec![1, 3]));
    owned(seed, 25 * SECOND, vec![lost], Expect::Nothing)
}
