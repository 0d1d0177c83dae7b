//! Cheap reads of concurrent clients share a request.

use super::{
    batches::{concurrently, send_at},
    *,
};
use crate::merging::FEW_READS;

/// Returns a gateway that has shown a head, before nodes that know merged reads.
async fn merging(nodes: &[&Node]) -> Client {
    for node in nodes {
        node.chain().merges = true;
    }
    let client = Client::before(nodes).await;
    client.call("eth_blockNumber", json!([])).await;
    client
}

/// Returns so many reads beyond those that go alone, all with the same id, and their results.
fn reads(more: usize) -> (Vec<Value>, Value) {
    let call =
        |n: usize| json!({ "jsonrpc": "2.0", "id": 1, "method": "eth_getBalance", "params": [n] });
    let all = 0..FEW_READS + more;
    (all.clone().map(call).collect(), all.collect())
}

#[tokio::test]
async fn concurrent_reads_are_merged_into_one_batch_only_when_there_are_many() {
    let node = Node::start(1);
    let client = merging(&[&node]).await;
    for more in [0, 6, 0, 20] {
        let (calls, results) = reads(more);
        assert_eq!(concurrently(&client, &calls).await, results);
    }
    assert_eq!(node.chain().batches, [6, 20]);
}

#[tokio::test]
async fn after_a_node_declines_a_read_in_a_merged_batch_it_and_later_reads_are_sent_singly() {
    for refuses_batches in [false, true] {
        let node = Node::start(1);
        let client = merging(&[&node]).await;
        node.chain().refuses_batches = refuses_batches;
        let (mut calls, mut results) = reads(6);
        calls[FEW_READS]["method"] = json!("eth_call");
        results[FEW_READS] = json!("old state");
        for _ in 0..2 {
            assert_eq!(concurrently(&client, &calls).await, results);
            assert_eq!(node.chain().batches, [6]);
        }
        assert_eq!(client.gateway.relay.metrics.retried_calls.get(), 0);
    }
}

#[tokio::test]
async fn a_read_that_names_an_unknown_head_or_no_head_is_not_merged_with_other_reads() {
    let node = Node::start(1);
    let client = merging(&[&node]).await;
    let (calls, results) = reads(3);
    let ahead = client.gateway.newest_head(None).of_next_block();
    let (others, too_early, unmarked) = tokio::join!(
        biased;
        concurrently(&client, &calls),
        send_at(&client, &calls[0], ahead),
        send_at(&client, &calls[0], HeadMark::default())
    );
    assert_eq!(others, results);
    assert_ne!(too_early, results[0]);
    assert_eq!(unmarked, results[0]);
    assert_eq!(node.chain().batches, [3]);
}

#[tokio::test]
async fn merged_reads_fail_over_and_never_see_an_older_head() {
    for is_behind in [false, true] {
        let (one, other) = (Node::start(2), Node::start(2));
        let client = merging(&[&one, &other]).await;
        match is_behind {
            true => one.chain().height = 1,
            false => one.fail().await,
        }
        let calls = vec![json!({ "jsonrpc": "2.0", "id": 1, "method": "eth_blockNumber" }); 16];
        assert_eq!(concurrently(&client, &calls).await, json!(vec!["0x2"; 16]));
        assert!(!other.chain().batches.is_empty());
    }
}
