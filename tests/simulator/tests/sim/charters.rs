//! Runs on a chain whose owners have a charter. Each validator has its own owner; the spares belong to the last owner, the one before
//! it, and so on. `world/charter.rs` has the owners' signatures, and `world/split.rs` an operator who wants a fork.

use axolotl_common::FaultModel;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::{
    faults::Fault,
    losses::{Expect, LossFault, Trap, plain, setup},
    net::Micros,
    thefts::SUCCESSOR,
    world::Setup,
};

const SECOND: Micros = 1_000_000;
/// Two validators and the spares of the other two, on each side of a partition.
pub(crate) const SIDES: [[usize; 4]; 2] = [[0, 1, 5, 4], [7, 6, 2, 3]];

/// What owners and operators do.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Politics {
    /// The operator proposes a new key for owner 0.
    ReplaceKey,
    /// The operator proposes a fifth owner, with a vacant seat.
    AddOwner,
    /// The operator proposes that owner 3 leaves.
    RemoveOwner,
    Withdraw,
    /// All founders approve the first proposal.
    Approve,
    /// So many founders, the old authority and all validators appoint a usurper, who introduces himself to every node.
    Coup(usize),
    /// The operator has every validator seal.
    Seal,
    /// The operator has the draft for one of the [`SIDES`] staged.
    Stage(usize),
    /// The operator signs both drafts, each for its side.
    Split,
}

fn chartered(seed: u64, size: (usize, usize), faults: Vec<(u64, LossFault)>) -> Setup {
    let heal_at = faults.iter().map(|(second, _)| second + 3).max().unwrap() * SECOND;
    let events = faults
        .into_iter()
        .map(|(second, fault)| (second * SECOND, Fault::Loss(fault)));
    Setup {
        charter: Some(FaultModel::Crash),
        ..setup(
            seed,
            size,
            heal_at,
            events.collect(),
            plain(Vec::new(), Expect::Blocks),
        )
    }
}

fn act(second: u64, what: Politics) -> (u64, LossFault) {
    (second, LossFault::Politics(what))
}

fn lose(second: u64, nodes: &[usize]) -> (u64, LossFault) {
    (second, LossFault::Lose(nodes.to_vec()))
}

/// Two of four owners stage a coup. Then the real registry is needed.
pub(crate) fn minority(seed: u64) -> Setup {
    chartered(
        seed,
        (4, 2),
        vec![act(3, Politics::Coup(2)), lose(5, &[2, 3])],
    )
}

/// Validator 0 misses a change of the owners, and meets the former ones' usurper on its return. Then a recovery needs it.
pub(crate) fn former_owners(seed: u64) -> Setup {
    let faults = vec![
        lose(2, &[0]),
        act(4, Politics::ReplaceKey),
        act(5, Politics::Approve),
        (20, LossFault::Return(0)),
        act(20, Politics::Coup(4)),
        lose(35, &[2, 3]),
    ];
    chartered(seed, (4, 2), faults)
}

/// Two of four are lost. At some write of the recovery the registry dies or is cut off from some nodes; a validator returns, and an
/// appointee takes over on an old copy of the store.
pub(crate) fn appointed_in_recovery(seed: u64) -> Setup {
    let mut rng = ChaCha8Rng::seed_from_u64(seed ^ 0x000c_4a27);
    let mut setup = chartered(
        seed,
        (4, 2),
        vec![
            (1, LossFault::CopyStore(1)),
            lose(2, &[2, 3]),
            (50, LossFault::TakeOver(SUCCESSOR)),
        ],
    );
    let outage = match seed % 3 {
        0 => LossFault::CutRegistry(0, vec![rng.random_range(0..6)]),
        _ => LossFault::KillRegistry(0),
    };
    let faults = [
        (0, outage),
        (rng.random_range(1..SECOND), LossFault::Return(2)),
        (
            rng.random_range(1..SECOND),
            LossFault::StartRegistry {
                slot: SUCCESSOR,
                store: 1,
            },
        ),
        (5 * SECOND, LossFault::TakeOver(SUCCESSOR)),
    ];
    let faults = faults
        .map(|(delay, fault)| (delay, Fault::Loss(fault)))
        .into();
    setup.loss = Some(plain(
        vec![Trap {
            write: rng.random_range(1..=5),
            before: rng.random(),
            faults,
        }],
        Expect::Blocks,
    ));
    setup
}

/// A validator fails between a proposal and its approval.
pub(crate) fn approved_late(seed: u64) -> Setup {
    let proposal = [Politics::AddOwner, Politics::RemoveOwner][seed as usize % 2];
    chartered(
        seed,
        (4, 0),
        vec![act(3, proposal), lose(4, &[2]), act(16, Politics::Approve)],
    )
}

/// A proposal is approved while its withdrawal waits for the change delay.
pub(crate) fn approved_after_withdrawal(seed: u64) -> Setup {
    let faults = vec![
        act(3, Politics::RemoveOwner),
        act(4, Politics::Withdraw),
        act(6, Politics::Approve),
    ];
    Setup {
        guarded: true,
        ..chartered(seed, (4, 0), faults)
    }
}

/// Under `byzantine` two of six are lost, and the registry restarts at some write of the recovery.
pub(crate) fn byzantine_recovery(seed: u64) -> Setup {
    let faults = [
        (0, LossFault::KillRegistry(0)),
        (SECOND, LossFault::StartRegistry { slot: 0, store: 0 }),
    ];
    let crash = Trap {
        // Without the first write, the intent, a new process waits for a quorum to meet it.
        write: 2 + seed as usize % 8,
        before: true,
        faults: faults
            .map(|(delay, fault)| (delay, Fault::Loss(fault)))
            .into(),
    };
    let mut setup = chartered(seed, (6, 2), vec![lose(2, &[4, 5])]);
    setup.plan.heal_at = 40 * SECOND;
    Setup {
        charter: Some(FaultModel::Byzantine),
        loss: Some(plain(vec![crash], Expect::Blocks)),
        ..setup
    }
}

/// Under `byzantine` the operator tries to recover both sides of a partition: with even seeds each by its own two validators, with
/// odd ones each by all four.
pub(crate) fn split(seed: u64) -> Setup {
    let faults = vec![
        (2, LossFault::KillRegistry(0)),
        act(25, Politics::Seal),
        act(26, Politics::Stage(0)),
        act(28, Politics::Stage(1)),
        act(30, Politics::Split),
    ];
    let mut setup = chartered(seed, (4, 4), faults);
    setup
        .plan
        .events
        .insert(1, (3 * SECOND, Fault::CutGroups(SIDES[0].into())));
    setup.plan.heal_at = 42 * SECOND;
    Setup {
        charter: Some(FaultModel::Byzantine),
        loss: Some(plain(Vec::new(), Expect::Either)),
        ..setup
    }
}
