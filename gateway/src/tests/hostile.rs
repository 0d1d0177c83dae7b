//! Requests and answers that would end the gateway, or make it hold memory outside of its budgets.

use super::*;

#[tokio::test]
async fn oversized_ids_and_faucet_bodies_are_refused_and_error_messages_are_truncated() {
    let client = Client::before(&[&Node::start(1)]).await;
    let long = "x".repeat(10_000);

    let call =
        json!({ "jsonrpc": "2.0", "id": long, "method": "eth_uninstallFilter", "params": ["0x1"] });
    let answer = client.post(&call).await;
    assert_eq!(
        (&answer["id"], &answer["error"]["code"]),
        (&Value::Null, &json!(-32600))
    );

    let call = json!({ "jsonrpc": "2.0", "id": 1, "method": "eth_sign", "params": long });
    let answer = client.post(&call).await;
    assert_eq!(
        answer["error"]["message"].as_str().map(str::len),
        Some(1_024),
        "{answer}"
    );

    let faucet = client.http.post(format!("{}/faucet", client.url));
    let status = faucet.body(long).send().await.unwrap().status();
    assert_eq!(status, StatusCode::PAYLOAD_TOO_LARGE);
}

#[tokio::test]
async fn a_huge_height_from_a_node_does_not_crash_the_gateway() {
    let node = Node::start(4);
    let client = Client::before(&[&node]).await;
    node.chain().height = u64::MAX;
    // The test server would only lose the connection over a panic; the process ends.
    let call = json!({ "jsonrpc": "2.0", "id": 7, "method": "eth_newBlockFilter", "params": [] });
    let answer = client.post(&call).await;
    assert_eq!(answer["error"]["code"], -32000, "{answer}");
    node.chain().height = 4;
    let filter = client.call("eth_newBlockFilter", json!([])).await;
    assert!(filter.is_string(), "{filter}");
}
