//! Which of the registry's nodes the gateway calls.

use axum::routing::get;

use super::*;

/// Returns a node as the registry lists it.
fn listed(id: &str, node: &Node, approved: bool) -> Value {
    json!({
        "id": id, "role": "observer", "approved": approved, "rpc_url": format!("http://{}", node.address), "peer_id": "any",
        "address": "", "port": 0, "addresses": [], "http_url": "", "state": "healthy", "is_healthy": true, "is_leader": false,
        "last_seen": "", "height": 1, "tx_pool_size": 0, "voting": false, "peers": 1, "incarnation": 1, "version": "",
        "managed": false,
    })
}

#[tokio::test]
async fn the_registry_gets_the_read_token_and_only_approved_nodes_are_called() {
    let (own, stranger) = (Node::start(5), Node::start(9));
    let status = json!({
        "nodes": { "node1": listed("node1", &own, true), "node2": listed("node2", &stranger, false) },
        "total_nodes": 2, "healthy_nodes": 2, "min_nodes": 1, "max_nodes": 1, "target_nodes": 1, "consensus_possible": true,
        "scale_threshold": 1, "quorum": 1, "epoch": 0, "height": 5, "registration": "token", "warnings": [], "plan": [],
        "decisions": [],
    });
    let guarded = async move |headers: HeaderMap| match headers.get("authorization") {
        Some(shown) if shown == "Bearer for-readers" => Ok(Json(status)),
        _ => Err(StatusCode::UNAUTHORIZED),
    };
    let (registry, _, _) = serve(Router::new().route("/status", get(guarded)));
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("read_token");
    let client = Client::with(&[], |args| {
        args.registry_url = Some(format!("http://{registry}"));
        args.read_token_file = Some(file.clone().into());
    })
    .await;
    std::fs::write(file, "for-readers\n").unwrap();
    let nodes = &client.gateway.nodes;
    until("a node is found", || nodes.count() > 0).await;
    assert_eq!(nodes.all().len(), 1);
    assert_eq!(client.call("eth_blockNumber", json!([])).await, "0x5");
    assert_eq!(own.chain().token, None);
}
