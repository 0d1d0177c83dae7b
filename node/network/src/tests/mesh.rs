//! Honest peers.

use std::net::TcpListener;

use axolotl_common::{CommitCertificate, FinalityProof, Round, Signature};

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn four_nodes_exchange_gossip() {
    let mut nodes = mesh(&[1, 2, 3, 4]).await;
    for sender in 0..nodes.len() {
        let message = format!("from {sender}").into_bytes();
        nodes[sender]
            .network
            .publish_consensus(message.clone())
            .unwrap();
        for (receiver, node) in nodes.iter_mut().enumerate() {
            if receiver != sender {
                let (_, bytes, token) = node.expect_consensus().await;
                assert_eq!(bytes, message);
                node.network.accept(token);
            }
        }
    }
    let transactions = vec![Bytes::from_static(b"one"), Bytes::from(vec![7; 100_000])];
    nodes[0]
        .network
        .publish_transactions(&transactions)
        .unwrap();
    for node in &mut nodes[1..] {
        let got = node
            .expect("transactions", |event| match event {
                NetworkEvent::Transactions {
                    transactions,
                    token,
                    ..
                } => {
                    assert!(token.is_some());
                    Some(transactions)
                }
                _ => None,
            })
            .await;
        assert_eq!(got, transactions);
    }
    for node in &nodes {
        assert_eq!(node.network.consensus_dropped(), 0);
    }
}

/// Each heartbeat lists the votes of the last ones to the peers. A list that is longer than a peer reads would end the gossip
/// between both.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn gossip_goes_on_however_many_votes_pass() {
    let mut nodes = mesh(&[1, 2]).await;
    // 2,000 a second, for some heartbeats.
    let mut pace = tokio::time::interval(Duration::from_millis(10));
    pace.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    for first in (0..6_000_u32).step_by(20) {
        pace.tick().await;
        for vote in first..first + 20 {
            let bytes = vote.to_le_bytes().to_vec();
            nodes[0].network.publish_directly(bytes).unwrap();
        }
        for _ in 0..20 {
            let (_, _, token) = nodes[1].expect_consensus().await;
            nodes[1].network.accept(token);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_accepted_messages_are_relayed() {
    let a = Node::start(1).await;
    let (mut b, mut c) = (Node::start(2).await, Node::start(3).await);
    a.allow(&[&b]).await;
    b.allow(&[&a, &c]).await;
    c.allow(&[&b]).await;
    b.expect_connected(&[a.key(), c.key()]).await;
    a.expect_connected(&[b.key()]).await;
    c.expect_connected(&[b.key()]).await;
    a.network.publish_consensus(b"ignored".to_vec()).unwrap();
    let (from, bytes, token) = b.expect_consensus().await;
    assert_eq!((from, &bytes[..]), (a.key(), &b"ignored"[..]));
    b.network.ignore(token);
    a.network.publish_consensus(b"accepted".to_vec()).unwrap();
    let (_, _, token) = b.expect_consensus().await;
    b.network.accept(token);
    let (from, bytes, _) = c.expect_consensus().await;
    assert_eq!((from, &bytes[..]), (b.key(), &b"accepted"[..]));
    assert_eq!(b.metric("axolotl_network_faults_total"), 0);
    assert_eq!(a.network.connected(), [b.key()]);
}

/// The first node reaches only the second one, and knows that or not.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn votes_are_relayed_where_their_author_does_not_reach_everybody() {
    let a = Node::start(1).await;
    let (mut b, mut c) = (Node::start(2).await, Node::start(3).await);
    b.allow(&[&a, &c]).await;
    c.allow(&[&b]).await;
    a.allow(&[&b, &c]).await;
    b.expect_connected(&[a.key(), c.key()]).await;
    a.expect_connected(&[b.key()]).await;
    c.expect_connected(&[b.key()]).await;
    a.network
        .publish_directly(b"one is missing".to_vec())
        .unwrap();
    let (_, bytes, token) = b.expect_consensus().await;
    assert_eq!(&bytes[..], b"one is missing");
    b.network.accept(token);
    let (from, bytes, _) = c.expect_consensus().await;
    assert_eq!((from, &bytes[..]), (b.key(), &b"one is missing"[..]));
    // Now it takes the second node for everybody, and the second one knows better.
    a.allow(&[&b]).await;
    a.network.publish_directly(b"contested".to_vec()).unwrap();
    let (_, bytes, token) = b.expect_consensus().await;
    assert!(token.is_from_direct_topic);
    b.network.accept_and_relay(token, &bytes);
    let (from, bytes, _) = c.expect_consensus().await;
    assert_eq!((from, &bytes[..]), (b.key(), &b"contested"[..]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_offline_peer_turns_direct_sends_into_relayed_gossip_only_if_it_is_a_validator() {
    let mut nodes = mesh(&[1, 2]).await;
    let (author, receiver) = (nodes[0].network.clone(), &mut nodes[1]);
    let listed = (2..=200).map(|seed| (key(seed).public(), Vec::new()));
    author.set_allowed(listed.collect()).await;
    let mut seen = author.watch_peers();
    let is_listed = seen.wait_for(|peers| peers.len() == 199);
    timeout(DEADLINE, is_listed).await.unwrap().unwrap();
    for (last_validator, is_direct) in [(2, true), (3, false)] {
        let validators = (1..=last_validator).map(|seed| key(seed).public());
        author.set_validators(validators.collect()).await;
        // Too long to be relayed to every listed peer.
        let proposal = vec![last_validator; limits::MAX_DIRECT_RELAY_BYTES / 2];
        author.publish_directly(proposal).unwrap();
        assert_eq!(
            receiver.expect_consensus().await.2.is_from_direct_topic,
            is_direct
        );
        let transactions = [Bytes::from(vec![last_validator])];
        author.publish_transactions(&transactions).unwrap();
        let token = receiver.expect("transactions", |event| match event {
            NetworkEvent::Transactions { token, .. } => token,
            _ => None,
        });
        assert_eq!(token.await.is_from_direct_topic, is_direct);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_observer_connected_to_one_validator_exchanges_gossip_with_another_through_it() {
    let (mut far, mut near) = (Node::start(1).await, Node::start(2).await);
    let mut observer = Node::start(3).await;
    let validators = [far.key(), near.key()];
    for node in [&far, &near, &observer] {
        node.network.set_validators(validators.into()).await;
    }
    // `far` refuses the observer, as a firewall would.
    far.allow(&[&near]).await;
    let nowhere = validators.map(|key| (key, Vec::new()));
    observer.network.set_allowed(nowhere.into()).await;
    near.allow(&[&far, &observer]).await;
    near.expect_connected(&[far.key(), observer.key()]).await;
    far.expect_connected(&[near.key()]).await;
    observer.expect_connected(&[near.key()]).await;

    far.network.publish_directly(b"vote".to_vec()).unwrap();
    let (_, _, token) = near.expect_consensus().await;
    assert!(token.is_from_direct_topic);
    near.network.accept(token);
    assert_eq!(&observer.expect_consensus().await.1[..], b"vote");

    let token_of = |event: NetworkEvent| match event {
        NetworkEvent::Transactions { token, .. } => token,
        _ => None,
    };
    let transactions = [Bytes::from_static(b"transfer")];
    observer
        .network
        .publish_transactions(&transactions)
        .unwrap();
    let token = near.expect("transactions", token_of).await;
    near.network.accept(token);
    far.expect("relayed transactions", token_of).await;
}

/// The verdict on a direct message does not wake the service, but must reach gossip: only accepted messages are offered.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_accepted_direct_message_is_offered_to_a_peer_that_lacks_it() {
    let a = Node::start(1).await;
    let (mut b, mut c) = (Node::start(2).await, Node::start(3).await);
    a.allow(&[&b]).await;
    b.allow(&[&a, &c]).await;
    c.allow(&[&b]).await;
    b.expect_connected(&[a.key(), c.key()]).await;
    a.expect_connected(&[b.key()]).await;
    c.expect_connected(&[b.key()]).await;
    a.network.publish_directly(b"direct".to_vec()).unwrap();
    let (_, _, token) = b.expect_consensus().await;
    assert!(token.is_from_direct_topic);
    b.network.accept(token);
    let (from, bytes, _) = c.expect_consensus().await;
    assert_eq!((from, &bytes[..]), (b.key(), &b"direct"[..]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_messages_within_the_size_limit_are_sent_directly_to_peers() {
    let mut nodes = mesh(&[1, 2, 3]).await;
    let most = limits::MAX_DIRECT_RELAY_BYTES / 2;
    for (length, is_direct) in [(most, true), (most + 1, false)] {
        nodes[0].network.publish_directly(vec![7; length]).unwrap();
        let (_, bytes, token) = nodes[1].expect_consensus().await;
        assert_eq!(
            (bytes.len(), token.is_from_direct_topic),
            (length, is_direct)
        );
        let may_wait = nodes[1].network.is_short_and_direct(&token, &bytes);
        assert_eq!(may_wait, is_direct);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_largest_messages_pass() {
    let mut nodes = mesh(&[1, 2]).await;
    let message = vec![7; MAX_BLOCK_BYTES + limits::MAX_CONSENSUS_OVERHEAD_BYTES];
    nodes[0].network.publish_consensus(message.clone()).unwrap();
    let (_, bytes, _) = nodes[1].expect_consensus().await;
    assert!(bytes == message, "{} bytes", bytes.len());
    let longer = vec![7; message.len() + 1];
    let refused = nodes[0].network.publish_consensus(longer);
    assert!(
        matches!(refused, Err(PublishError::TooLarge { .. })),
        "{refused:?}"
    );

    let block = SyncBlock {
        records: Vec::new(),
        encoded_block: Bytes::from(vec![8; MAX_BLOCK_BYTES]),
        finality_proof: FinalityProof::Certificate(CommitCertificate {
            epoch: Epoch(0),
            height: Height(5),
            round: Round(0),
            block_hash: Hash([3; 32]),
            signatures: vec![(PublicKey([1; 32]), Signature([2; 64]))],
        }),
    };
    let (asker, other) = (nodes[0].network.clone(), nodes[1].key());
    let asked = tokio::spawn(async move { asker.request_blocks(other, Height(5), 9).await });
    let (from, first, count, reply) = nodes[1]
        .expect("request for blocks", |event| match event {
            NetworkEvent::BlocksWanted {
                unverified: false,
                from,
                first,
                count,
                reply,
            } => Some((from, first, count, reply)),
            _ => None,
        })
        .await;
    assert_eq!((from, first, count), (nodes[0].key(), Height(5), 9));
    reply.send(vec![block.clone()]);
    assert!(asked.await.unwrap().unwrap() == vec![block]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transactions_go_straight_to_one_peer() {
    let mut nodes = mesh(&[1, 2, 3]).await;
    let transactions = vec![Bytes::from(vec![1; 120_000]); 9];
    nodes[0]
        .network
        .send_transactions(nodes[1].key(), &transactions)
        .unwrap();
    let mut got = Vec::new();
    while got.len() < transactions.len() {
        let more = nodes[1]
            .expect("transactions", |event| match event {
                NetworkEvent::Transactions {
                    transactions,
                    token,
                    ..
                } => {
                    assert!(token.is_none());
                    Some(transactions)
                }
                _ => None,
            })
            .await;
        got.extend(more);
    }
    assert!(got == transactions);
    while let Ok(event) = nodes[2].events.try_recv() {
        assert!(
            !matches!(event, NetworkEvent::Transactions { .. }),
            "{event:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn statuses_are_answered_and_follow_the_head() {
    let mut nodes = mesh(&[1, 2]).await;
    let other = nodes[1].key();
    let status = nodes[0].network.request_status(other).await.unwrap();
    assert_eq!(status.height, Height(2));
    assert_eq!(
        status.receiver_highest_vote,
        Some(Bytes::from_static(b"vote"))
    );
    *nodes[1].height.lock() = 50;
    nodes[0]
        .expect("status at height 50", |event| match event {
            NetworkEvent::StatusOf { peer, status } if status.height == Height(50) => Some(peer),
            _ => None,
        })
        .await;
    let stranger = nodes[0].network.request_status(PublicKey([5; 32])).await;
    assert_eq!(stranger, Err(RequestError::NotConnected));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_that_comes_back_elsewhere_is_dialled_there() {
    let (a, b) = (Node::start(1).await, Node::start(2).await);
    a.allow(&[&b]).await;
    b.allow(&[&a]).await;
    a.expect_connected(&[b.key()]).await;
    b.stop().await;
    a.until("loss", |peers| peers.iter().all(|peer| !peer.is_connected))
        .await;
    let again = Node::start(2).await;
    // It lets the other in but does not know where it is.
    again
        .network
        .set_allowed(BTreeMap::from([(a.key(), Vec::new())]))
        .await;
    a.allow(&[&again]).await;
    a.expect_connected(&[again.key()]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_dials_while_its_port_is_in_use_at_another_address() {
    let (a, b) = (Node::start(1).await, Node::start(2).await);
    let _other_program = TcpListener::bind(("127.0.0.3", a.port())).unwrap();
    // `b` has no address for `a`, so only `a` can dial.
    b.network
        .set_allowed(BTreeMap::from([(a.key(), Vec::new())]))
        .await;
    a.allow(&[&b]).await;
    a.expect_connected(&[b.key()]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarted_node_reconnects_from_its_saved_address_book() {
    let dir = tempfile::tempdir().unwrap();
    let book = dir.path().join("peers.json");
    let a = Node::start(1).await;
    let b = Node::with(2, chain(1), Some(book.clone())).await;
    // Only the other side dials: the addresses in this side's book come from identify.
    a.allow(&[&b]).await;
    b.network
        .set_allowed(BTreeMap::from([(a.key(), Vec::new())]))
        .await;
    b.expect_connected(&[a.key()]).await;
    b.until("address", |peers| !peers[0].addresses.is_empty())
        .await;
    b.stop().await;
    assert_eq!(known_peers(&book).keys().collect::<Vec<_>>(), [&a.key()]);
    let again = Node::with(2, chain(1), Some(book)).await;
    again
        .network
        .set_allowed(BTreeMap::from([(a.key(), Vec::new())]))
        .await;
    again.expect_connected(&[a.key()]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_discovers_the_addresses_of_other_peers_through_its_first_peer() {
    let (a, b, c) = (
        Node::start(1).await,
        Node::start(2).await,
        Node::start(3).await,
    );
    let nowhere = |nodes: &[&Node]| nodes.iter().map(|n| (n.key(), Vec::new())).collect();
    a.network.set_allowed(nowhere(&[&b, &c])).await;
    let mut list: BTreeMap<_, _> = nowhere(&[&a, &c]);
    list.insert(a.key(), a.network.local_addresses());
    b.network.set_allowed(list).await;
    b.expect_connected(&[a.key()]).await;
    let mut list: BTreeMap<_, _> = nowhere(&[&a, &b]);
    list.insert(a.key(), a.network.local_addresses());
    c.network.set_allowed(list).await;
    c.expect_connected(&[a.key(), b.key()]).await;
}

/// Returns the longest time that a change took to arrive.
async fn change_status() -> Duration {
    let (hub, first, twin) = (
        Node::start(1).await,
        Node::start(2).await,
        Node::start(2).await,
    );
    hub.network
        .set_allowed([(first.key(), Vec::new())].into())
        .await;
    let mut slowest = Duration::ZERO;
    for (height, nodes) in [(2, vec![&first]), (3, vec![&first, &twin])] {
        // Only nodes at one height skip exchanges.
        for node in [&hub, &first, &twin] {
            *node.height.lock() = height;
        }
        for node in &nodes {
            node.allow(&[&hub]).await;
            node.until("status", |peers| shows(peers, height)).await;
        }
        let changed = std::time::Instant::now();
        *hub.height.lock() = 50;
        for node in &nodes {
            node.until("change", |peers| shows(peers, 50)).await;
        }
        slowest = slowest.max(changed.elapsed());
    }
    slowest
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_changed_status_reaches_both_processes_of_one_key() {
    change_status().await;
}

fn shows(peers: &[PeerInfo], height: u64) -> bool {
    let mut statuses = peers.iter().filter_map(|peer| peer.status.as_ref());
    statuses.any(|status| status.height == Height(height))
}

mod timed {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn median_gossip_latency_among_four_nodes_is_below_500_ms() {
        let mut nodes = mesh(&[1, 2, 3, 4]).await;
        let mut times = Vec::new();
        for round in 0..200_u32 {
            let start = std::time::Instant::now();
            nodes[0]
                .network
                .publish_consensus(round.to_le_bytes().to_vec())
                .unwrap();
            for node in &mut nodes[1..] {
                let (_, _, token) = node.expect_consensus().await;
                node.network.accept(token);
            }
            times.push(start.elapsed());
        }
        times.sort();
        println!(
            "publish to last receiver: p50 {:?}, p99 {:?}",
            times[100], times[197]
        );
        // Far above what it takes: a timer of gossip instead of the message itself.
        assert!(
            times[100] < Duration::from_millis(500),
            "p50 {:?}",
            times[100]
        );
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_changed_status_is_pushed_before_the_old_one_expires() {
        let took = change_status().await;
        assert!(
            took < limits::STATUS_TTL - 2 * limits::STATUS_INTERVAL,
            "{took:?}"
        );
    }
}
