//! Sends that are answered when they are final.

use super::*;

async fn waiting_gateway(node: &Node) -> Client {
    Client::with(&[node], |config| config.waits_for_finality = true).await
}

#[tokio::test]
async fn when_waiting_for_finality_a_send_is_answered_only_once_its_transaction_is_mined() {
    // A node that has just taken over does not know the transaction yet.
    for reason in [Some("next_in_line"), Some("slow_execution"), None] {
        let node = Node::start(4);
        node.chain().wait_reason = reason;
        let client = waiting_gateway(&node).await;

        let mine = async {
            until("the gateway waits", || node.chain().wait_reads > 0).await;
            node.chain().height = 5;
            until("it outwaits an empty block", || node.chain().wait_reads > 1).await;
            let mut chain = node.chain();
            (chain.height, chain.mined_count) = (6, 1);
        };
        let send = async {
            let hash = client.send().await;
            (hash, client.gateway.relay.nodes.shown().height())
        };
        let ((hash, shown), ()) = tokio::join!(send, mine);

        assert_eq!(hash, json!(node.chain().pool[0]), "{reason:?}");
        assert_eq!(shown, 6, "{reason:?}");
    }
}

#[tokio::test]
async fn a_send_that_cannot_be_mined_is_answered_without_a_block() {
    for (wait_reason, drop_reason) in [
        (Some("nonce_gap"), None),
        (Some("fee_below_base_fee"), None),
        (Some("insufficient_funds"), None),
        (Some("behind_earlier"), None),
        (None, Some("not_permitted")),
    ] {
        let node = Node::start(4);
        node.chain().wait_reason = wait_reason;
        node.chain().drop_reason = drop_reason;
        let client = waiting_gateway(&node).await;

        // Shorter than the longest wait.
        let hash = tokio::time::timeout(SOON, client.send()).await;

        assert_eq!(hash.unwrap(), json!(node.chain().pool[0]));
    }
}

#[tokio::test]
async fn by_default_a_send_is_answered_without_waiting_for_its_transaction_to_be_mined() {
    let node = Node::start(4);
    let client = Client::before(&[&node]).await;

    assert!(client.send().await.is_string());
    assert_eq!(node.chain().wait_reads, 0);
}
