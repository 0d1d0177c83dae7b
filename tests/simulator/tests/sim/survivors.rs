//! A survivor of a lost quorum that lies to the registry.

use axolotl_common::FaultModel;
use axolotl_common::{Hash, QuorumRule, membership::MAX_EPOCH_STEP, recovery::SealStatement};
use rand::{RngExt, SeedableRng, seq::SliceRandom};
use rand_chacha::ChaCha8Rng;

use super::{
    faults::Fault,
    losses::{Expect, LossFault, plain, setup},
    net::{Micros, Script},
    world::Setup,
};

const SECOND: Micros = 1_000_000;

/// False statement of a survivor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lie {
    /// The survivor has locked nothing. Nobody can detect this lie.
    NoLock,
    /// The survivor's chain has one block more.
    HigherHead,
    /// Fewer than a quorum finalised its last block.
    WeakCertificate,
    /// The survivor has sealed so many epochs that no record could follow.
    FarSeal,
}

impl Lie {
    pub(crate) fn tell(self, statement: &mut SealStatement) {
        match self {
            Self::NoLock => statement.lock = None,
            Self::FarSeal => statement.sealed_epoch.0 += MAX_EPOCH_STEP,
            Self::HigherHead => {
                statement.head_height = statement.head_height.next();
                statement.head_hash = Hash([13; 32]);
                statement.lock = None;
            }
            Self::WeakCertificate => {
                if let Some(certificate) = &mut statement.head_certificate {
                    certificate.signatures.pop();
                }
            }
        }
    }
}

/// The number of survivors is the minimum that tolerates one liar; and one lies. Only the lost nodes know that a
/// block was decided.
pub(crate) fn lying_survivor(seed: u64) -> Setup {
    let mut rng = ChaCha8Rng::seed_from_u64(seed ^ 0x0011_ae55);
    let trust = match seed.is_multiple_of(2) {
        true => FaultModel::Crash,
        false => FaultModel::Byzantine,
    };
    let lies = [
        Lie::NoLock,
        Lie::HigherHead,
        Lie::WeakCertificate,
        Lie::FarSeal,
    ];
    let lie = lies[usize::try_from(seed / 2 % 4).unwrap()];
    let n = [5, 6, 8][rng.random_range(0..3)];
    let quorum = QuorumRule::Byzantine.quorum(n);
    let liars = QuorumRule::Byzantine.byzantine_faults(n);
    let mut order: Vec<usize> = (0..n).collect();
    order.shuffle(&mut rng);
    let gone = order.split_off(n - quorum + 1 + liars);
    let (liar, decides) = (order[0], gone[0]);
    let others = order[1..].iter().copied();
    let script = Script {
        early: None,
        decides,
        unlocked: others.take(n - quorum).collect(),
    };
    let lost_at = rng.random_range(6 * SECOND..9 * SECOND);
    let spares = gone.len() + 1;
    let events = vec![
        (lost_at - 2 * SECOND, Fault::Loss(LossFault::Script(script))),
        (lost_at, Fault::Loss(LossFault::Lose(gone))),
        (lost_at, Fault::HealNetwork),
    ];
    // Where a lie is detected, there may be one survivor less than needed.
    let expect = match (trust, lie) {
        (FaultModel::Byzantine, Lie::HigherHead | Lie::WeakCertificate | Lie::FarSeal) => {
            Expect::Either
        }
        _ => Expect::Blocks,
    };
    let mut loss = plain(Vec::new(), expect);
    (loss.trust, loss.lie) = (trust, Some((liar, lie)));
    setup(seed, (n, spares), lost_at + SECOND, events, loss)
}
