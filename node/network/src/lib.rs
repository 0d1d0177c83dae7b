//! The peer-to-peer network; the only user of libp2p.
//!
//! ```text
//!  Network (handle) --commands--> service (one task, owns the swarm) --events--> NetworkEvents
//!                                    |  behaviour: gossip, status, sync, tx, identify, kad, ping
//!                                    |  peers: allow list, addresses, dialling, life, scores
//! ```
//!
//! - Only peers on the allow list stay connected; others are disconnected at once. A peer is
//!   *connected* when the status exchange is done and a sign of life came within the last 5 s: a
//!   pong, or a consensus heartbeat, which makes a ping unnecessary.
//! - Gossip has three topics per chain: `axolotl/<chain id>/<genesis>/consensus`, `…/tx` and
//!   `…/record`. Messages are unsigned (votes and blocks carry their own signatures) and go
//!   straight to every peer. A receiver relays them only after [`Network::accept`]. While every
//!   validator is connected, votes, short proposals and transactions go to `…/consensus/direct` and
//!   `…/tx/direct`, which gossip does not relay.
//! - `/axolotl/status/1` and `/axolotl/sync/1` are request-response protocols, and `/axolotl/tx/1`
//!   sends transactions to one peer. [`codec`] has the formats.
//! - Everything that a peer can make grow is bounded by a constant in [`limits`]. A peer's message
//!   is checked for length, then for rate, and then decoded. Each fault adds penalty points, and a
//!   peer is banned at 100.
//! - When votes do not arrive, [`vote_paths`] decides on repairs, which range from announcing the
//!   gossip subscriptions again to restarting the swarm.
//! - The task never waits for the node: events are dropped and counted when their queue is full.
//!
//! Deviation from usual gossipsub: the peers are few, known and all connected, so each node
//! delivers its own messages by flooding. The mesh matters only in partly connected networks.

use std::{sync::Arc, time::Duration};

use axolotl_common::crypto::random_bytes;
use futures::{StreamExt, future::BoxFuture};
use libp2p::{Multiaddr, multiaddr::Protocol, swarm::SwarmEvent};
use prometheus_client::registry::Registry;
use tokio::{
    sync::{mpsc, watch},
    task::JoinHandle,
    time::timeout,
};
use tokio_util::sync::CancellationToken;

mod behaviour;
mod book;
pub mod codec;
mod connection;
mod detached;
mod error;
mod events;
mod exchange;
#[doc(hidden)]
pub mod fuzzing;
mod guard;
mod handle;
mod handshakes;
mod identity;
pub mod limits;
mod metrics;
mod peers;
mod pings;
mod publish;
mod repair;
mod score;
mod service;
pub mod speed;
mod sync_codec;
mod transport;
pub mod vote_paths;

pub use book::known_peers;
pub use codec::{PeerStatus, SyncBlock, WireError};
pub use detached::detached;
pub use error::{ListenFault, NetworkError, PublishError, RequestError};
pub use events::NetworkEvents;
pub use handle::{
    GossipMessageToken, Network, NetworkConfig, NetworkEvent, PeerInfo, StatusSource,
    SyncReplyChannel,
};
pub use identity::is_address_of;
pub use metrics::declare_metrics;
pub use score::PeerFault;

/// How long the swarm may take to report its first listen address.
const LISTEN_TIMEOUT: Duration = Duration::from_secs(5);

/// The network, its events, and its task.
pub type Started = (Network, NetworkEvents, JoinHandle<()>);

impl Network {
    /// Starts the network and returns once it listens. No peer is admitted before
    /// [`Network::set_allowed`].
    ///
    /// The task ends after [`Network::shutdown`]; if it ends otherwise, the node must end too.
    ///
    /// # Errors
    /// If an address is invalid or cannot be listened on.
    pub fn start(
        config: NetworkConfig,
        status: StatusSource,
        registry: &mut Registry,
    ) -> BoxFuture<'_, Result<Started, NetworkError>> {
        Box::pin(Self::listen(config, status, registry))
    }

    async fn listen(
        config: NetworkConfig,
        status: StatusSource,
        registry: &mut Registry,
    ) -> Result<Started, NetworkError> {
        let key = config.key.public();
        let advertised = config
            .advertised_addresses
            .iter()
            .map(|text| {
                identity::parse_peer_address(&key, text).ok_or_else(|| NetworkError::Address {
                    address: text.clone(),
                })
            })
            .collect::<Result<Vec<Multiaddr>, _>>()?;

        let topics = behaviour::GossipTopics::new(&config.chain);
        let make_swarm = {
            let config = config.clone();
            let topics = topics.clone();
            let hide_listen_addresses = !advertised.is_empty();
            move |metrics: &mut Registry| {
                behaviour::swarm(
                    identity::keypair(&config.key),
                    &config.chain,
                    &topics,
                    config.max_block_bytes,
                    &config.agent_version,
                    hide_listen_addresses,
                    metrics,
                )
            }
        };
        let mut swarm = make_swarm(registry)?;
        for address in &advertised {
            swarm.add_external_address(address.clone());
        }

        let listen_error = |why: ListenFault| NetworkError::Listen {
            address: config.listen_address,
            why,
        };
        let mut address = Multiaddr::from(config.listen_address.ip());
        address.push(Protocol::Tcp(config.listen_address.port()));
        swarm
            .listen_on(address)
            .map_err(|error| listen_error(error.into()))?;
        let listening = async {
            loop {
                match swarm.select_next_some().await {
                    SwarmEvent::NewListenAddr { address, .. } => return Ok(address),
                    SwarmEvent::ListenerClosed { reason, .. } => {
                        let why = reason.err().map_or(ListenFault::Closed, ListenFault::from);
                        return Err(listen_error(why));
                    }
                    SwarmEvent::ListenerError { error, .. } => {
                        return Err(listen_error(error.into()));
                    }
                    _ => {}
                }
            }
        };
        let first_bound_address = timeout(LISTEN_TIMEOUT, listening)
            .await
            .map_err(|_| listen_error(ListenFault::Late))??;

        // The configured port may be 0. Keep the port that was bound, for restarts of the swarm.
        let bound_port = first_bound_address.iter().find_map(|part| match part {
            Protocol::Tcp(port) => Some(port),
            _ => None,
        });
        let mut listen_address = Multiaddr::from(config.listen_address.ip());
        listen_address.push(Protocol::Tcp(
            bound_port.unwrap_or(config.listen_address.port()),
        ));

        let metrics = metrics::NetworkMetrics::new(registry);
        let library_metrics = libp2p::metrics::Metrics::new(registry);

        let (commands, command_receiver) = mpsc::channel(limits::COMMAND_QUEUE);
        let (transactions, transaction_receiver) = mpsc::channel(limits::TRANSACTION_QUEUE);
        let (verdicts, verdict_receiver) = mpsc::channel(limits::COMMAND_QUEUE);
        let (peers_sender, peers) = watch::channel(Arc::new(Vec::new()));
        let own_addresses = advertised
            .iter()
            .chain([&first_bound_address])
            .map(|address| format!("{address}/p2p/{}", swarm.local_peer_id()));
        let (addresses_sender, addresses) = watch::channel(own_addresses.collect());
        let (events, event_receiver) = events::event_channel(metrics.clone());
        let shutdown = CancellationToken::new();

        let book = config.peer_book_path.as_deref().map(book::Book::read);
        let now = std::time::Instant::now();
        let service = service::NetworkService::new(service::NetworkServiceParts {
            swarm,
            // The traffic of a restarted swarm is not counted, because the library can register its
            // byte counter only once.
            make_swarm: Box::new(move || make_swarm(&mut Registry::default())),
            listen_address,
            topics,
            chain: config.chain,
            max_consensus_message_bytes: behaviour::max_consensus_bytes(config.max_block_bytes),
            advertised_addresses: advertised,
            commands: command_receiver,
            command_sender: commands.downgrade(),
            transaction_commands: transaction_receiver,
            gossip_verdict_commands: verdict_receiver,
            events,
            peers: peers::Peers::new(
                key,
                now,
                u64::from_le_bytes(random_bytes()),
                book.unwrap_or_else(|| book::Book::new(Vec::new())),
            ),
            peers_sender,
            addresses_sender,
            peer_book_path: config.peer_book_path,
            status_source: status,
            metrics: metrics.clone(),
            libp2p_metrics: library_metrics,
            shutdown: shutdown.clone(),
            first_bound_address,
        });
        let task = tokio::spawn(service.run());

        let network = Self {
            own_public_key: key,
            commands,
            transaction_commands: transactions,
            gossip_verdict_commands: verdicts,
            peers,
            own_addresses: addresses,
            max_consensus_message_bytes: behaviour::max_consensus_bytes(config.max_block_bytes),
            metrics,
            sync_answer_bytes: speed::ByteCounter::default(),
            shutdown,
        };
        Ok((network, event_receiver, task))
    }
}

#[cfg(test)]
mod tests;
