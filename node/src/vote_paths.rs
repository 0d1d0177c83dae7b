//! Watches whether votes flow between this node and the other validators, and repairs the
//! connections where they do not. [`axolotl_network::vote_paths`] chooses the repair steps.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use axolotl_common::{PublicKey, crypto::random_bytes};
use axolotl_consensus::SignedVote;
use axolotl_network::{
    PeerInfo,
    vote_paths::{RepairStep, ValidatorObservation, VoteObservations, VotePaths, VotePosition},
};
use borsh::BorshDeserialize;

use crate::{node::Node, ticks};
use axolotl_engine::engine::VoteArrival;

/// Interval of the checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// A validator whose head is more than this many blocks below this node's is catching up, and is
/// not expected to vote.
const MAX_VOTER_LAG_BLOCKS: u64 = 5;

/// Checks the flow of votes and performs repair steps, until the node exits.
pub(crate) async fn run(node: Arc<Node>) -> anyhow::Result<()> {
    let mut paths = VotePaths::new(u64::from_le_bytes(random_bytes()));
    let mut tick = ticks::every(CHECK_INTERVAL);
    loop {
        tick.tick().await;
        let now = Instant::now();
        let view = observe(&node);

        for step in paths.step(now, &view) {
            perform(&node, step);
        }
        if paths.needs_statuses(now, &view) {
            node.network.ask_statuses();
        }
    }
}

fn perform(node: &Node, step: RepairStep) {
    match step {
        RepairStep::Announce(peer) => {
            tracing::warn!(%peer, "votes are not flowing between this node and a connected validator; announcing the subscriptions again");
            node.network.announce(peer);
        }
        RepairStep::Reconnect(peer) => {
            tracing::warn!(%peer, "votes are still not flowing between this node and a connected validator; redialling it");
            node.network.reconnect(peer);
        }
        RepairStep::Restart => {
            tracing::warn!(
                "this node exchanges votes with too few validators for a quorum; restarting its network stack. Check the \
                 machine's network if that does not help"
            );
            node.network.restart();
        }
    }
}

/// Collects what this node currently sees of its own votes and those of the other validators.
fn observe(node: &Node) -> VoteObservations {
    let head = node.chain.head();
    let validators = &head.next_block_validators;
    let arrivals = node.engine.vote_arrivals();
    let peers = node.network.peers();
    let is_voting = node.engine.status().borrow().is_voting;

    let other_keys = validators
        .members()
        .iter()
        .map(|member| member.public_key)
        .filter(|key| *key != node.public_key);
    let others = other_keys.map(|key| {
        let peer = peers.iter().find(|peer| peer.key == key);
        let arrival = arrivals
            .votes
            .iter()
            .find(|arrival| arrival.validator == key);

        // A validator in another epoch cannot check this node's votes, and vice versa.
        let status = peer
            .and_then(|peer| peer.status.as_ref())
            .filter(|status| status.epoch == validators.epoch());
        let is_expected_to_vote = status.is_some_and(|status| {
            let is_sealed = status
                .sealed_epoch
                .is_some_and(|sealed| sealed >= status.epoch);
            let is_caught_up = status.height.0 + MAX_VOTER_LAG_BLOCKS >= head.height().0;
            !status.is_unfit_to_vote && !is_sealed && is_caught_up
        });

        ValidatorObservation {
            key,
            is_connected: peer.is_some_and(|peer| peer.is_connected),
            votes_missing_since: arrival
                .filter(|_| is_expected_to_vote)
                .and_then(missing_since),
            highest_own_vote_received: status
                .and_then(|_| own_vote_held_by(peer?, &node.public_key)),
        }
    });

    let is_decided = |arrival: &VoteArrival| arrival.highest_voted_height <= head.height();
    let last_vote_at = arrivals
        .votes
        .iter()
        .map(|arrival| arrival.last_seen_at)
        .max();

    VoteObservations {
        last_own_vote: arrivals.last_own_vote_signed.filter(|_| is_voting),
        all_validators_idle_since: last_vote_at.filter(|_| arrivals.votes.iter().all(is_decided)),
        quorum_size: validators.quorum(),
        other_validators: others.collect(),
    }
}

/// Returns since when a validator's votes have lagged behind those of the others or of this node.
fn missing_since(arrival: &VoteArrival) -> Option<Instant> {
    let signs = [arrival.behind_others_since, arrival.behind_this_node_since];
    signs.into_iter().flatten().min()
}

/// Returns when the peer's status arrived, and the highest vote of this node that the peer holds.
/// Returns `None` if there is no status, or if its vote is malformed or from another validator.
fn own_vote_held_by(
    peer: &PeerInfo,
    own_key: &PublicKey,
) -> Option<(Instant, Option<VotePosition>)> {
    let status = peer.status.as_ref()?;
    let received_at = peer.status_received_at?;

    let vote = match &status.receiver_highest_vote {
        Some(bytes) => Some(SignedVote::try_from_slice(bytes).ok()?.vote),
        None => None,
    };
    match vote {
        Some(vote) if vote.validator != *own_key => None,
        vote => Some((received_at, vote.map(|vote| (vote.epoch, vote.height)))),
    }
}
