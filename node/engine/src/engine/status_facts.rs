//! The data that the engine shares with the status exchange and the operator.
//!
//! In the *status exchange*, connected peers regularly send each other their status. A node
//! includes the peer's own highest vote and seal, from which the peer learns whether its log has
//! lost them.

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

use super::PreviousRunState;

/// The data for the status exchange, which the runner keeps up to date.
#[derive(Debug)]
pub struct PeerStatusData {
    /// The highest vote that this node has received from each validator, encoded with Borsh.
    pub encoded_highest_votes: BTreeMap<PublicKey, Bytes>,
    /// When the votes of the current validators arrived, and when this node last signed one.
    pub vote_arrivals: VoteArrivals,
    /// Each validator's signed note that it has sealed an epoch, encoded with Borsh. The notes come
    /// from the staged draft and from the newest recovery record.
    pub encoded_seal_notes: BTreeMap<PublicKey, Bytes>,
    /// The highest epoch that this node has sealed. All earlier epochs are sealed too.
    pub highest_sealed_epoch: Option<Epoch>,
    /// Whether this node must not vote from its volume. If so, [`Self::encoded_highest_votes`] may be
    /// incomplete.
    pub is_unfit_to_vote: bool,
    /// Whether the engine or the disk has stopped responding.
    pub is_hung: bool,
}

impl PeerStatusData {
    /// Returns the data to report until consensus starts. Peers may need it for their own amnesia
    /// check, before they can decide the blocks that this node is waiting for.
    pub fn at_startup(previous_run: &PreviousRunState, chain: &Chain) -> Self {
        let encoded_votes = highest_votes(&previous_run.disk_state.log_records)
            .into_iter()
            .map(|(validator, vote)| (validator, encode_vote(&vote)))
            .collect();
        let has_lost_votes = || previous_run.decide(chain).log_losses.lost_votes.is_some();

        Self {
            encoded_highest_votes: encoded_votes,
            vote_arrivals: VoteArrivals::default(),
            encoded_seal_notes: BTreeMap::new(),
            highest_sealed_epoch: None,
            is_hung: false,
            is_unfit_to_vote: previous_run.volume_unfit_reason.is_some() || has_lost_votes(),
        }
    }
}

/// Encodes a vote for the status exchange.
pub(super) fn encode_vote(vote: &SignedVote) -> Bytes {
    let bytes = borsh::to_vec(vote).expect("writing to a Vec does not fail");
    bytes.into()
}

/// When the votes of one validator arrived. This is a [`axolotl_consensus::LastReceivedVote`] with its
/// times converted to the process's clock.
#[derive(Clone, Copy, Debug)]
pub struct VoteArrival {
    pub validator: PublicKey,
    /// The highest height at which the validator has voted.
    pub highest_voted_height: Height,
    /// When the validator's last vote arrived.
    pub last_seen_at: Instant,
    /// Since when other validators' votes have been arriving for higher heights than this one's.
    pub behind_others_since: Option<Instant>,
    /// Since when this node has been voting at higher heights than this validator.
    pub behind_this_node_since: Option<Instant>,
    /// The round-trip time to the validator.
    pub round_trip_time: Option<Duration>,
    /// The time from the arrival of the last leader's proposals to the arrival of this validator's
    /// prevotes.
    pub prevote_delay: Option<Duration>,
}

/// When the votes of all validators arrived.
#[derive(Clone, Debug, Default)]
pub struct VoteArrivals {
    /// One entry for each validator of the epoch in force, including this node.
    pub votes: Vec<VoteArrival>,
    /// The epoch and height of the last vote that this node signed, and when it first signed at
    /// that height.
    pub last_own_vote_signed: Option<((Epoch, Height), Instant)>,
}

/// The [`PeerStatusData`], shared between the engine and the network.
pub type SharedPeerStatusData = Arc<Mutex<PeerStatusData>>;
