//! Receipts of transactions that were just sent.

use super::*;

#[tokio::test]
async fn a_receipt_is_read_again_when_the_head_moves() {
    let node = Node::start(4);
    node.chain().receipts_from = 5;
    let client = Client::before(&[&node]).await;
    let hash = client.send().await;
    let mine = async {
        until("it is asked for", || node.chain().receipt_reads > 0).await;
        node.chain().height = 5;
    };
    let asked = client.call("eth_getTransactionReceipt", json!([hash]));
    let (receipt, ()) = tokio::join!(asked, mine);
    assert_eq!(receipt, "a receipt");
    assert_eq!(node.chain().receipt_reads, 2);
}

#[tokio::test]
async fn a_receipt_is_held_back_only_from_a_client_that_may_have_cached_the_nonce() {
    let web3 = "web3.py/7.13.0";
    // A receipt that is held back for an hour misses the deadline.
    let (short, endless) = (Duration::from_millis(300), Duration::from_hours(1));
    for (agent, reads_nonce, delay) in [
        ("unknown", true, short),
        ("unknown", false, endless),
        (web3, true, endless),
    ] {
        let node = Node::start(1);
        let client = Client::with(&[&node], |args| args.client_nonce_cache_ttl = delay).await;
        let ask = async |method: &str, params: Value| {
            let call = json!({ "jsonrpc": "2.0", "id": 1, "method": method, "params": params });
            let request = client.http.post(&client.url).header("user-agent", agent);
            let answer = request.body(call.to_string()).timeout(SOON).send().await;
            answer.unwrap().text().await.unwrap()
        };
        let sender = client.call("eth_accounts", json!([])).await[0].clone();
        let began = Instant::now();
        if reads_nonce {
            ask("eth_getTransactionCount", json!([sender, "latest"])).await;
        }
        let hash = client.send().await;
        let receipt = ask("eth_getTransactionReceipt", json!([hash])).await;
        assert!(receipt.contains("a receipt"), "{agent}: {receipt}");
        assert!(delay == endless || began.elapsed() >= delay, "{agent}");
    }
}

#[tokio::test]
async fn a_transaction_sent_after_a_read_in_one_batch_has_its_receipt_delayed_from_the_send() {
    let (node, delay) = (Node::start(1), Duration::from_secs(5));
    let client = Client::with(&[&node], |args| args.client_nonce_cache_ttl = delay).await;
    let from = client.call("eth_accounts", json!([])).await[0].clone();
    let transfer = json!([{ "from": from, "to": from }]);
    let signed = client.call("eth_signTransaction", transfer).await;
    client.call("eth_getTransactionCount", json!([from])).await;
    // Sets the read and the send apart.
    tokio::time::sleep(delay / 20).await;
    let sent_at = Instant::now();
    let as_ethers = json!([
        { "jsonrpc": "2.0", "id": 1, "method": "eth_blockNumber" },
        { "jsonrpc": "2.0", "id": 2, "method": "eth_sendRawTransaction", "params": [signed["raw"]] },
    ]);
    let hash = client.post(&as_ethers).await[1]["result"].clone();
    assert_eq!(
        client
            .call("eth_getTransactionReceipt", json!([hash]))
            .await,
        "a receipt"
    );
    assert!(sent_at.elapsed() >= delay);
}

#[tokio::test]
async fn a_synchronous_send_ends_with_the_receipt_or_its_timeout() {
    for (is_mined, timeout_ms) in [(true, 30_000), (false, 1)] {
        let node = Node::start(4);
        node.chain().receipts_from = 5;
        let client = Client::before(&[&node]).await;
        let from = client.call("eth_accounts", json!([])).await[0].clone();
        let transfer = json!([{ "from": from, "to": from }]);
        let signed = client.call("eth_signTransaction", transfer).await;
        let (method, params) = (
            "eth_sendRawTransactionSync",
            json!([signed["raw"], timeout_ms]),
        );
        let call = json!({ "jsonrpc": "2.0", "id": 1, "method": method, "params": params });
        let mine = async {
            until("it is asked for", || node.chain().receipt_reads > 0).await;
            node.chain().height += u64::from(is_mined);
        };
        let (answer, ()) = tokio::join!(client.post(&call), mine);
        match is_mined {
            true => assert_eq!(answer["result"], "a receipt"),
            false => assert_eq!(answer["error"]["data"], signed["tx"]["hash"], "{answer}"),
        }
    }
}
