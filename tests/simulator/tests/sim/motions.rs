//! Runs in which the four owners of `members.rs` vote on a motion while the epochs change.
//! `world/motions.rs` has the invariants, and `motion_records.rs` a registry that cheats.

use axolotl_common::FaultModel;
use rand::{RngExt, SeedableRng, seq::IndexedRandom};
use rand_chacha::ChaCha8Rng;

use super::{
    faults::Fault,
    losses::{Expect, LossFault, plain, setup},
    members::OWNERS,
    net::Micros,
    world::Setup,
};

const SECOND: Micros = 1_000_000;
const PROPOSED_AT: Micros = 10 * SECOND;
/// Time between two approvals. It lets a spare replace a failed validator.
const APPROVAL_INTERVAL: Micros = 40 * SECOND;
/// The owner that opposes every motion.
pub(crate) const OPPONENT: usize = OWNERS - 1;

/// A step of a vote.
#[derive(Clone, Copy, Debug)]
pub(crate) enum VoteStep {
    Propose(Subject),
    /// An owner approves once, at one of its own nodes.
    Approve(usize),
    /// From now on the opponent has this many keys revoked, one in each epoch.
    Revoke(usize),
    Withdraw,
    /// Every clock but the leader's passes the motion's expiry.
    Expire,
    /// Checks that the vote has ended in this way.
    Check(Ending),
}

/// What a motion changes.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Subject {
    RemoveOpponent,
    ReplaceOpponentsKey,
    GasLimit,
}

/// How a vote ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ending {
    Carried,
    Withdrawn,
    Expired,
}

/// Returns a vote in which every owner but the opponent approves, and that ends as given.
pub(crate) fn vote(seed: u64, ending: Ending) -> Setup {
    let mut rng = ChaCha8Rng::seed_from_u64(seed ^ 0x0030_7105);
    let subjects = [
        Subject::RemoveOpponent,
        Subject::ReplaceOpponentsKey,
        Subject::GasLimit,
    ];
    let subject = *subjects.choose(&mut rng).unwrap();

    let mut events = vec![(PROPOSED_AT, Fault::Vote(VoteStep::Propose(subject)))];
    let mut step = |at, step| events.push((at, Fault::Vote(step)));
    let mut outages = Vec::new();
    let mut at = PROPOSED_AT + 5 * SECOND;

    for owner in 0..OPPONENT - 1 {
        step(at, VoteStep::Approve(owner));
        step(at + rng.random_range(0..SECOND), VoteStep::Revoke(2));

        // The validator of the genesis fails, after its owner has approved.
        if rng.random() {
            outages.push((at + SECOND, LossFault::Lose(vec![owner])));
            outages.push((
                at + APPROVAL_INTERVAL - 5 * SECOND,
                LossFault::Return(owner),
            ));
        }
        at += APPROVAL_INTERVAL;
    }

    // The last approval arrives amid a long series of revocations.
    step(at, VoteStep::Revoke(24));
    at += rng.random_range(0..SECOND);
    match ending {
        Ending::Carried => {}
        Ending::Withdrawn => step(at, VoteStep::Withdraw),
        Ending::Expired => step(at, VoteStep::Expire),
    }
    if ending != Ending::Withdrawn {
        step(at + 1, VoteStep::Approve(OPPONENT - 1));
    }
    at += 2 * APPROVAL_INTERVAL;
    step(at, VoteStep::Check(ending));

    events.extend(
        outages
            .into_iter()
            .map(|(at, fault)| (at, Fault::Loss(fault))),
    );
    events.sort_by_key(|(at, _)| *at);
    let loss = plain(Vec::new(), Expect::Blocks);
    Setup {
        charter: Some(FaultModel::Crash),
        is_hand_started: true,
        has_motions: true,
        ..setup(seed, (OWNERS, OWNERS), at + SECOND, events, loss)
    }
}
