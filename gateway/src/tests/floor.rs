//! While the nodes with the older blocks are down, nobody is answered `null` for a hash that may be
//! in them.

use std::path::Path;

use axum::routing::get;

use super::{
    registry::{listed, status},
    *,
};
use crate::pin::Pin;

const HEAD: u64 = 5_000;
const OLD: B256 = B256::repeat_byte(1);
const PENDING: B256 = B256::repeat_byte(2);
const RECEIPT: &str = "eth_getTransactionReceipt";
const TRANSACTION: &str = "eth_getTransactionByHash";

/// Starts a node that has the blocks from `oldest` on, and no receipts.
fn node_from(oldest: u64) -> Node {
    let node = Node::start(HEAD);
    node.chain().oldest = oldest;
    node.chain().receipts_from = u64::MAX;
    node
}

fn call(method: &str, hash: B256) -> Value {
    json!({ "jsonrpc": "2.0", "id": 7, "method": method, "params": [hash] })
}

fn is_refused(answer: &Value) -> bool {
    answer["error"]["data"]["reason"] == "block_not_held"
}

fn is_null(answer: &Value) -> bool {
    answer.get("result") == Some(&Value::Null)
}

/// Waits until the pin in a directory has this floor at the head, which is in force by then.
async fn pinned(directory: &Path, floor: u64) {
    until("the floor is saved", || {
        let saved = Pin::load(directory).unwrap();
        let saved = saved.and_then(|pin| pin.history_floor.get());
        saved.map(|floor| floor.at(Height(HEAD))) == Some(Height(floor))
    })
    .await;
}

async fn stop(client: Client) {
    client.gateway.shutdown.cancel();
    tokio::task::yield_now().await;
}

/// Checks the answers of a gateway whose nodes lack old blocks, and one of which has [`PENDING`] in
/// its pool.
async fn assert_history_is_missing(client: &Client) {
    for method in [RECEIPT, TRANSACTION, "eth_getBlockByHash"] {
        let answer = client.post(&call(method, OLD)).await;
        assert!(is_refused(&answer), "{method}: {answer}");
    }
    let answer = client.post(&call(RECEIPT, OLD)).await;
    assert_eq!(
        answer["error"]["message"],
        "transaction indexing is in progress"
    );

    // Whichever node is asked first.
    for _ in 0..4 {
        let batch = json!([call(RECEIPT, OLD), call(RECEIPT, PENDING)]);
        let answers = client.post(&batch).await;
        assert!(is_refused(&answers[0]) && is_null(&answers[1]), "{answers}");
    }
}

#[tokio::test]
async fn without_a_registry_the_oldest_block_seen_is_remembered_across_node_loss_and_restarts() {
    let full = node_from(1);
    let pruned = [node_from(4_000), node_from(4_000)];
    pruned[1].chain().pool.push(PENDING);
    let directory = tempfile::tempdir().unwrap();
    let all = [&full, &pruned[0], &pruned[1]].map(|node| format!("http://{}", node.address));
    let start = async |urls: &[String]| {
        let mut config = GatewayArgs::from_flags(&["--nodes", &urls.join(",")]).unwrap();
        config.data_dir = Some(directory.path().into());
        let client = Client::of(&config);
        until("nodes answer", || client.gateway.relay.nodes.count() >= 2).await;
        client
    };

    let client = start(&all).await;
    pinned(directory.path(), 1).await;
    assert!(is_null(&client.post(&call(RECEIPT, OLD)).await));
    full.fail().await;
    assert_history_is_missing(&client).await;
    stop(client).await;

    let client = start(&all).await;
    assert_history_is_missing(&client).await;
    stop(client).await;

    // The operator gives the full node up.
    let client = start(&all[1..]).await;
    assert!(is_null(&client.post(&call(RECEIPT, OLD)).await));
}

#[tokio::test]
async fn the_oldest_block_the_gateway_expects_rises_when_a_node_prunes_but_not_when_it_loses_blocks()
 {
    let nodes = [node_from(1), node_from(4_000)];
    nodes[1].chain().pool.push(PENDING);
    let directory = tempfile::tempdir().unwrap();
    let client = Client::with(&nodes.each_ref(), |config| {
        config.data_dir = Some(directory.path().into());
    })
    .await;
    pinned(directory.path(), 1).await;

    nodes[0].chain().lacks_blocks = true;
    nodes[0].chain().oldest = 4_500;
    // The gateway saves this only after it has read the other change.
    nodes[1].chain().oldest = 3_999;
    until("the change is saved", || {
        let saved = std::fs::read_to_string(directory.path().join("gateway.json"));
        saved.unwrap().contains(": 3999")
    })
    .await;
    assert_history_is_missing(&client).await;

    nodes[0].chain().lacks_blocks = false;
    pinned(directory.path(), 3_999).await;
    for _ in 0..4 {
        assert!(is_null(&client.post(&call(RECEIPT, OLD)).await));
    }
}

#[tokio::test]
async fn a_gateway_learns_the_oldest_retained_block_from_the_registry_even_if_no_node_has_it() {
    let node = node_from(4_000);
    node.chain().pool.push(PENDING);
    let list = status(json!({ "node1": listed("node1", &node, true) }));
    let list = Arc::new(Mutex::new(list));
    let state = |floor: Value| list.lock()["history_floor"] = floor;
    let served = Arc::clone(&list);
    let answer = async move || Json(served.lock().clone());
    let (registry, _, _) = serve(Router::new().route("/status", get(answer)));

    state(json!({ "oldest_block": 1 }));
    let directory = tempfile::tempdir().unwrap();
    let client = Client::with(&[], |config| {
        config.registry_urls = format!("http://{registry}").parse().ok();
        config.data_dir = Some(directory.path().into());
    })
    .await;
    pinned(directory.path(), 1).await;
    assert_history_is_missing(&client).await;

    // The registry is rolled back to a release without floors.
    state(Value::Null);
    until("the floor is the gateway's own", || {
        let saved = std::fs::read_to_string(directory.path().join("gateway.json"));
        saved.unwrap().contains("\"seen\"")
    })
    .await;
    assert_history_is_missing(&client).await;

    for (floor, lowest) in [
        (json!({ "oldest_block": 4_000 }), 4_000),
        (json!({ "oldest_block": 1, "history_blocks": 744 }), 4_256),
    ] {
        state(floor);
        pinned(directory.path(), lowest).await;
        assert!(is_null(&client.post(&call(RECEIPT, OLD)).await));
    }
}

#[tokio::test]
async fn a_missing_receipt_from_a_node_that_was_never_ready_is_an_error_instead_of_null() {
    let successor = node_from(1);
    successor.chain().height = 0;
    successor.chain().is_alone = true;
    successor.chain().pool.push(PENDING);
    let client = Client::before(&[&successor]).await;
    assert_history_is_missing(&client).await;

    successor.chain().is_alone = false;
    assert!(is_null(&client.post(&call(RECEIPT, OLD)).await));
}

#[tokio::test]
async fn a_batch_fully_answered_by_a_node_that_may_lack_blocks_is_not_retried() {
    let node = node_from(1);
    node.chain().is_alone = true;
    node.chain().receipts_from = 0;
    let client = Client::before(&[&node]).await;

    let batch = json!([call(RECEIPT, OLD), call(RECEIPT, OLD)]);
    let answers = client.post(&batch).await;

    assert_eq!(answers[0]["result"], "a receipt");
    assert_eq!(answers[1]["result"], "a receipt");
    assert_eq!(node.chain().receipt_reads, 2);
}
