//! What load balancers and proxies in front of a gateway can rely on.

use super::*;

fn page(name: &str) -> String {
    std::fs::read_to_string(format!("../docs/{name}.md")).expect(name)
}

#[tokio::test]
async fn the_paths_of_besu_and_polygon_edge_work() {
    let node = Node::start(1);
    let client = Client::before(&[&node]).await;
    let mut socket = websocket::Socket::connect_at(&client, "/ws").await;
    let call = json!({ "jsonrpc": "2.0", "id": 1, "method": "eth_blockNumber" });
    assert_eq!(socket.ask(call).await["result"], "0x1");
    let probe = async |path: &str| {
        let response = client
            .http
            .get(format!("{}/{path}", client.url))
            .send()
            .await
            .unwrap();
        (
            response.status().as_u16(),
            response.json::<Value>().await.unwrap(),
        )
    };
    let (up, down) = (
        (200, json!({ "status": "UP" })),
        (503, json!({ "status": "DOWN" })),
    );
    assert_eq!(probe("readiness?minPeers=0").await, up);
    node.fail().await;
    until("the node is lost", || {
        client.gateway.relay.nodes.count() == 0
    })
    .await;
    assert_eq!(probe("readiness").await, down);
    assert_eq!(probe("liveness").await, up);
}

#[tokio::test]
async fn a_filter_is_unknown_to_other_gateways_as_documented() {
    let node = Node::start(1);
    let (own, other) = (
        Client::before(&[&node]).await,
        Client::before(&[&node]).await,
    );
    let filter = own.call("eth_newBlockFilter", json!([])).await;
    let poll =
        json!({ "jsonrpc": "2.0", "id": 1, "method": "eth_getFilterChanges", "params": [filter] });
    assert_eq!(own.post(&poll).await["result"], json!([]));
    assert_eq!(
        other.post(&poll).await["error"]["message"],
        "filter not found"
    );
    for name in ["gateway", "production"] {
        assert!(page(name).contains("`filter not found`"), "{name}");
    }
}

#[tokio::test]
async fn compression_is_left_to_a_proxy_as_the_manual_says() {
    let node = Node::start(1);
    let client = Client::before(&[&node]).await;
    let call = json!({ "jsonrpc": "2.0", "id": 1, "method": "eth_blockNumber" });
    let request = client
        .http
        .post(&client.url)
        .header("accept-encoding", "gzip");
    let response = request.json(&call).send().await.unwrap();
    assert!(!response.headers().contains_key("content-encoding"));
    assert_eq!(response.json::<Value>().await.unwrap()["result"], "0x1");
    assert!(page("json-rpc").contains("For gzip, put a proxy"));
}
