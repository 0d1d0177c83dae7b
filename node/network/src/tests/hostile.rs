//! Peers that do wrong: nothing they send ends a node, and it costs them their connection.

#![expect(
    unreachable_code,
    reason = "the derived `NetworkBehaviour` passes on events of the never type"
)]

use std::io;

use futures::{AsyncReadExt, AsyncWriteExt};
use libp2p::{
    StreamProtocol, Swarm, SwarmBuilder, gossipsub, identify, noise, ping, request_response as rr,
    swarm::{NetworkBehaviour, SwarmEvent},
    tcp, yamux,
};

use super::{
    super::{
        behaviour::{GossipTopics, chain_label},
        codec::WireStatus,
        identity,
    },
    *,
};

/// Sends and reads whatever bytes it likes.
#[derive(Clone, Default)]
struct Raw;

impl rr::Codec for Raw {
    type Protocol = StreamProtocol;
    type Request = Vec<u8>;
    type Response = Vec<u8>;

    async fn read_request<T>(&mut self, _: &StreamProtocol, io: &mut T) -> io::Result<Vec<u8>>
    where
        T: futures::AsyncRead + Unpin + Send,
    {
        let mut bytes = Vec::new();
        io.read_to_end(&mut bytes).await?;
        Ok(bytes)
    }

    async fn read_response<T>(&mut self, name: &StreamProtocol, io: &mut T) -> io::Result<Vec<u8>>
    where
        T: futures::AsyncRead + Unpin + Send,
    {
        self.read_request(name, io).await
    }

    async fn write_request<T>(
        &mut self,
        _: &StreamProtocol,
        io: &mut T,
        b: Vec<u8>,
    ) -> io::Result<()>
    where
        T: futures::AsyncWrite + Unpin + Send,
    {
        io.write_all(&b).await
    }

    async fn write_response<T>(
        &mut self,
        n: &StreamProtocol,
        io: &mut T,
        b: Vec<u8>,
    ) -> io::Result<()>
    where
        T: futures::AsyncWrite + Unpin + Send,
    {
        self.write_request(n, io, b).await
    }
}

#[derive(NetworkBehaviour)]
struct RogueBehaviour {
    gossip: gossipsub::Behaviour,
    status: rr::Behaviour<Raw>,
    sync: rr::Behaviour<Raw>,
    frames: rr::Behaviour<Raw>,
    identify: identify::Behaviour,
    ping: ping::Behaviour,
}

/// What a rogue peer does besides answering status requests correctly.
#[derive(Clone)]
enum Attack {
    /// Answers sync requests with these bytes.
    Answer(Vec<u8>),
    /// Sends these bytes as status requests.
    Ask(Vec<u8>),
    /// Opens gossip streams and writes these bytes.
    Frame(Vec<u8>),
    /// Gossips such messages, each different, on the topic of consensus or transactions.
    Gossip { consensus: bool, bytes: usize },
    /// Gossips such messages, each different, on the topic of records.
    Record(usize),
}

fn rogue_swarm(seed: u8) -> Swarm<RogueBehaviour> {
    let raw = |name, support| {
        let protocol = [(StreamProtocol::new(name), support)];
        rr::Behaviour::with_codec(Raw, protocol, rr::Config::default())
    };
    let topics = GossipTopics::new(&chain(1));
    SwarmBuilder::with_existing_identity(identity::keypair(&key(seed)))
        .with_tokio()
        .with_tcp(
            tcp::Config::default(),
            noise::Config::new,
            yamux::Config::default,
        )
        .unwrap()
        .with_behaviour(|key| {
            let config = gossipsub::ConfigBuilder::default()
                .validation_mode(gossipsub::ValidationMode::Anonymous)
                .max_transmit_size(64 << 20)
                .message_id_fn(|m| {
                    gossipsub::MessageId::from(m.data[..8.min(m.data.len())].to_vec())
                })
                .build()
                .unwrap();
            let anonymous = gossipsub::MessageAuthenticity::Anonymous;
            let mut gossip = gossipsub::Behaviour::new(anonymous, config).unwrap();
            gossip.subscribe(&topics.consensus).unwrap();
            gossip.subscribe(&topics.transactions).unwrap();
            gossip.subscribe(&topics.epoch_records).unwrap();
            RogueBehaviour {
                gossip,
                status: raw("/axolotl/status/1", rr::ProtocolSupport::Full),
                sync: raw("/axolotl/sync/1", rr::ProtocolSupport::Full),
                frames: raw("/meshsub/1.1.0", rr::ProtocolSupport::Outbound),
                identify: identify::Behaviour::new(identify::Config::new(
                    chain_label(&chain(1)),
                    key.public(),
                )),
                ping: ping::Behaviour::default(),
            }
        })
        .unwrap()
        .with_swarm_config(|c| c.with_idle_connection_timeout(DEADLINE))
        .build()
}

/// A status that any node takes.
async fn good_status() -> Vec<u8> {
    use rr::Codec;
    let status = WireStatus::from(PeerStatus {
        chain: chain(1),
        height: Height(1_000),
        oldest_held_height: Height(1),
        head_hash: Hash([0; 32]),
        epoch: Epoch(0),
        sealed_epoch: None,
        is_unfit_to_vote: false,
        software_version: String::new(),
        receiver_highest_vote: None,
        receiver_sealed_note: None,
    });
    let mut bytes = Vec::new();
    codec::LimitedCodec::<WireStatus, WireStatus>::new(4_096, 4_096)
        .write_request(
            &StreamProtocol::new("/x"),
            &mut bytes,
            codec::InboundRequest::Good(status),
        )
        .await
        .unwrap();
    bytes
}

/// Runs a rogue that dials `victim`, again and again.
async fn rogue(seed: u8, victim: &Node, attack: Attack) -> JoinHandle<()> {
    let mut swarm = rogue_swarm(seed);
    let status = good_status().await;
    let target: Multiaddr = victim.network.local_addresses()[0].parse().unwrap();
    let peer = identity::peer_id(&victim.key());
    let topics = GossipTopics::new(&chain(1));
    victim
        .network
        .set_allowed(BTreeMap::from([(key(seed).public(), Vec::new())]))
        .await;
    tokio::spawn(async move {
        let mut beat = tokio::time::interval(Duration::from_millis(50));
        let mut count = 0u64;
        loop {
            tokio::select! {
                _ = beat.tick() => {
                    count += 1;
                    if !swarm.is_connected(&peer) {
                        // Refused while one is under way.
                        let _ = swarm.dial(target.clone());
                    } else if let Attack::Ask(bytes) = &attack {
                        swarm.behaviour_mut().status.send_request(&peer, bytes.clone());
                    } else if let Attack::Frame(bytes) = &attack {
                        swarm.behaviour_mut().frames.send_request(&peer, bytes.clone());
                    } else if let Attack::Record(bytes) = attack {
                        let mut message = vec![0xff; bytes];
                        message[..8].copy_from_slice(&count.to_le_bytes());
                        let _ = swarm.behaviour_mut().gossip.publish(topics.epoch_records.clone(), message);
                    } else if let Attack::Gossip { consensus, bytes } = attack {
                        let mut message = vec![0xff; bytes];
                        message[..8].copy_from_slice(&count.to_le_bytes());
                        let topic = if consensus { &topics.consensus } else { &topics.transactions };
                        // Fails until the subscription of the other side is known.
                        let _ = swarm.behaviour_mut().gossip.publish(topic.clone(), message);
                    }
                }
                event = swarm.select_next_some() => {
                    if let SwarmEvent::Behaviour(RogueBehaviourEvent::Status(rr::Event::Message {
                        message: rr::Message::Request { channel, .. }, ..
                    })) = event {
                        let _ = swarm.behaviour_mut().status.send_response(channel, status.clone());
                    } else if let SwarmEvent::Behaviour(RogueBehaviourEvent::Sync(rr::Event::Message {
                        message: rr::Message::Request { channel, .. }, ..
                    })) = event
                        && let Attack::Answer(bytes) = &attack
                    {
                        let _ = swarm.behaviour_mut().sync.send_response(channel, bytes.clone());
                    }
                }
            }
        }
    })
}

/// Checks that the rogue peer is disconnected and the victim still works.
async fn cut(victim: Node, seed: u8, rogue: JoinHandle<()>) {
    victim
        .until("ban", |peers| {
            peers
                .iter()
                .any(|peer| peer.key == key(seed).public() && peer.is_banned && !peer.is_connected)
        })
        .await;
    rogue.abort();
    still_serves(victim).await;
}

/// Checks that the victim exchanges messages with an honest peer.
async fn still_serves(mut victim: Node) {
    let honest = Node::start(77).await;
    honest.allow(&[&victim]).await;
    victim.allow(&[&honest]).await;
    victim.expect_connected(&[honest.key()]).await;
    honest.expect_connected(&[victim.key()]).await;
    honest
        .network
        .publish_consensus(b"honest".to_vec())
        .unwrap();
    loop {
        let (from, bytes, _) = victim.expect_consensus().await;
        if from == honest.key() {
            assert_eq!(&bytes[..], b"honest");
            break;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pings_interoperate_with_the_libp2p_behaviour() {
    let node = Node::start(1).await;
    let admitted = [(key(2).public(), Vec::new())];
    node.network.set_allowed(admitted.into()).await;
    node.until("admission", |peers| !peers.is_empty()).await;
    let mut swarm = rogue_swarm(2);
    let address: Multiaddr = node.network.local_addresses()[0].parse().unwrap();
    swarm.dial(address).unwrap();
    let mut answered = false;
    let both = async {
        while !answered || node.metric("libp2p_ping_rtt_seconds_count") < 2 {
            if let Ok(SwarmEvent::Behaviour(RogueBehaviourEvent::Ping(event))) =
                timeout(limits::TICK, swarm.select_next_some()).await
            {
                answered = event.result.is_ok();
            }
        }
    };
    timeout(DEADLINE, both).await.unwrap();
}

async fn answers_are_refused(seed: u8, bytes: Vec<u8>) {
    let victim = Node::start(seed + 100).await;
    let rogue = rogue(seed, &victim, Attack::Answer(bytes)).await;
    let rogue_key = key(seed).public();
    victim.expect_connected(&[rogue_key]).await;
    let answer = victim
        .network
        .request_blocks(rogue_key, Height(1), 10)
        .await;
    let refused = matches!(
        answer,
        Err(RequestError::Unreadable { .. }
            | RequestError::Malformed(_)
            | RequestError::TooMany { .. })
    );
    assert!(refused, "{answer:?}");
    eventually("cut off", || async {
        let answer = victim
            .network
            .request_blocks(rogue_key, Height(1), 10)
            .await;
        assert!(answer.is_err());
        answer == Err(RequestError::NotConnected)
    })
    .await;
    cut(victim, seed, rogue).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_that_answers_a_block_request_with_garbage_is_disconnected() {
    answers_are_refused(11, vec![0xff; 1_000]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_oversized_answer_costs_the_connection() {
    answers_are_refused(12, vec![0; limits::MAX_SYNC_RESPONSE_BYTES + 1]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_garbage_request_costs_the_connection() {
    let victim = Node::start(113).await;
    let rogue = rogue(13, &victim, Attack::Ask(vec![0xff; 100])).await;
    cut(victim, 13, rogue).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn garbage_gossip_costs_the_connection() {
    let victim = Node::start(114).await;
    let attack = Attack::Gossip {
        consensus: false,
        bytes: 500,
    };
    let rogue = rogue(14, &victim, attack).await;
    cut(victim, 14, rogue).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn oversized_gossip_costs_the_connection() {
    let victim = Node::start(115).await;
    let bytes = MAX_BLOCK_BYTES + limits::MAX_CONSENSUS_OVERHEAD_BYTES + 1;
    let rogue = rogue(
        15,
        &victim,
        Attack::Gossip {
            consensus: true,
            bytes,
        },
    )
    .await;
    cut(victim, 15, rogue).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn oversized_records_cost_the_connection() {
    let victim = Node::start(121).await;
    let attack = Attack::Record(limits::MAX_RECORD_MESSAGE_BYTES + 1);
    let rogue = rogue(21, &victim, attack).await;
    cut(victim, 21, rogue).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejected_records_cost_the_connection() {
    let mut victim = Node::start(122).await;
    let rogue = rogue(22, &victim, Attack::Record(300)).await;
    for _ in 0..limits::BAN_SCORE.div_ceil(PeerFault::InvalidMessage.points()) {
        let token = victim
            .expect("a record", |event| match event {
                NetworkEvent::Record { token, .. } => Some(token),
                _ => None,
            })
            .await;
        victim.network.reject(token);
    }
    cut(victim, 22, rogue).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn gossip_frames_that_do_not_decode_cost_the_connection() {
    let victim = Node::start(116).await;
    let rogue = rogue(16, &victim, Attack::Frame(vec![0xff; 100])).await;
    cut(victim, 16, rogue).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn gossip_frames_beyond_any_limit_are_not_read() {
    let victim = Node::start(118).await;
    let attack = Attack::Gossip {
        consensus: true,
        bytes: 6 << 20,
    };
    let rogue = rogue(18, &victim, attack).await;
    victim.expect_connected(&[key(18).public()]).await;
    // Far more than one frame is on its way; none of it comes out.
    eventually("received bytes", || async {
        victim.metric("libp2p_bandwidth_bytes_total{protocols=\"/ip4/tcp\",direction=\"Inbound\"}")
            > 2 << 20
    })
    .await;
    assert_eq!(
        victim.metric("axolotl_network_received_total{kind=\"consensus\"}"),
        0
    );
    rogue.abort();
    still_serves(victim).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejected_messages_cost_the_connection() {
    let mut victim = Node::start(117).await;
    let rogue = rogue(
        17,
        &victim,
        Attack::Gossip {
            consensus: true,
            bytes: 500,
        },
    )
    .await;
    for _ in 0..limits::BAN_SCORE.div_ceil(PeerFault::InvalidMessage.points()) {
        let (_, _, token) = victim.expect_consensus().await;
        victim.network.reject(token);
    }
    cut(victim, 17, rogue).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_that_is_not_allowed_is_disconnected_at_once() {
    let (host, guest) = (Node::start(1).await, Node::start(2).await);
    guest.allow(&[&host]).await;
    // Several attempts, none of which makes it a peer.
    eventually("five dials", || async {
        guest.metric("axolotl_network_dials_total") >= 5
    })
    .await;
    assert!(
        host.network.peers().is_empty(),
        "{:?}",
        host.network.peers()
    );
    assert!(guest.network.connected().is_empty());
    host.allow(&[&guest]).await;
    guest.expect_connected(&[host.key()]).await;
    host.expect_connected(&[guest.key()]).await;
    host.network.set_allowed(no_peers()).await;
    host.until("cut", |peers| peers.is_empty()).await;
    guest
        .until("cut", |peers| peers.iter().all(|peer| !peer.is_connected))
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_of_another_chain_is_refused() {
    let (mut one, mut two) = (Node::start(1).await, Node::with(2, chain(2), None).await);
    one.allow(&[&two]).await;
    two.allow(&[&one]).await;
    // The side that finds out first disconnects; the other may never find out.
    let refused = |peers: &[PeerInfo]| {
        peers
            .iter()
            .any(|peer| peer.is_banned && !peer.is_connected)
    };
    tokio::select! {
        () = one.until("refusal", refused) => {}
        () = two.until("refusal", refused) => {}
    }
    for node in [&mut one, &mut two] {
        while let Ok(event) = node.events.try_recv() {
            assert!(!matches!(event, NetworkEvent::Connected(_)), "{event:?}");
        }
    }
}

/// Returns the time until the first request timed out.
async fn unanswered_request() -> Duration {
    let mut nodes = mesh(&[1, 2]).await;
    let (asker, other) = (nodes[0].network.clone(), nodes[1].key());
    let begin = std::time::Instant::now();
    let asked = tokio::spawn(async move { asker.request_blocks(other, Height(1), 1).await });
    let reply = nodes[1]
        .expect("request for blocks", |event| match event {
            NetworkEvent::BlocksWanted { reply, .. } => Some(reply),
            _ => None,
        })
        .await;
    assert_eq!(asked.await.unwrap(), Err(RequestError::Timeout));
    let took = begin.elapsed();
    drop(reply);
    let asker = nodes[0].network.clone();
    let asked = tokio::spawn(async move { asker.request_blocks(other, Height(1), 1).await });
    nodes[1]
        .expect("request for blocks", |event| match event {
            NetworkEvent::BlocksWanted { reply, .. } => {
                drop(reply);
                Some(())
            }
            _ => None,
        })
        .await;
    let declined = asked.await.unwrap();
    assert!(
        matches!(declined, Err(RequestError::Declined { .. })),
        "{declined:?}"
    );
    took
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_without_an_answer_times_out() {
    unanswered_request().await;
}

/// Handshakes that one stranger begins and never ends; it begins another when one is refused.
const ENDLESS: usize = 200;

#[tokio::test(flavor = "multi_thread")]
async fn handshakes_that_never_end_keep_no_peer_out() {
    let (attacked, newcomer) = (Node::start(1).await, Node::start(2).await);
    let port = attacked.port();
    let (refusals, mut refused) = mpsc::channel(1);
    let mut strangers = tokio::task::JoinSet::new();
    for _ in 0..ENDLESS {
        let refusals = refusals.clone();
        strangers.spawn(async move {
            loop {
                let socket = tokio::net::TcpSocket::new_v4().unwrap();
                // Another address of this machine.
                socket.bind("127.0.0.2:0".parse().unwrap()).unwrap();
                if let Ok(mut stream) = socket.connect(([127, 0, 0, 1], port).into()).await {
                    let mut answer = Vec::new();
                    let read = tokio::io::AsyncReadExt::read_to_end(&mut stream, &mut answer);
                    drop(read.await);
                    // Connecting succeeds even then: the system accepts, and the node closes. Only the first one counts.
                    let _ = refusals.try_send(());
                }
                // Not at once, or this machine does nothing else.
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        });
    }
    // One is refused when the strangers have every place that they can get.
    let first = timeout(DEADLINE, refused.recv()).await;
    assert_eq!(first, Ok(Some(())), "no stranger was refused");
    // The attacked node knows no address of the newcomer: it waits to be dialled.
    let nowhere = BTreeMap::from([(newcomer.key(), Vec::new())]);
    attacked.network.set_allowed(nowhere).await;
    newcomer.allow(&[&attacked]).await;
    attacked.expect_connected(&[newcomer.key()]).await;
    drop(strangers);
    attacked.stop().await;
    newcomer.stop().await;
}

mod timed {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_request_ends_at_its_timeout() {
        let took = unanswered_request().await;
        assert!(
            took < limits::SYNC_TIMEOUT + Duration::from_secs(5),
            "{took:?}"
        );
    }
}
