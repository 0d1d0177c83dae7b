//! Why transactions wait.

use super::*;

const METHOD: &str = "axolotl_poolTransactions";
const GWEI: u128 = 1_000_000_000;

#[tokio::test]
async fn the_pool_says_why_each_transaction_waits() {
    let fixture = Fixture::new(RpcLimits::default());
    let rpc = fixture.rpc();
    let plain = |nonce| TxEip1559 {
        chain_id: DEV_CHAIN_ID,
        nonce,
        gas_limit: 21_000,
        max_fee_per_gas: MAX_FEE,
        to: TxKind::Call(Address::repeat_byte(7)),
        ..TxEip1559::default()
    };
    let submit = async |tx: TxEip1559| send(&rpc, &fixture.sign_any(tx)).await;
    // INVALID uses all gas, which raises the base fee above its floor.
    submit(TxEip1559 {
        gas_limit: 16_000_000,
        to: TxKind::Create,
        input: [0xfe].into(),
        ..plain(0)
    })
    .await;
    fixture.mine();

    // Each of these costs more than half of the balance.
    let large = |nonce| TxEip1559 {
        value: U256::from(6_000 * GWEI * GWEI),
        ..plain(nonce)
    };
    let cheap = TxEip1559 {
        max_fee_per_gas: GWEI,
        ..plain(2)
    };
    let mut hashes = Vec::new();
    for tx in [
        plain(1),
        cheap,
        plain(3),
        plain(4),
        large(6),
        plain(8),
        large(5),
    ] {
        hashes.push(submit(tx).await);
    }
    let slow = serde_json::from_value(hashes[3].clone()).unwrap();
    assert!(fixture.context.txpool.mark_heavy(&slow));

    let expected = [
        json!(["0x1", "pending", "next_in_line", null]),
        json!(["0x2", "pending", "fee_below_base_fee", null]),
        json!(["0x3", "pending", "behind_earlier", "0x2"]),
        json!(["0x4", "pending", "slow_execution", null]),
        json!(["0x5", "pending", "behind_earlier", "0x2"]),
        json!(["0x6", "pending", "insufficient_funds", null]),
        json!(["0x8", "queued", "nonce_gap", "0x7"]),
    ];
    for (params, shown) in [
        (json!([]), 0..7),
        (json!([2, 3]), 2..5),
        (json!([6, 25]), 6..7),
        (json!([u64::MAX]), 0..0),
    ] {
        let page = ok(&rpc, METHOD, params).await;
        assert_eq!(page["total"], "0x7");
        let rows = page["transactions"].as_array().unwrap().iter().map(|row| {
            json!([
                row["transaction"]["nonce"],
                row["status"],
                row["reason"],
                row["expectedNonce"]
            ])
        });
        assert_eq!(rows.collect::<Vec<_>>(), expected[shown]);
    }

    assert_eq!(
        ok(&rpc, "txpool_waiting", json!([hashes[5]])).await,
        json!({ "status": "queued", "reason": "nonce_gap", "expectedNonce": "0x7" })
    );
    assert_eq!(
        ok(&rpc, "txpool_waiting", json!([hashes[0]])).await,
        json!({ "status": "pending", "reason": "next_in_line" })
    );
}

#[tokio::test]
async fn the_pool_is_listed_as_besu_lists_it() {
    let fixture = Fixture::new(RpcLimits::default());
    let rpc = fixture.rpc();
    let mut pooled = Vec::new();
    for nonce in [0, 1, 5] {
        let raw = fixture.sign_with_nonce(nonce, Address::repeat_byte(7).into(), 1, Bytes::new());
        let hash = send(&rpc, &raw).await;
        pooled.push(ok(&rpc, "eth_getTransactionByHash", json!([hash])).await);
    }
    // Releases of Blockscout send the first two.
    for (params, count) in [
        (json!([]), 3),
        (json!([512]), 3),
        (json!([2]), 2),
        (json!([0]), 0),
    ] {
        let listed = ok(&rpc, "txpool_besuPendingTransactions", params).await;
        assert_eq!(listed, json!(pooled[..count]));
    }
}
