//! The service's side of gossip that this node sends.

use std::time::Instant;

use libp2p::gossipsub;

use super::{identity::public_key, service::Service};

impl Service {
    /// Publishes a vote or a proposal: on the direct topic, if it reaches every validator.
    pub(super) fn publish_directly(&mut self, bytes: Vec<u8>) {
        let topics = &self.parts.topics;
        let (direct, relayed) = (topics.consensus_direct.hash(), topics.consensus.hash());
        let topic = self.choose(direct, relayed);
        self.publish(topic, bytes, "consensus");
    }

    /// Publishes a heartbeat. Nobody announces a direct one, so it is relayed as soon as a validator's connection is in doubt:
    /// one that alone saw the connection end would otherwise take this node for exited.
    pub(super) fn publish_heartbeat(&mut self, bytes: Vec<u8>) {
        let topics = &self.parts.topics;
        let (direct, relayed) = (topics.consensus_direct.hash(), topics.consensus.hash());
        let topic = match self.parts.peers.hears_all(Instant::now()) {
            true => self.choose(direct.clone(), relayed),
            false => relayed,
        };
        let is_direct = topic == direct;
        if let Some(id) = self
            .publish(topic, bytes, "consensus")
            .filter(|_| is_direct)
        {
            // The only way to take a message out of the cache from which gossip announces; it is queued by now.
            let own = *self.parts.swarm.local_peer_id();
            let gossip = &mut self.behaviour().gossip.inner;
            gossip.report_message_validation_result(
                &id,
                &own,
                gossipsub::MessageAcceptance::Ignore,
            );
        }
    }

    /// Publishes a batch of transactions in the same way.
    pub(super) fn publish_transactions(&mut self, bytes: Vec<u8>) {
        let topics = &self.parts.topics;
        let (direct, relayed) = (
            topics.transactions_direct.hash(),
            topics.transactions.hash(),
        );
        let topic = self.choose(direct, relayed);
        self.publish(topic, bytes, "transactions");
    }

    /// Returns the direct topic if every validator is connected and subscribed to it. While one is missing, others may reach
    /// it, and the message is for them to relay. An observer that is left out has announcements and sync. Gossip may hold a
    /// dead connection for minutes: whether a peer is connected follows from its pongs.
    fn choose(
        &self,
        direct: gossipsub::TopicHash,
        relayed: gossipsub::TopicHash,
    ) -> gossipsub::TopicHash {
        let peers = &self.parts.peers;
        let subscribed = self.parts.swarm.behaviour().gossip.inner.all_peers();
        let reached = subscribed.filter(|(peer, topics)| {
            let lives = || public_key(peer).is_some_and(|key| peers.reaches_validator(&key));
            topics.contains(&&direct) && lives()
        });
        if reached.count() >= peers.validator_count() {
            direct
        } else {
            relayed
        }
    }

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
            // Alone, or not yet connected: senders repeat what matters.
            Err(NoPeersSubscribedToTopic) => self.parts.metrics.published("no_peers"),
            Err(Duplicate) => self.parts.metrics.published("duplicate"),
            Err(error) => {
                let all_full = matches!(error, AllQueuesFull(_));
                self.parts
                    .metrics
                    .published(if all_full { "queues_full" } else { "error" });
                tracing::warn!(%error, kind, "cannot send a gossip message");
            }
        }
        published.ok()
    }
}
