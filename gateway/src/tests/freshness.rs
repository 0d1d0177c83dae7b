//! A gateway whose nodes answer, but are cut off from the chain.

use super::*;

pub(super) async fn probe(client: &Client, path: &str) -> StatusCode {
    let response = client.http.get(format!("{}{path}", client.url)).send();
    response.await.unwrap().status()
}

#[tokio::test]
async fn the_gateway_reports_itself_stale_once_its_only_node_is_cut_off_for_longer_than_a_failover()
{
    let node = Node::start(9);
    let client = Client::before(&[&node]).await;
    let known_node = Arc::clone(&client.gateway.relay.nodes.all()[0]);

    node.chain().is_alone = true;
    until("the node is unready", || !known_node.is_ready()).await;
    assert_eq!(probe(&client, "/currentz").await, StatusCode::OK);

    until("the gateway is stale", || {
        !client.gateway.freshness().is_current()
    })
    .await;
    let current = probe(&client, "/currentz").await;
    assert_eq!(current, StatusCode::SERVICE_UNAVAILABLE);
    assert_eq!(probe(&client, "/readyz").await, StatusCode::OK);

    let progress = json!({ "startingBlock": "0x0", "currentBlock": "0x9", "highestBlock": "0x9" });
    let batch = json!([{ "jsonrpc": "2.0", "id": 1, "method": "eth_syncing" }]);
    assert_eq!(client.call("eth_syncing", json!([])).await, progress);
    assert_eq!(client.post(&batch).await[0]["result"], progress);

    node.chain().is_alone = false;
    until("the node is ready", || known_node.is_ready()).await;
    assert_eq!(probe(&client, "/currentz").await, StatusCode::OK);
    assert_eq!(client.gateway.freshness().stalled_progress(), None);
}

#[tokio::test]
async fn a_gateway_names_the_cause_while_its_only_follower_is_on_an_abandoned_branch() {
    let node = Node::start(9);
    let client = Client::before(&[&node]).await;
    let nodes = &client.gateway.relay.nodes;

    node.chain().is_abandoned = true;
    until("the node is given up", || nodes.count() == 0).await;
    let call = json!({ "jsonrpc": "2.0", "id": 1, "method": "eth_blockNumber" });
    let answer = client.post(&call).await;
    assert_eq!(answer["error"]["data"]["reason"], "abandoned_timeline");

    node.chain().is_abandoned = false;
    until("the node is back", || nodes.count() == 1).await;
    assert_eq!(client.call("eth_blockNumber", json!([])).await, "0x9");
    assert_eq!(probe(&client, "/readyz").await, StatusCode::OK);
}

#[tokio::test]
async fn a_gateway_that_never_had_a_current_node_fails_the_probe_at_once() {
    let node = Node::start(9);
    node.chain().is_alone = true;

    let client = Client::before(&[&node]).await;

    let current = probe(&client, "/currentz").await;
    assert_eq!(current, StatusCode::SERVICE_UNAVAILABLE);
}

#[tokio::test]
async fn reads_avoid_a_cut_off_node_even_before_any_client_has_seen_a_newer_block() {
    let cut_off = Node::start(5);
    let current = Node::start(9);
    cut_off.chain().is_alone = true;

    let client = Client::before(&[&cut_off, &current]).await;

    assert_eq!(client.call("eth_blockNumber", json!([])).await, "0x9");
    assert_eq!(probe(&client, "/currentz").await, StatusCode::OK);
}

#[tokio::test]
async fn a_gateway_serving_the_head_of_cut_off_nodes_is_stale_although_a_ready_node_is_far_ahead() {
    let nodes = [Node::start(5), Node::start(5), Node::start(900)];
    for cut_off in &nodes[..2] {
        cut_off.chain().is_alone = true;
    }

    let client = Client::before(&nodes.each_ref()).await;

    until("the gateway is stale", || {
        !client.gateway.freshness().is_current()
    })
    .await;
    assert_eq!(client.call("eth_blockNumber", json!([])).await, "0x5");

    let progress = client.call("eth_syncing", json!([])).await;
    assert_eq!(progress["currentBlock"], "0x5");
    assert_eq!(progress["highestBlock"], "0x384");
}
