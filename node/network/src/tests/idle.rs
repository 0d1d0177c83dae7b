//! Peers of an idle chain, on which only heartbeats pass.

use super::*;

/// Returns how many of a node's pings were answered.
fn pongs(node: &Node) -> u64 {
    node.metric("libp2p_ping_rtt_seconds_count")
}

/// Returns two nodes with one connection.
async fn pair() -> (Node, Node) {
    let (a, b) = (Node::start(1).await, Node::start(2).await);
    a.network.set_allowed([(b.key(), Vec::new())].into()).await;
    b.allow(&[&a]).await;
    a.expect_connected(&[b.key()]).await;
    b.expect_connected(&[a.key()]).await;
    (a, b)
}

/// Passes one heartbeat.
async fn beat(from: &Node, to: &mut Node, sequence: u32) {
    let bytes = [&from.key().0[..], &sequence.to_le_bytes()].concat();
    from.network.publish_heartbeat(bytes).unwrap();
    let (_, _, token) = to.expect_consensus().await;
    to.network.accept_heartbeat(token);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_is_pinged_only_while_it_sends_no_heartbeats() {
    let (validator, mut observer) = pair().await;
    let mut pace = tokio::time::interval(Duration::from_millis(100));
    let (sent, answered) = (pongs(&observer), pongs(&validator));
    // Longer than a connection lasts without a sign of life.
    for sequence in 0.. {
        assert!(sequence < 300, "the observer is not pinged");
        pace.tick().await;
        beat(&validator, &mut observer, sequence).await;
        if pongs(&validator) >= answered + 7 {
            break;
        }
    }
    let saved = pongs(&observer);
    assert!(saved <= sent + 3, "{sent} pongs, then {saved}");
    assert_eq!(observer.network.connected(), [validator.key()]);
    eventually("pings", || async { pongs(&observer) >= saved + 2 }).await;
}

/// Returns how many connections a node has established, and how many of them have ended.
fn connections(node: &Node) -> (u64, u64) {
    let mut text = String::new();
    prometheus_client::encoding::text::encode(&mut text, &node.metrics).unwrap();
    let sum = |name: &str| {
        let lines = text.lines().filter(|line| line.starts_with(name));
        let values = lines.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap());
        values.sum()
    };
    (
        sum("libp2p_swarm_connections_established_total"),
        sum("libp2p_swarm_connections_duration_seconds_count"),
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_connection_is_closed_while_the_chain_is_idle() {
    let (mut a, mut b) = pair().await;
    let address = &b.network.local_addresses()[0];
    a.network.dial(address).await.unwrap();
    let mut pace = tokio::time::interval(Duration::from_millis(100));
    for sequence in 0_u32.. {
        assert!(sequence < 300, "{:?}", connections(&a));
        pace.tick().await;
        if [&a, &b].map(connections) == [(2, 1); 2] {
            break;
        }
        // Not awaited: one may be lost with the connection.
        for node in [&mut a, &mut b] {
            let bytes = [&node.key().0[..], &sequence.to_le_bytes()].concat();
            node.network.publish_directly(bytes).unwrap();
            while let Ok(event) = node.events.try_recv() {
                match event {
                    NetworkEvent::Consensus { token, .. } => node.network.accept_heartbeat(token),
                    event => assert!(!matches!(event, NetworkEvent::Disconnected(_))),
                }
            }
        }
    }
    for node in [&a, &b] {
        assert_eq!(node.network.peers()[0].closed_by_peer_at, None, "no exit");
        let bytes = [&b"after"[..], &node.key().0].concat();
        node.network.publish_directly(bytes).unwrap();
    }
    for node in [&mut a, &mut b] {
        while !node.expect_consensus().await.1.starts_with(b"after") {}
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_directly_sent_heartbeat_is_not_relayed_but_votes_are() {
    let (a, mut b) = pair().await;
    let mut c = Node::start(3).await;
    b.allow(&[&a, &c]).await;
    c.allow(&[&b]).await;
    b.expect_connected(&[a.key(), c.key()]).await;
    c.expect_connected(&[b.key()]).await;
    // By the second pong the peer has long named its process.
    eventually("pings", || async { pongs(&a) >= 2 }).await;
    for sequence in 0_u32.. {
        let bytes = sequence.to_le_bytes().to_vec();
        a.network.publish_heartbeat(bytes).unwrap();
        let (_, _, token) = b.expect_consensus().await;
        // On a busy machine a pong may be late.
        if token.is_from_direct_topic {
            b.network.accept_heartbeat(token);
            break;
        }
    }
    for vote in [b"first", b"later"] {
        a.network.publish_directly(vote.to_vec()).unwrap();
        let (_, _, token) = b.expect_consensus().await;
        b.network.accept(token);
        assert_eq!(&c.expect_consensus().await.1[..], vote);
    }
}
