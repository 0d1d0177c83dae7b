//! Calls, and what they pretend; deployments without a key; dropped transactions.

use alloy_consensus::{
    Block, SignableTransaction, TxEip1559, TxEnvelope, TxLegacy, transaction::SignerRecoverable,
};
use alloy_eips::eip2718::Encodable2718;
use alloy_primitives::{Address, B256, Bytes, Signature, TxKind, U256, hex};
use alloy_rlp::Decodable;
use axolotl_common::genesis::DEV_CHAIN_ID;
use serde_json::{Value, json};

use super::{Fixture, MAX_FEE, call, deploy, err, ok, send};
use crate::RpcLimits;

const TARGET: Address = Address::repeat_byte(0x42);

/// Code that reverts with these data of 100 bytes.
fn reverter(data: &[u8]) -> String {
    assert_eq!(data.len(), 100);
    hex::encode_prefixed([&hex!("6064600a5f3960645ffd")[..], data].concat())
}

#[tokio::test]
async fn calls_revert_with_their_reason() {
    let fixture = Fixture::new(RpcLimits::default());
    let rpc = fixture.rpc();
    let mut data = hex!("08c379a0").to_vec();
    data.extend(U256::from(32).to_be_bytes::<32>());
    data.extend(U256::from(9).to_be_bytes::<32>());
    data.extend(b"too small");
    data.resize(100, 0);
    let overrides = json!({ TARGET.to_string(): { "code": reverter(&data) } });
    for method in ["eth_call", "eth_estimateGas"] {
        let params = json!([{ "to": TARGET }, "latest", overrides]);
        let error = call(&rpc, method, params).await.unwrap_err();
        assert_eq!(error.code(), 3, "{method}: {error}");
        assert_eq!(error.to_string(), "execution reverted: too small");
        assert_eq!(error.to_json()["data"], hex::encode_prefixed(&data));
    }
    // Returns the balance of the caller, which is pretended.
    let caller = Address::repeat_byte(1);
    let overrides = json!({
        TARGET.to_string(): { "code": "0x33315f5260205ff3" },
        caller.to_string(): { "balance": "0x63" },
    });
    let params = json!([{ "from": caller, "to": TARGET }, "latest", overrides]);
    let output = ok(&rpc, "eth_call", params).await;
    assert_eq!(output, json!(B256::with_last_byte(0x63)));

    let simple = json!([{ "from": fixture.account.address(), "to": TARGET, "value": "0x1" }]);
    assert_eq!(ok(&rpc, "eth_estimateGas", simple).await, "0x5208");
    let endless =
        json!([{ "to": TARGET }, "latest", { TARGET.to_string(): { "code": "0x5b5f56" } }]);
    let (code, text) = err(&rpc, "eth_call", endless).await;
    assert_eq!(code, -32000);
    assert!(text.contains("out of gas"), "{text}");

    let wrong = [
        (json!([]), -32602, "missing value for required argument 0"),
        (json!([[]]), -32602, "not an object"),
        (
            json!([{ "data": "0x01", "input": "0x02" }]),
            -32000,
            "not equal",
        ),
        (
            json!([{ "gasPrice": "0x1", "maxFeePerGas": "0x1" }]),
            -32000,
            "both gasPrice",
        ),
        (
            json!([{ "chainId": "0x1" }]),
            -32000,
            "chainId does not match",
        ),
        (
            json!([{}, "latest", { TARGET.to_string(): { "blance": "0x1" } }]),
            -32602,
            "unknown field",
        ),
        (
            json!([{}, "latest", {}, { "beaconRoot": B256::ZERO }]),
            -32000,
            "block override \"beaconRoot\" is not supported for this RPC method",
        ),
        (json!([{}, "0x5"]), -32000, "header not found"),
    ];
    for (params, code, text) in wrong {
        let error = err(&rpc, "eth_call", params.clone()).await;
        assert_eq!(
            (error.0, error.1.contains(text)),
            (code, true),
            "{params}: {error:?}"
        );
    }
}

#[tokio::test]
async fn calls_run_in_the_block_that_their_overrides_describe() {
    let fixture = Fixture::new(RpcLimits::default());
    let rpc = fixture.rpc();
    // Returns NUMBER, TIMESTAMP, BASEFEE, COINBASE: OPCODE, PUSH1 offset, MSTORE each
    let mut code = Vec::new();
    for (opcode, offset) in [(0x43, 0), (0x42, 32), (0x48, 64), (0x41, 96)] {
        code.extend([opcode, 0x60, offset, 0x52]);
    }
    code.extend([0x60, 128, 0x5f, 0xf3]);
    let state = json!({ TARGET.to_string(): { "code": Bytes::from(code) } });
    let block = json!({
        "number": "0x11", "time": "0x22", "baseFeePerGas": "0x33", "feeRecipient": TARGET,
    });
    let paying = json!({ "to": TARGET, "gasPrice": "0x33", "gas": "0x100000" });
    let rich = json!({ "balance": "0xffffffffffff" });
    let state = [state, json!({ Address::ZERO.to_string(): rich })];
    let state: Value = state
        .iter()
        .flat_map(|part| part.as_object().unwrap().clone())
        .collect();
    let output = ok(&rpc, "eth_call", json!([paying, "latest", state, block])).await;
    let expected = [0x11_u64, 0x22, 0x33].map(|word| U256::from(word).to_be_bytes::<32>());
    let expected = [&expected.concat()[..], &TARGET.into_word()[..]].concat();
    assert_eq!(output, json!(Bytes::from(expected)));

    // The identity function answers elsewhere, and no more at its address.
    let identity = Address::with_last_byte(4);
    let moved = json!({ identity.to_string(): { "movePrecompileToAddress": TARGET } });
    for (to, output) in [(TARGET, "0x1234"), (identity, "0x")] {
        let params = json!([{ "to": to, "data": "0x1234" }, "latest", moved]);
        assert_eq!(ok(&rpc, "eth_call", params).await, output, "{to}");
    }
}

#[tokio::test]
async fn a_keyless_deployment_creates_its_contract_at_the_predicted_address() {
    let fixture = Fixture::new(RpcLimits::default());
    let rpc = fixture.rpc();
    // Nobody has the key of this signature: the sender follows from it, and the contract's address from the sender.
    let word = U256::from_be_bytes([0x22; 32]);
    let deployment: TxEnvelope = TxLegacy {
        gas_price: 100_000_000_000,
        gas_limit: 100_000,
        input: deploy(&[0x5f, 0x5f, 0xf3]),
        ..TxLegacy::default()
    }
    .into_signed(Signature::new(word, word, false))
    .into();
    let sender = deployment.recover_signer().unwrap();
    let raw = Bytes::from(deployment.encoded_2718());
    let (_, text) = err(&rpc, "eth_sendRawTransaction", json!([raw])).await;
    assert!(text.contains("insufficient funds"), "{text}");
    send(
        &rpc,
        &fixture.sign(TxKind::Call(sender), 10_000_000_000_000_000, Bytes::new()),
    )
    .await;
    fixture.mine();
    send(&rpc, &raw).await;
    fixture.mine();
    let code = ok(&rpc, "eth_getCode", json!([sender.create(0), "latest"])).await;
    assert_eq!(code, "0x5f5ff3");
}

#[tokio::test]
async fn code_runs_by_the_rules_of_the_newest_fork() {
    let fixture = Fixture::new(RpcLimits::default());
    let rpc = fixture.rpc();
    // Returns the leading zeros of 1 (EIP-7939).
    let zeros = json!([{ "data": "0x60011e60005260206000f3" }, "latest"]);
    let found = ok(&rpc, "eth_call", zeros).await;
    assert_eq!(found, json!(B256::with_last_byte(255)));
    let (code, text) = err(&rpc, "eth_call", json!([{ "data": "0x0c" }])).await;
    assert_eq!(
        (code, text.as_str()),
        (-32000, "invalid opcode: opcode 0xc not defined")
    );
}

#[tokio::test]
async fn the_size_of_a_block_is_that_of_its_encoding() {
    let fixture = Fixture::new(RpcLimits::default());
    let rpc = fixture.rpc();
    send(&rpc, &fixture.sign(TxKind::Call(TARGET), 1, Bytes::new())).await;
    fixture.mine();
    fixture.mine();
    for (height, transactions) in [("0x1", 1), ("0x2", 0)] {
        let block = ok(&rpc, "eth_getBlockByNumber", json!([height, false])).await;
        let encoded = ok(&rpc, "debug_getRawBlock", json!([height])).await;
        let encoded: Bytes = serde_json::from_value(encoded).unwrap();
        assert_eq!(block["size"], json!(format!("{:#x}", encoded.len())));
        let decoded = Block::<TxEnvelope>::decode(&mut &encoded[..]).unwrap();
        assert_eq!(json!(decoded.header.hash_slow()), block["hash"]);
        assert_eq!(decoded.body.transactions.len(), transactions);
        assert!(decoded.body.withdrawals.is_some(), "an empty list");
    }
}

#[tokio::test]
async fn a_dropped_transaction_has_a_reason() {
    let fixture = Fixture::new(RpcLimits::default());
    let rpc = fixture.rpc();
    let signed = |times: u128| {
        fixture.sign_any(TxEip1559 {
            chain_id: DEV_CHAIN_ID,
            gas_limit: 21_000,
            max_fee_per_gas: times * MAX_FEE,
            max_priority_fee_per_gas: times * 1_000,
            to: TxKind::Call(TARGET),
            ..TxEip1559::default()
        })
    };
    let first = json!([send(&rpc, &signed(1)).await]);
    let before = ok(&rpc, "txpool_dropped", first.clone()).await;
    assert_eq!(before, Value::Null);
    let second = json!([send(&rpc, &signed(2)).await]);
    let replaced = ok(&rpc, "txpool_dropped", first).await;
    assert_eq!(replaced["reason"], "replaced", "{replaced}");
    assert_eq!(ok(&rpc, "txpool_dropped", second).await, Value::Null);
}

#[tokio::test]
async fn simulations_treat_reverts_and_the_highest_nonce_as_geth_does() {
    let fixture = Fixture::new(RpcLimits::default());
    let rpc = fixture.rpc();
    let [from, reverts, logs] = [0xc0, 0xc1, 0xc2].map(Address::repeat_byte);
    let highest = format!("{:#x}", u64::MAX);
    let block = json!({
        "stateOverrides": {
            from.to_string(): { "nonce": highest },
            // Logs twice, then reverts with one byte.
            reverts.to_string(): { "code": "0x5f5fa05f5fa060015ffd" },
            logs.to_string(): { "code": "0x5f5fa0" },
        },
        "calls": [{ "from": from, "to": reverts }, { "from": from, "to": logs }],
    });
    let mut options = json!({ "blockStateCalls": [block], "returnFullTransactions": true });
    let blocks = ok(&rpc, "eth_simulateV1", json!([options])).await;
    let (calls, transactions) = (&blocks[0]["calls"], &blocks[0]["transactions"]);
    assert_eq!(calls[0]["returnData"], "0x");
    assert_eq!(calls[0]["error"]["data"], "0x00");
    assert_eq!(calls[1]["logs"][0]["logIndex"], "0x2");
    assert_eq!(transactions[0]["nonce"], highest);
    assert_eq!(transactions[1]["nonce"], "0x0");

    options["validation"] = json!(true);
    options["blockStateCalls"][0]["blockOverrides"] = json!({ "baseFeePerGas": "0x0" });
    let (_, message) = err(&rpc, "eth_simulateV1", json!([options])).await;
    assert!(message.contains("nonce has max value"), "{message}");
}
