//! Lookups in older blocks, also at a node that still fetches them.

use super::*;

/// Methods that look up a transaction, and answer `null` where there is none.
const OF_TRANSACTIONS: [&str; 6] = [
    "axolotl_getReceiptProof",
    "eth_getTransactionByHash",
    "eth_getTransactionReceipt",
    "eth_getRawTransactionByHash",
    "debug_getRawTransaction",
    "trace_transaction",
];

#[tokio::test]
async fn above_an_origin_an_unknown_hash_is_null_only_for_a_gateway() {
    let options = StorageOptions::default();
    let fixture = Fixture::at_origin(RpcLimits::default(), options, json!({}), 0x12d);
    let rpc = fixture.rpc();
    let unknown = json!([B256::repeat_byte(9)]);
    let gateway = Caller {
        is_from_gateway: true,
        ..Caller::default()
    };

    let of_blocks = ["eth_getHeaderByHash", "eth_getBlockReceipts"];
    for method in OF_TRANSACTIONS.into_iter().chain(of_blocks) {
        let error = call(&rpc, method, unknown.clone()).await.unwrap_err();
        assert_eq!(error.reason(), Some("block_not_held"), "{method}");

        let answer = call_from(&rpc, gateway.clone(), method, unknown.clone()).await;
        assert_eq!(answer.unwrap(), Value::Null, "{method}");
    }

    let target = TxKind::Call(Address::repeat_byte(7));
    let waiting = send(&rpc, &fixture.sign(target, 1, Bytes::new())).await;
    let receipt = ok(&rpc, "eth_getTransactionReceipt", json!([waiting])).await;
    assert_eq!(receipt, Value::Null);
}

#[tokio::test]
async fn an_unknown_transaction_gives_an_error_instead_of_null_while_history_is_incomplete() {
    let fixture = Fixture::new(RpcLimits::default());
    let rpc = fixture.rpc();
    let target = TxKind::Call(Address::repeat_byte(7));
    let mined = send(&rpc, &fixture.sign(target, 1, Bytes::new())).await;
    fixture.mine();
    let waiting = send(&rpc, &fixture.sign(target, 1, Bytes::new())).await;
    let unknown = json!([B256::repeat_byte(9)]);
    for method in OF_TRANSACTIONS {
        assert_eq!(ok(&rpc, method, unknown.clone()).await, Value::Null);
    }

    fixture.lacks_history.store(true, Ordering::SeqCst);
    // geth's error, which web3.py knows.
    let expected = json!({
        "code": -32000,
        "message": "transaction indexing is in progress",
        "data": { "reason": "block_not_held" },
    });
    for method in OF_TRANSACTIONS.iter().chain(&["debug_traceTransaction"]) {
        let error = call(&rpc, method, unknown.clone()).await.unwrap_err();
        assert_eq!(error.to_json(), expected, "{method}");
    }
    // Who polls for a transaction that the node has taken notices nothing.
    let receipt = async |hash: &Value| ok(&rpc, "eth_getTransactionReceipt", json!([hash])).await;
    assert_eq!(receipt(&waiting).await, Value::Null);
    let found = ok(&rpc, "eth_getTransactionByHash", json!([waiting])).await;
    assert_eq!(found["hash"], waiting);
    assert_eq!(receipt(&mined).await["status"], "0x1");
    fixture.mine();
    assert_eq!(receipt(&waiting).await["status"], "0x1");
}

#[tokio::test]
async fn an_unknown_block_hash_gives_an_error_while_history_is_incomplete() {
    let fixture = Fixture::new(RpcLimits::default());
    let rpc = fixture.rpc();
    fixture.mine();
    let hash = B256::repeat_byte(9);
    let calls = [
        ("eth_getBlockByHash", json!([hash, false])),
        ("eth_getHeaderByHash", json!([hash])),
        ("eth_getBlockReceipts", json!([hash])),
        ("eth_getBlockTransactionCountByHash", json!([hash])),
        ("eth_getUncleCountByBlockHash", json!([hash])),
        (
            "eth_getTransactionByBlockHashAndIndex",
            json!([hash, "0x0"]),
        ),
        ("trace_block", json!([hash])),
        ("trace_replayBlockTransactions", json!([hash, ["trace"]])),
        ("debug_getRawBlock", json!([hash])),
        ("debug_traceBlockByHash", json!([hash])),
        ("eth_getLogs", json!([{ "blockHash": hash }])),
    ];
    fixture.lacks_history.store(true, Ordering::SeqCst);
    for (method, params) in calls {
        let error = call(&rpc, method, params).await.unwrap_err().to_json();
        assert_eq!(error["data"]["reason"], "block_not_held", "{method}");
    }
    // Numbers above the head are no old blocks.
    let above = ok(&rpc, "eth_getBlockByNumber", json!(["0x99", false])).await;
    assert_eq!(above, Value::Null);
}

#[tokio::test]
async fn single_transactions_receipts_and_logs_of_an_uncached_block_match_the_whole_block() {
    let options = StorageOptions {
        block_cache_bytes: 0,
        ..StorageOptions::default()
    };
    let fixture = Fixture::with(RpcLimits::default(), options);
    let rpc = fixture.rpc();
    // Two blocks, which are read in turn so that neither is cached again.
    let mut blocks = Vec::new();
    for _ in 0..2 {
        let mut sent = Vec::new();
        for n in 0..12_u8 {
            let code: Vec<u8> = match n % 3 {
                0 => Vec::new(),
                // PUSH0, PUSH0, LOG0, PUSH1 n, PUSH0, PUSH0, LOG1
                1 => vec![0x5f, 0x5f, 0xa0, 0x60, n, 0x5f, 0x5f, 0xa1],
                // PUSH1 n, PUSH0, REVERT
                _ => vec![0x60, n, 0x5f, 0xfd],
            };
            let raw = fixture.sign(TxKind::Create, 0, code.into());
            send(&rpc, &raw).await;
            sent.push(json!(raw));
        }
        let number = format!("{:#x}", fixture.mine());
        let block = ok(&rpc, "eth_getBlockByNumber", json!([number, true])).await;
        let receipts = ok(&rpc, "eth_getBlockReceipts", json!([number])).await;
        assert_eq!(receipts[5]["revertReason"], "0x0000000000");
        blocks.push((block, receipts, sent));
    }
    fixture.mine();

    for index in 0..12_usize {
        for (block, receipts, sent) in &blocks {
            let (tx, receipt, raw) = (
                &block["transactions"][index],
                &receipts[index],
                &sent[index],
            );
            let hash = json!([tx["hash"]]);
            let place = json!([block["number"], tx["transactionIndex"]]);
            let topic = B256::with_last_byte(index as u8);
            let query = json!([{ "blockHash": block["hash"], "topics": [topic] }]);
            let logs: Value = receipt["logs"].get(1).cloned().into_iter().collect();
            for (method, params, expected) in [
                ("eth_getTransactionReceipt", &hash, receipt),
                ("eth_getTransactionByHash", &hash, tx),
                ("eth_getRawTransactionByHash", &hash, raw),
                ("eth_getTransactionByBlockNumberAndIndex", &place, tx),
                ("eth_getRawTransactionByBlockNumberAndIndex", &place, raw),
                ("eth_getLogs", &query, &logs),
            ] {
                let found = ok(&rpc, method, params.clone()).await;
                assert_eq!(&found, expected, "{method} {params}");
            }
        }
    }
    let newest = fixture.context.chain.cached_block(Height(3));
    assert!(newest.is_some(), "a decoded block would have replaced it");
}
