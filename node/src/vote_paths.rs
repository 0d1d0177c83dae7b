//! Watches whether votes arrive between this node and the other validators, and has the network repaired
//! where they do not. [`axolotl_network::vote_paths`] decides on the steps.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use axolotl_common::{PublicKey, crypto::random_bytes};
use axolotl_consensus::SignedVote;
use axolotl_network::{
    PeerInfo,
    vote_paths::{RepairStep, Seen, View, VotePaths, VotePosition},
};
use borsh::BorshDeserialize;

use crate::{node::Node, ticks};
use axolotl_engine::engine::VoteArrival;

/// Interval of the checks.
const INTERVAL: Duration = Duration::from_millis(500);
/// A validator whose head is so many blocks below this node's is catching up, and does not vote.
const BEHIND_BLOCKS: u64 = 5;

/// Runs until the node ends.
pub(crate) async fn run(node: Arc<Node>) -> anyhow::Result<()> {
    let mut paths = VotePaths::new(u64::from_le_bytes(random_bytes()));
    let mut tick = ticks::every(INTERVAL);
    loop {
        tick.tick().await;
        let (now, view) = (Instant::now(), view(&node));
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

fn view(node: &Node) -> View {
    let head = node.chain.head();
    let (validators, arrivals) = (&head.validators, node.engine.vote_arrivals());
    let peers = node.network.peers();
    let voting = node.engine.status().borrow().is_voting;
    let others = validators.members().iter().map(|member| member.public_key);
    let others = others.filter(|key| *key != node.key).map(|key| {
        let peer = peers.iter().find(|peer| peer.key == key);
        let arrival = arrivals.votes.iter();
        let arrival = arrival.clone().find(|arrival| arrival.validator == key);
        let status = peer.and_then(|peer| peer.status.as_ref());
        // A validator in another epoch cannot check this node's votes, nor this node its votes.
        let status = status.filter(|status| status.epoch == validators.epoch());
        let votes = status.is_some_and(|status| {
            let sealed = status.sealed.is_some_and(|sealed| sealed >= status.epoch);
            let is_caught_up = status.height.0 + BEHIND_BLOCKS >= head.height().0;
            !status.unfit && !sealed && is_caught_up
        });
        Seen {
            key,
            connected: peer.is_some_and(|peer| peer.connected),
            missing_since: arrival.filter(|_| votes).and_then(missing_since),
            holds: status.and_then(|_| held_by(peer?, &node.key)),
        }
    });
    let is_decided = |arrival: &VoteArrival| arrival.height <= head.height();
    let last_vote = arrivals
        .votes
        .iter()
        .map(|arrival| arrival.last_seen_at)
        .max();
    View {
        signed: arrivals.last_signed.filter(|_| voting),
        quiet_since: last_vote.filter(|_| arrivals.votes.iter().all(is_decided)),
        quorum: validators.quorum(),
        others: others.collect(),
    }
}

fn missing_since(arrival: &VoteArrival) -> Option<Instant> {
    let signs = [arrival.behind_others_since, arrival.behind_this_node_since];
    signs.into_iter().flatten().min()
}

/// When a peer's status came, and the highest vote of this node that it holds. Anything else in the status is
/// ignored.
fn held_by(peer: &PeerInfo, own: &PublicKey) -> Option<(Instant, Option<VotePosition>)> {
    let (status, at) = (peer.status.as_ref()?, peer.status_at?);
    let vote = match &status.highest_vote_of_you {
        Some(bytes) => Some(SignedVote::try_from_slice(bytes).ok()?.vote),
        None => None,
    };
    match vote {
        Some(vote) if vote.validator != *own => None,
        vote => Some((at, vote.map(|vote| (vote.epoch, vote.height)))),
    }
}
