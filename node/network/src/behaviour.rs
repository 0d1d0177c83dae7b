//! The libp2p behaviours of a node and their settings.

#![expect(
    unreachable_code,
    reason = "the derived `NetworkBehaviour` passes on events of the never type"
)]

use std::{collections::HashSet, io, num::NonZeroU8, time::Duration};

use axolotl_common::{ChainRef, crypto::random_bytes};
use libp2p::{
    StreamProtocol, Swarm, SwarmBuilder, allow_block_list, connection_limits, gossipsub, identify,
    identity, kad, metrics::Registry, request_response, swarm::NetworkBehaviour,
};
use sha2::{Digest, Sha256};

use super::{
    NetworkError,
    codec::{LimitedCodec, TransactionsRequest, TransactionsResponse, WireStatus},
    connection::ProcessId,
    guard::InboundStreamGuard,
    handshakes::HandshakeLimiter,
    limits::{
        GOSSIP_DUPLICATE_TIME, GOSSIP_FRAME_SLACK_BYTES, GOSSIP_HEARTBEAT, GOSSIP_LISTED_MESSAGES,
        GOSSIP_QUEUE_PER_PEER, GOSSIP_SEND_TIMEOUT, GOSSIP_UNWANTED_BYTES, MAX_CONNECTIONS,
        MAX_CONNECTIONS_FROM_PEERS, MAX_CONNECTIONS_PER_PEER, MAX_CONSENSUS_OVERHEAD_BYTES,
        MAX_MESSAGES_PER_FRAME, MAX_NEGOTIATING_STREAMS, MAX_PENDING_INCOMING,
        MAX_PENDING_OUTGOING, MAX_STATUS_BYTES, MAX_STATUS_STREAMS, MAX_SYNC_STREAMS,
        MAX_TRANSACTIONS_MESSAGE_BYTES, MAX_TRANSACTIONS_STREAMS, STATUS_TIMEOUT,
        SYNC_STREAM_TIMEOUT, TRANSACTIONS_TIMEOUT,
    },
    pings::PingBehaviour,
    sync_codec::SyncCodec,
    transport::transport,
};

/// Gossipsub, restricted to this chain's topics and without compression.
pub(crate) type Gossip =
    gossipsub::Behaviour<OwnTopicsFilter, gossipsub::WhitelistSubscriptionFilter>;
type Exchange<Request, Response> = request_response::Behaviour<LimitedCodec<Request, Response>>;

/// The behaviours of a node. The first three refuse connections, so they come first.
#[derive(NetworkBehaviour)]
pub(crate) struct Behaviour {
    pub(crate) allowed: allow_block_list::Behaviour<allow_block_list::AllowedPeers>,
    pub(crate) limits: connection_limits::Behaviour,
    pub(crate) handshakes: HandshakeLimiter,
    pub(crate) gossip: InboundStreamGuard<Gossip>,
    pub(crate) status: Exchange<WireStatus, WireStatus>,
    pub(crate) sync: request_response::Behaviour<SyncCodec>,
    pub(crate) transactions: Exchange<TransactionsRequest, TransactionsResponse>,
    pub(crate) identify: identify::Behaviour,
    pub(crate) kad: kad::Behaviour<kad::store::MemoryStore>,
    pub(crate) ping: PingBehaviour,
}

/// The gossip topics of one chain.
///
/// Messages on a *direct* topic are not relayed. An author uses such a topic when every peer is
/// subscribed, because a relayed copy would then only duplicate what its receiver already has.
#[derive(Clone, Debug)]
pub(crate) struct GossipTopics {
    pub(crate) consensus: gossipsub::IdentTopic,
    pub(crate) consensus_direct: gossipsub::IdentTopic,
    pub(crate) transactions: gossipsub::IdentTopic,
    pub(crate) transactions_direct: gossipsub::IdentTopic,
    pub(crate) epoch_records: gossipsub::IdentTopic,
}

impl GossipTopics {
    pub(crate) fn new(chain: &ChainRef) -> Self {
        let base = chain_label(chain);
        Self {
            consensus: gossipsub::IdentTopic::new(format!("{base}/consensus")),
            consensus_direct: gossipsub::IdentTopic::new(format!("{base}/consensus/direct")),
            transactions: gossipsub::IdentTopic::new(format!("{base}/tx")),
            transactions_direct: gossipsub::IdentTopic::new(format!("{base}/tx/direct")),
            epoch_records: gossipsub::IdentTopic::new(format!("{base}/record")),
        }
    }

    /// Returns the topics of messages that nobody relays.
    pub(crate) fn direct(&self) -> [&gossipsub::IdentTopic; 2] {
        [&self.consensus_direct, &self.transactions_direct]
    }
}

/// A filter that drops inbound messages whose topic is not in the set. Gossipsub would cache such
/// messages without emitting an event, so none of our limits would count them.
pub(crate) struct OwnTopicsFilter(HashSet<gossipsub::TopicHash>);

impl gossipsub::DataTransform for OwnTopicsFilter {
    fn inbound_transform(&self, raw: gossipsub::RawMessage) -> io::Result<gossipsub::Message> {
        if self.0.contains(&raw.topic) {
            gossipsub::IdentityTransform.inbound_transform(raw)
        } else {
            Err(io::ErrorKind::InvalidData.into())
        }
    }

    fn outbound_transform(&self, _: &gossipsub::TopicHash, data: Vec<u8>) -> io::Result<Vec<u8>> {
        Ok(data)
    }
}

/// Returns `axolotl/<chain id>/<first 8 digits of the genesis hash>`, which is both the prefix of
/// the topics and the protocol version that libp2p's identify protocol reports.
pub(crate) fn chain_label(chain: &ChainRef) -> String {
    format!(
        "axolotl/{}/{}",
        chain.id,
        hex::encode(&chain.genesis_hash.0[..4])
    )
}

/// Returns the maximum size of a consensus message on a chain with the given block size limit.
pub(crate) fn max_consensus_bytes(max_block_bytes: usize) -> usize {
    max_block_bytes + MAX_CONSENSUS_OVERHEAD_BYTES
}

/// Derives a message's id from its topic and content. Gossip messages are unsigned, so libp2p's
/// default would give all of them the same id.
fn message_id(message: &gossipsub::Message) -> gossipsub::MessageId {
    let mut hash = Sha256::new();
    hash.update(message.topic.as_str());
    hash.update([0]);
    hash.update(&message.data);
    gossipsub::MessageId::from(hash.finalize()[..20].to_vec())
}

fn gossip(topics: &GossipTopics, max_block_bytes: usize) -> Result<Gossip, NetworkError> {
    let mut config = gossipsub::ConfigBuilder::default();

    // Direct topics have no mesh. If a peer misses a message, the other peers offer it with their
    // next gossip heartbeat.
    for direct in topics.direct().map(gossipsub::IdentTopic::hash) {
        config
            .mesh_outbound_min_for_topic(0, direct.clone())
            .mesh_n_low_for_topic(0, direct.clone())
            .mesh_n_for_topic(0, direct.clone())
            .mesh_n_high_for_topic(0, direct);
    }

    // A node floods its own messages to every peer, so that no message needs a second hop in a
    // fully connected network. The mesh only relays messages to peers that the author does not
    // reach. It is kept small, because each of its links costs one more copy of every message.
    let config = config
        .validation_mode(gossipsub::ValidationMode::Anonymous)
        .validate_messages()
        .message_id_fn(message_id)
        .flood_publish(true)
        .mesh_n_low(2)
        .mesh_n(3)
        .mesh_n_high(4)
        .mesh_outbound_min(1)
        .gossip_lazy(3)
        .heartbeat_initial_delay(Duration::from_millis(100))
        .heartbeat_interval(GOSSIP_HEARTBEAT)
        .history_length(4)
        .history_gossip(3)
        .prune_backoff(Duration::from_secs(5))
        .unsubscribe_backoff(Duration::from_secs(1))
        .duplicate_cache_time(GOSSIP_DUPLICATE_TIME)
        .max_transmit_size(max_consensus_bytes(max_block_bytes) + GOSSIP_FRAME_SLACK_BYTES)
        .max_publish_messages(MAX_MESSAGES_PER_FRAME)
        .max_control_messages_sent(GOSSIP_LISTED_MESSAGES)
        .idontwant_message_size_threshold(GOSSIP_UNWANTED_BYTES)
        .connection_handler_queue_len(GOSSIP_QUEUE_PER_PEER)
        .publish_queue_duration(GOSSIP_SEND_TIMEOUT)
        .build()
        .map_err(NetworkError::setup)?;

    let relayed_topics = [
        &topics.consensus,
        &topics.transactions,
        &topics.epoch_records,
    ];
    let all_topics = || relayed_topics.into_iter().chain(topics.direct());
    let topic_hashes: HashSet<_> = all_topics().map(gossipsub::IdentTopic::hash).collect();
    let mut gossip = Gossip::new_with_subscription_filter_and_transform(
        gossipsub::MessageAuthenticity::Anonymous,
        config,
        gossipsub::WhitelistSubscriptionFilter(topic_hashes.clone()),
        OwnTopicsFilter(topic_hashes),
    )
    .map_err(NetworkError::setup)?;

    for topic in all_topics() {
        gossip.subscribe(topic).map_err(NetworkError::setup)?;
    }
    Ok(gossip)
}

/// Builds the behaviour of a request-response protocol that the node both serves and uses.
fn exchange<Codec>(
    protocol_name: &'static str,
    codec: Codec,
    timeout: Duration,
    max_streams: usize,
) -> request_response::Behaviour<Codec>
where
    Codec: request_response::Codec<Protocol = StreamProtocol> + Clone + Send + 'static,
{
    request_response::Behaviour::with_codec(
        codec,
        [(
            StreamProtocol::new(protocol_name),
            request_response::ProtocolSupport::Full,
        )],
        request_response::Config::default()
            .with_request_timeout(timeout)
            .with_max_concurrent_streams(max_streams),
    )
}

/// Builds the Kademlia behaviour, which only finds the addresses of admitted peers. It stores
/// nothing for other nodes, and its routing table holds only the addresses that we insert.
fn kademlia(local_peer_id: libp2p::PeerId) -> kad::Behaviour<kad::store::MemoryStore> {
    let mut config = kad::Config::new(StreamProtocol::new("/axolotl/kad/1"));
    config
        .set_kbucket_inserts(kad::BucketInserts::Manual)
        .set_record_filtering(kad::StoreInserts::FilterBoth)
        .set_query_timeout(Duration::from_secs(10))
        .set_periodic_bootstrap_interval(Some(Duration::from_mins(2)))
        .set_replication_interval(None)
        .set_publication_interval(None)
        .set_provider_publication_interval(None);

    let store = kad::store::MemoryStore::new(local_peer_id);
    let mut kad = kad::Behaviour::with_config(local_peer_id, store, config);
    kad.set_mode(Some(kad::Mode::Server));
    kad
}

/// Builds a swarm that does not listen on any address yet.
pub(crate) fn swarm(
    key: identity::Keypair,
    chain: &ChainRef,
    topics: &GossipTopics,
    max_block_bytes: usize,
    agent: &str,
    hide_listen_addresses: bool,
    metrics: &mut Registry,
) -> Result<Swarm<Behaviour>, NetworkError> {
    let setup_error = |error: &dyn std::fmt::Display| NetworkError::setup(error);
    let local_peer_id = key.public().to_peer_id();

    let limits = connection_limits::ConnectionLimits::default()
        .with_max_established_per_peer(Some(MAX_CONNECTIONS_PER_PEER))
        .with_max_established(Some(MAX_CONNECTIONS))
        .with_max_established_incoming(Some(MAX_CONNECTIONS_FROM_PEERS))
        .with_max_pending_incoming(Some(MAX_PENDING_INCOMING))
        .with_max_pending_outgoing(Some(MAX_PENDING_OUTGOING));

    let behaviour = Behaviour {
        allowed: allow_block_list::Behaviour::default(),
        limits: connection_limits::Behaviour::new(limits),
        handshakes: HandshakeLimiter::default(),
        gossip: InboundStreamGuard::new(gossip(topics, max_block_bytes)?),
        status: exchange(
            "/axolotl/status/1",
            LimitedCodec::new(MAX_STATUS_BYTES, MAX_STATUS_BYTES),
            STATUS_TIMEOUT,
            MAX_STATUS_STREAMS,
        ),
        sync: exchange(
            "/axolotl/sync/1",
            SyncCodec::new(),
            SYNC_STREAM_TIMEOUT,
            MAX_SYNC_STREAMS,
        ),
        transactions: exchange(
            "/axolotl/tx/1",
            LimitedCodec::new(MAX_TRANSACTIONS_MESSAGE_BYTES, 64),
            TRANSACTIONS_TIMEOUT,
            MAX_TRANSACTIONS_STREAMS,
        ),
        identify: identify::Behaviour::new(
            identify::Config::new(chain_label(chain), key.public())
                .with_agent_version(agent.to_owned())
                .with_push_listen_addr_updates(true)
                .with_hide_listen_addrs(hide_listen_addresses)
                .with_cache_size(0),
        ),
        kad: kademlia(local_peer_id),
        ping: PingBehaviour::new(ProcessId(random_bytes())),
    };

    let swarm = SwarmBuilder::with_existing_identity(key)
        .with_tokio()
        .with_other_transport(transport)
        .map_err(|error| setup_error(&error))?
        .with_bandwidth_metrics(metrics)
        .with_behaviour(|_| behaviour)
        .map_err(|error| setup_error(&error))?
        .with_swarm_config(|config| {
            // Keep idle connections open, because peers are few and known. Dead connections are
            // detected by pings.
            config
                .with_idle_connection_timeout(Duration::from_hours(8760))
                .with_max_negotiating_inbound_streams(MAX_NEGOTIATING_STREAMS)
                .with_dial_concurrency_factor(NonZeroU8::MIN.saturating_add(7))
                .with_per_connection_event_buffer_size(64)
        })
        .with_connection_timeout(Duration::from_secs(5))
        .build();
    Ok(swarm)
}

#[cfg(test)]
mod tests {
    use axolotl_common::{ChainId, Hash};

    use super::*;

    #[test]
    fn messages_of_other_topics_are_dropped() {
        let filter = OwnTopicsFilter([gossipsub::TopicHash::from_raw("ours")].into());
        let passes = |topic| {
            let raw = gossipsub::RawMessage {
                topic: gossipsub::TopicHash::from_raw(topic),
                data: vec![1],
                source: None,
                sequence_number: None,
                signature: None,
                key: None,
                validated: false,
            };
            gossipsub::DataTransform::inbound_transform(&filter, raw).is_ok()
        };
        assert!(passes("ours") && !passes("other"));
    }

    #[test]
    fn topics_name_the_chain() {
        let topics = GossipTopics::new(&ChainRef {
            id: ChainId(1337),
            genesis_hash: Hash([0xab; 32]),
        });
        assert_eq!(
            topics.consensus.hash().as_str(),
            "axolotl/1337/abababab/consensus"
        );
        assert_eq!(
            topics.transactions.hash().as_str(),
            "axolotl/1337/abababab/tx"
        );
        assert_eq!(
            topics.epoch_records.hash().as_str(),
            "axolotl/1337/abababab/record"
        );
        let direct = topics.direct().map(|topic| topic.hash().into_string());
        let expected = ["consensus", "tx"].map(|of| format!("axolotl/1337/abababab/{of}/direct"));
        assert_eq!(direct, expected);
    }

    #[test]
    fn messages_differ_by_topic_and_content() {
        let id = |topic: &str, data: &[u8]| {
            message_id(&gossipsub::Message {
                source: None,
                data: data.to_vec(),
                sequence_number: None,
                topic: gossipsub::TopicHash::from_raw(topic),
            })
        };
        assert_eq!(id("a", b"1"), id("a", b"1"));
        assert_ne!(id("a", b"1"), id("a", b"2"));
        assert_ne!(id("a", b"1"), id("b", b"1"));
    }
}
