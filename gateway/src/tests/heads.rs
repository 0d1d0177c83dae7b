//! Reads stay monotonic when one node is ahead of the others.

use alloy_primitives::U64;

use super::*;

/// Returns three nodes at block 48 of epoch 0, and a gateway that has shown it.
async fn three() -> ([Node; 3], Client) {
    let nodes = [48; 3].map(Node::start);
    let client = Client::before(&nodes.each_ref()).await;
    client.gateway.relay.nodes.review(Instant::now().into_std());
    assert_eq!(heights(&client).await, [48; 6]);
    (nodes, client)
}

/// Reads the height often enough for each node to get its turn.
async fn heights(client: &Client) -> Vec<u64> {
    let mut heights = Vec::new();
    for _ in 0..6 {
        let height = client.call("eth_blockNumber", json!([])).await;
        heights.push(serde_json::from_value::<U64>(height).unwrap().to());
    }
    heights
}

/// Reads until every answer has this height. None may be lower than the one before.
async fn rises_to(client: &Client, height: u64) {
    let (begun, mut seen) = (Instant::now(), Vec::new());
    while !seen.ends_with(&[height; 6]) {
        seen.extend(heights(client).await);
        assert!(seen.is_sorted() && begun.elapsed() < SOON, "{seen:?}");
    }
}

#[tokio::test]
async fn the_reported_head_rises_to_the_first_block_of_a_new_epoch_and_never_falls_back() {
    for first in 0..3 {
        let (nodes, client) = three().await;
        for node in &nodes {
            node.chain().epoch = 1;
        }
        nodes[first].chain().height = 49;
        rises_to(&client, 49).await;
    }
}

#[tokio::test]
async fn a_head_in_a_new_epoch_is_reported_only_once_a_second_node_is_in_that_epoch() {
    let (nodes, client) = three().await;
    nodes[0].chain().epoch = 1;
    nodes[0].chain().height = 49;
    assert_eq!(heights(&client).await, [48; 6]);
    nodes[1].chain().epoch = 1;
    rises_to(&client, 49).await;
}

#[tokio::test]
async fn a_head_far_ahead_of_the_others_is_not_shown() {
    let (nodes, client) = three().await;
    nodes[0].chain().height = 10_000;
    assert_eq!(heights(&client).await, [48; 6]);
}

#[tokio::test]
async fn the_reported_head_falls_to_a_lower_block_after_a_recovery_with_data_loss() {
    let (nodes, client) = three().await;
    for node in &nodes {
        node.chain().epoch = 1;
        node.chain().height = 40;
    }
    assert_eq!(heights(&client).await, [40; 6]);
}
