//! A peer that was let in and does what it likes: real libp2p, made from the description in docs/protocol.md rather than
//! from the node's own network code.

#![expect(
    unreachable_code,
    reason = "the derived `NetworkBehaviour` passes on events of the never type"
)]

use std::{io, time::Duration};

use anyhow::{Context, anyhow};
use axolotl_common::{ChainRef, KeyPair, PublicKey};
use futures::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, StreamExt};
use libp2p::{
    Multiaddr, PeerId, StreamProtocol, Swarm, SwarmBuilder, gossipsub, identify, identity, noise,
    ping, request_response as exchange,
    swarm::{NetworkBehaviour, SwarmEvent, dial_opts::DialOpts},
    tcp, yamux,
};
use tokio::time::{interval, timeout};

/// Timeout for a node to let the peer in, and to answer its subscriptions.
const LET_IN: Duration = Duration::from_secs(30);
/// Time between two attempts to connect.
const AGAIN: Duration = Duration::from_millis(200);
/// Largest gossip frame that this peer sends: far above what a node reads.
const MAX_FRAME_BYTES: usize = 64 << 20;

/// What the peer sends in one go, on one connection.
#[derive(Clone, Debug, Default)]
pub struct Assault {
    /// Requests, each with its protocol.
    pub requests: Vec<(&'static str, Vec<u8>)>,
    /// Gossip, each with the last part of its topic: `consensus`, `tx` or `record`.
    pub gossip: Vec<(&'static str, Vec<u8>)>,
}

/// Protocols that the peer speaks, and one that nobody does.
pub const PROTOCOLS: [&str; 5] = [
    "/axolotl/status/1",
    "/axolotl/sync/1",
    "/axolotl/tx/1",
    "/meshsub/1.1.0",
    "/axolotl/unknown/9",
];

/// Writes whatever bytes it is given, and reads answers or leaves them.
#[derive(Clone, Debug)]
struct Raw {
    is_deaf: bool,
}

async fn read<T: AsyncRead + Unpin + Send>(io: &mut T) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    io.read_to_end(&mut bytes).await?;
    Ok(bytes)
}

impl exchange::Codec for Raw {
    type Protocol = StreamProtocol;
    type Request = Vec<u8>;
    type Response = Vec<u8>;

    async fn read_request<T>(&mut self, _: &StreamProtocol, io: &mut T) -> io::Result<Vec<u8>>
    where
        T: AsyncRead + Unpin + Send,
    {
        read(io).await
    }

    async fn read_response<T>(&mut self, _: &StreamProtocol, io: &mut T) -> io::Result<Vec<u8>>
    where
        T: AsyncRead + Unpin + Send,
    {
        match self.is_deaf {
            true => std::future::pending().await,
            false => read(io).await,
        }
    }

    async fn write_request<T>(
        &mut self,
        _: &StreamProtocol,
        io: &mut T,
        bytes: Vec<u8>,
    ) -> io::Result<()>
    where
        T: AsyncWrite + Unpin + Send,
    {
        io.write_all(&bytes).await
    }

    async fn write_response<T>(
        &mut self,
        _: &StreamProtocol,
        io: &mut T,
        bytes: Vec<u8>,
    ) -> io::Result<()>
    where
        T: AsyncWrite + Unpin + Send,
    {
        io.write_all(&bytes).await
    }
}

#[derive(NetworkBehaviour)]
struct Behaviour {
    gossip: gossipsub::Behaviour,
    status: exchange::Behaviour<Raw>,
    sync: exchange::Behaviour<Raw>,
    transactions: exchange::Behaviour<Raw>,
    frames: exchange::Behaviour<Raw>,
    unknown: exchange::Behaviour<Raw>,
    identify: identify::Behaviour,
    ping: ping::Behaviour,
}

/// The peer, on its way to one node.
pub struct Rogue {
    swarm: Swarm<Behaviour>,
    base: String,
    status: Vec<u8>,
    node: PeerId,
    address: Multiaddr,
}

/// What became of the connection.
#[derive(Clone, Copy, PartialEq, Eq)]
enum News {
    /// The node announced its subscriptions: it let the peer in.
    Entered,
    /// The node ended the last connection.
    Cut,
    /// Neither.
    Nothing,
}

impl Rogue {
    /// A peer with this key that attacks the node at `address`, of this chain, and reports `status` to it. A deaf one leaves
    /// answers unread.
    ///
    /// # Errors
    /// When the address is none, or libp2p cannot be set up.
    pub fn new(
        key: &KeyPair,
        chain: &ChainRef,
        node: &PublicKey,
        address: &str,
        status: Vec<u8>,
        is_deaf: bool,
    ) -> anyhow::Result<Self> {
        let base = format!(
            "axolotl/{}/{}",
            chain.id,
            &chain.genesis_hash.to_string()[2..10]
        );
        let gossip = gossip(&base)?;
        let raw = |index: usize| {
            let name = StreamProtocol::new(PROTOCOLS[index]);
            // Only the status is asked of it; the other protocols it speaks to ask.
            let support = match index {
                0 => exchange::ProtocolSupport::Full,
                _ => exchange::ProtocolSupport::Outbound,
            };
            let config = exchange::Config::default().with_max_concurrent_streams(1_000);
            exchange::Behaviour::with_codec(Raw { is_deaf }, [(name, support)], config)
        };
        let label = base.clone();
        let identity = identity::Keypair::ed25519_from_bytes(*key.seed())?;
        let swarm = SwarmBuilder::with_existing_identity(identity)
            .with_tokio()
            .with_tcp(
                tcp::Config::default(),
                noise::Config::new,
                yamux::Config::default,
            )?
            .with_behaviour(|key| Behaviour {
                gossip,
                status: raw(0),
                sync: raw(1),
                transactions: raw(2),
                frames: raw(3),
                unknown: raw(4),
                identify: identify::Behaviour::new(identify::Config::new(label, key.public())),
                ping: ping::Behaviour::default(),
            })?
            .with_swarm_config(|config| config.with_idle_connection_timeout(LET_IN))
            .build();
        Ok(Self {
            swarm,
            base,
            status,
            node: node.peer_id().parse()?,
            address: address.parse()?,
        })
    }

    /// Waits for the next event, and answers when the node requests the status.
    async fn next(&mut self) -> News {
        match self.swarm.select_next_some().await {
            SwarmEvent::Behaviour(BehaviourEvent::Gossip(gossipsub::Event::Subscribed {
                ..
            })) => News::Entered,
            SwarmEvent::Behaviour(BehaviourEvent::Status(exchange::Event::Message {
                message: exchange::Message::Request { channel, .. },
                ..
            })) => {
                let status = self.status.clone();
                // An error means that the connection has ended.
                let _ = self
                    .swarm
                    .behaviour_mut()
                    .status
                    .send_response(channel, status);
                News::Nothing
            }
            SwarmEvent::ConnectionClosed {
                num_established: 0, ..
            } => News::Cut,
            _ => News::Nothing,
        }
    }

    /// Connects until the node lets this peer in.
    ///
    /// # Errors
    /// When it does not.
    pub async fn enter(&mut self) -> anyhow::Result<()> {
        let mut again = interval(AGAIN);
        let entered = async {
            loop {
                tokio::select! {
                    _ = again.tick() => {
                        if !self.swarm.is_connected(&self.node) {
                            let options = DialOpts::peer_id(self.node).addresses(vec![self.address.clone()]);
                            // Refused while one is under way.
                            let _ = self.swarm.dial(options.build());
                        }
                    }
                    news = self.next() => if news == News::Entered {
                        return;
                    }
                }
            }
        };
        timeout(LET_IN, entered)
            .await
            .context("the node does not let the hostile peer in")
    }

    /// Sends everything at once, and returns the number of inputs that went out.
    pub fn attack(&mut self, assault: Assault) -> usize {
        let mut sent = 0;
        for (protocol, bytes) in assault.requests {
            let behaviour = self.swarm.behaviour_mut();
            let exchange = match PROTOCOLS.iter().position(|known| *known == protocol) {
                Some(0) => &mut behaviour.status,
                Some(1) => &mut behaviour.sync,
                Some(2) => &mut behaviour.transactions,
                Some(3) => &mut behaviour.frames,
                _ => &mut behaviour.unknown,
            };
            exchange.send_request(&self.node, bytes);
            sent += 1;
        }
        for (topic, bytes) in assault.gossip {
            let topic = gossipsub::IdentTopic::new(format!("{}/{topic}", self.base));
            // A mutation may give the same bytes twice.
            let published = self.swarm.behaviour_mut().gossip.publish(topic, bytes);
            sent += usize::from(published.is_ok());
        }
        sent
    }

    /// Goes on until the node ends the connection, or for so long. Returns whether it did.
    pub async fn is_cut(&mut self, within: Duration) -> bool {
        let cut = async { while self.next().await != News::Cut {} };
        timeout(within, cut).await.is_ok()
    }
}

fn gossip(base: &str) -> anyhow::Result<gossipsub::Behaviour> {
    let config = gossipsub::ConfigBuilder::default()
        .validation_mode(gossipsub::ValidationMode::Anonymous)
        .max_transmit_size(MAX_FRAME_BYTES)
        .message_id_fn(|message| {
            let hash = axolotl_common::Hash::sha256(&message.data);
            gossipsub::MessageId::from(hash.0.to_vec())
        })
        .build()
        .map_err(|error| anyhow!("{error}"))?;
    let anonymous = gossipsub::MessageAuthenticity::Anonymous;
    let mut gossip = gossipsub::Behaviour::new(anonymous, config).map_err(anyhow::Error::msg)?;
    for topic in ["consensus", "tx", "record"] {
        let subscribed = gossip.subscribe(&gossipsub::IdentTopic::new(format!("{base}/{topic}")));
        subscribed.map_err(|error| anyhow!("{error}"))?;
    }
    Ok(gossip)
}
