//! Facts about the engine for the status exchange and the operator.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use alloy_primitives::Bytes;
use axolotl_chain::Chain;
use axolotl_common::{Epoch, Height, PublicKey};
use axolotl_consensus::{SignedVote, highest_votes};
use parking_lot::Mutex;

use super::PreviousRun;

/// Data for the status exchange: durable facts that the engine keeps up to date.
#[derive(Debug)]
pub struct StatusFacts {
    /// Highest vote of each validator that this node received, borsh.
    pub votes: BTreeMap<PublicKey, Bytes>,
    /// Votes that arrived from each validator of the epoch in force, and the last vote that this
    /// node signed.
    pub arrivals: Arrivals,
    /// Signed notes of validators that they are sealed, borsh; from the staged draft and from the newest
    /// record.
    pub seals: BTreeMap<PublicKey, Bytes>,
    /// The epoch in which this node is sealed; it is sealed in all earlier ones too.
    pub sealed: Option<Epoch>,
    /// Whether this node may not vote with its volume. Then `votes` may be incomplete.
    pub unfit: bool,
    /// Whether the engine or the disk does not respond.
    pub hung: bool,
}

impl StatusFacts {
    /// Returns the facts that hold until consensus starts. Peers may need them in order to decide the blocks that this node awaits.
    pub fn of(previous: &PreviousRun, chain: &Chain) -> Self {
        let votes = highest_votes(&previous.evidence.log_records).into_iter();
        Self {
            votes: votes.map(|(key, vote)| (key, encode_vote(&vote))).collect(),
            arrivals: Arrivals::default(),
            seals: BTreeMap::new(),
            sealed: None,
            hung: false,
            unfit: previous.unfit.is_some() || previous.decide(chain).amnesia.votes.is_some(),
        }
    }
}

/// Returns a vote as the status exchange carries it.
pub(super) fn encode_vote(vote: &SignedVote) -> Bytes {
    let bytes = borsh::to_vec(vote).expect("writing to a Vec does not fail");
    bytes.into()
}

/// Votes that arrived from one validator, on the process's clock; see
/// [`axolotl_consensus::LastVote`].
#[derive(Clone, Copy, Debug)]
pub struct Arrival {
    /// The validator.
    pub validator: PublicKey,
    /// Highest height with a vote of it.
    pub height: Height,
    /// When its last vote arrived.
    pub at: Instant,
    /// Time since which votes of others arrive for greater heights.
    pub missing_since: Option<Instant>,
    /// Time since which this node has signed votes for greater heights.
    pub unanswered_since: Option<Instant>,
    /// Round trip to it.
    pub round_trip: Option<Duration>,
    /// Time between the proposals of the last leader and its prevotes, as they arrive here.
    pub latency: Option<Duration>,
}

/// The arrival of the validators' votes.
#[derive(Clone, Debug, Default)]
pub struct Arrivals {
    /// One entry for each validator of the epoch in force, including this node.
    pub votes: Vec<Arrival>,
    /// Epoch and height of the last vote that this node signed, and when it first signed there.
    pub signed: Option<((Epoch, Height), Instant)>,
}

/// [`StatusFacts`], shared between engine and network.
pub type StatusBook = Arc<Mutex<StatusFacts>>;
