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
    from.network.publish_directly(bytes).unwrap();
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
