//! A node whose branch was abandoned.

use axolotl_common::abandonment::BranchPoint;

use super::*;

const PAYEE: Address = Address::repeat_byte(7);

async fn assert_refused(rpc: &Arc<RpcServerState>, method: &str, params: Value) {
    let error = call(rpc, method, params).await.expect_err(method);
    let reason = &error.to_json()["data"]["reason"];
    assert_eq!(reason, "abandoned_timeline", "{method}: {error}");
}

#[tokio::test]
async fn an_abandoned_node_takes_no_transaction_and_serves_only_blocks_up_to_the_branch_point() {
    let fixture = Fixture::new(RpcLimits::default());
    let rpc = fixture.rpc();
    let payment = || fixture.sign(TxKind::Call(PAYEE), 1, Bytes::new());
    let kept = send(&rpc, &payment()).await;
    fixture.mine();
    let lost = send(&rpc, &payment()).await;
    fixture.mine();
    let lost_block = ok(&rpc, "eth_getBlockByNumber", json!(["0x2", false])).await;
    let next = payment();

    *fixture.abandonment.lock() = Some(Abandonment::Timeline(BranchPoint {
        epoch: Epoch(64),
        base: Height(1),
    }));
    for (method, params) in [
        ("eth_sendRawTransaction", json!([next])),
        ("eth_sendRawTransactionSync", json!([next])),
        ("eth_blockNumber", json!([])),
        ("eth_getTransactionReceipt", json!([lost])),
        ("eth_getTransactionReceipt", json!([B256::repeat_byte(9)])),
        ("eth_getTransactionByHash", json!([lost])),
        ("eth_getBlockByNumber", json!(["finalized", false])),
        ("eth_getBlockByNumber", json!(["0x2", false])),
        ("eth_getBlockByNumber", json!(["0x3", false])),
        ("eth_getBlockByHash", json!([lost_block["hash"], false])),
        ("eth_getBlockByHash", json!([B256::repeat_byte(9), false])),
        ("eth_getBlockReceipts", json!(["0x2"])),
        ("eth_getBalance", json!([PAYEE, "latest"])),
        ("eth_call", json!([{ "to": PAYEE }, "0x2"])),
        ("eth_getLogs", json!([{ "fromBlock": "0x1" }])),
        ("axolotl_getCommitCertificate", json!(["0x2"])),
        ("axolotl_getReceiptProof", json!([lost])),
        ("axolotl_sync", json!([""])),
    ] {
        assert_refused(&rpc, method, params).await;
    }

    let refusal = call(&rpc, "axolotl_sync", json!([""])).await.unwrap_err();
    assert_eq!(
        refusal.to_json()["data"]["branch_point"],
        json!({ "epoch": 64, "base": 1 })
    );

    let receipt = ok(&rpc, "eth_getTransactionReceipt", json!([kept])).await;
    assert_eq!(receipt["blockNumber"], "0x1");
    assert_eq!(
        ok(&rpc, "eth_getBalance", json!([PAYEE, "0x1"])).await,
        "0x1"
    );
    assert_eq!(ok(&rpc, "axolotl_status", json!([])).await["height"], 2);

    // The height of a conflict is unknown, so no block counts.
    *fixture.abandonment.lock() = Some(Abandonment::Conflict);
    assert_refused(&rpc, "eth_getTransactionReceipt", json!([kept])).await;

    *fixture.abandonment.lock() = None;
    send(&rpc, &next).await;
}
