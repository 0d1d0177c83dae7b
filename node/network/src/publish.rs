//! Publishes this node's gossip messages.
//!
//! Consensus messages and transactions each have two topics. Gossip forwards messages of the
//! *relayed* topic from peer to peer, but does not forward those of the *direct* topic.

use std::time::Instant;

use libp2p::gossipsub;

use super::{identity::public_key, service::NetworkService};

impl NetworkService {
    /// Publishes a vote or a proposal, on the direct topic if that reaches every validator.
    pub(super) fn publish_directly(&mut self, bytes: Vec<u8>) {
        let direct = self.parts.topics.consensus_direct.hash();
        let relayed = self.parts.topics.consensus.hash();
        let topic = self.choose_topic(direct, relayed);
        self.publish(topic, bytes, "consensus");
    }

    /// Publishes a heartbeat.
    ///
    /// No node announces a direct heartbeat to peers that lack it, so the relayed topic is used as
    /// soon as the connection to a validator is in doubt. Otherwise a validator that saw the
    /// connection end, while this node did not, would conclude that this node has exited.
    pub(super) fn publish_heartbeat(&mut self, bytes: Vec<u8>) {
        let direct = self.parts.topics.consensus_direct.hash();
        let relayed = self.parts.topics.consensus.hash();
        let topic = if self.parts.peers.hears_all_validators(Instant::now()) {
            self.choose_topic(direct.clone(), relayed)
        } else {
            relayed
        };
        let is_direct = topic == direct;

        let message_id = self.publish(topic, bytes, "consensus");
        if is_direct && let Some(message_id) = message_id {
            // Ignoring a message is the only way to remove it from the cache from which gossip
            // announces. The heartbeat is already queued for sending.
            let own_id = *self.parts.swarm.local_peer_id();
            let gossip = &mut self.behaviour().gossip.inner;
            gossip.report_message_validation_result(
                &message_id,
                &own_id,
                gossipsub::MessageAcceptance::Ignore,
            );
        }
    }

    /// Publishes a batch of transactions, on the direct topic if that reaches every validator.
    pub(super) fn publish_transactions(&mut self, bytes: Vec<u8>) {
        let direct = self.parts.topics.transactions_direct.hash();
        let relayed = self.parts.topics.transactions.hash();
        let topic = self.choose_topic(direct, relayed);
        self.publish(topic, bytes, "transactions");
    }

    /// Returns the direct topic if every validator is connected and subscribed to it.
    ///
    /// While a validator is missing, other nodes may still reach it, so they must relay the
    /// message. An observer that is left out catches up through gossip announcements and sync.
    fn choose_topic(
        &self,
        direct: gossipsub::TopicHash,
        relayed: gossipsub::TopicHash,
    ) -> gossipsub::TopicHash {
        let peers = &self.parts.peers;
        let gossip = &self.parts.swarm.behaviour().gossip.inner;

        // Gossip may keep a dead connection for minutes, so ask `peers`, which goes by pongs.
        let reached_validators = gossip
            .all_peers()
            .filter(|(peer, topics)| {
                topics.contains(&&direct)
                    && public_key(peer).is_some_and(|key| peers.reaches_validator(&key))
            })
            .count();

        if reached_validators >= peers.validator_count() {
            direct
        } else {
            relayed
        }
    }

    /// Publishes a message, and counts the outcome. Returns the message's ID if gossip took it.
    pub(super) fn publish(
        &mut self,
        topic: gossipsub::TopicHash,
        bytes: Vec<u8>,
        kind: &'static str,
    ) -> Option<gossipsub::MessageId> {
        use gossipsub::PublishError::{AllQueuesFull, Duplicate, NoPeersSubscribedToTopic};

        let published = self.behaviour().gossip.inner.publish(topic, bytes);
        match &published {
            Ok(_) => self.parts.metrics.published(kind),
            // This node is alone, or not connected yet. Senders repeat the messages that matter.
            Err(NoPeersSubscribedToTopic) => self.parts.metrics.published("no_peers"),
            Err(Duplicate) => self.parts.metrics.published("duplicate"),
            Err(error) => {
                let label = match error {
                    AllQueuesFull(_) => "queues_full",
                    _ => "error",
                };
                self.parts.metrics.published(label);
                tracing::warn!(%error, kind, "cannot send a gossip message");
            }
        }
        published.ok()
    }
}
