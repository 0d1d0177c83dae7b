//! Otterscan's API, called as its front end calls it.

use alloy_primitives::hex;
use axolotl_chain::StateHistoryRetention;

use super::*;

const PAYEE: Address = Address::repeat_byte(0x42);
/// Key of the second development account.
const OTHER_KEY: &str = "59c6995e998f97a5a0044966f0945389dc9e86dae88c7a8412f4603b6b78690d";
/// Reverts with the data that it is called with.
const REVERTER: [u8; 7] = hex!("365f5f37365ffd");
/// A custom error with one byte of arguments.
const ERROR: [u8; 5] = hex!("deadbeef01");

fn indexing(state_history: StateHistoryRetention) -> (Fixture, Arc<RpcServerState>) {
    let options = StorageOptions {
        should_index_by_address: Some(true),
        state_history,
        ..StorageOptions::default()
    };
    let fixture = Fixture::with(RpcLimits::default(), options);
    let rpc = fixture.rpc();
    (fixture, rpc)
}

async fn pay(fixture: &Fixture, rpc: &Arc<RpcServerState>, to: Address) -> Value {
    send(rpc, &fixture.sign(TxKind::Call(to), 1, Bytes::new())).await
}

async fn reason(rpc: &Arc<RpcServerState>, method: &str, params: Value) -> Value {
    let error = call(rpc, method, params).await.unwrap_err();
    error.to_json()["data"]["reason"].take()
}

/// Returns one field of each item of a list.
fn column(list: &Value, field: &str) -> Vec<Value> {
    let items = list.as_array().unwrap().iter();
    items.map(|item| item[field].clone()).collect()
}

/// Two blocks: one deploys a factory and a contract that reverts, the next one calls both.
struct Scene {
    reverter: Address,
    factory: Address,
    /// What the factory leaves behind.
    child: Address,
    deployment: Value,
    call: Value,
    failure: Value,
}

impl Scene {
    async fn set(fixture: &Fixture, rpc: &Arc<RpcServerState>) -> Self {
        let from = fixture.account.address();
        let (reverter, factory) = (from.create(0), from.create(1));
        let child_code = deploy(&[0]);
        let code = [
            // CALL with 3 wei.
            format!("5f5f5f5f600373{PAYEE:x}5af150"),
            // CREATE2 with 2 wei.
            format!("6a{}5f525f600b60156002f550", hex::encode(&child_code)),
            // CREATE with 1 wei, of code that destroys itself in favour of its creator.
            "6133ff5f526002601e6001f050".to_owned(),
            // CALL with 4 wei, which reverts; STATICCALL; DELEGATECALL.
            format!("5f5f5f5f600473{reverter:x}5af150"),
            format!("5f5f5f5f73{PAYEE:x}5afa50"),
            format!("5f5f5f5f73{PAYEE:x}5af450"),
        ];
        let code = hex::decode(code.concat()).unwrap();
        send(rpc, &fixture.sign(TxKind::Create, 0, deploy(&REVERTER))).await;
        let deployment = send(rpc, &fixture.sign(TxKind::Create, 0, deploy(&code))).await;
        fixture.mine();
        pay(fixture, rpc, Address::repeat_byte(9)).await;
        let call = send(rpc, &fixture.sign(TxKind::Call(factory), 10, Bytes::new())).await;
        let failure = send(rpc, &fixture.sign(TxKind::Call(reverter), 0, ERROR.into())).await;
        fixture.mine();
        Self {
            reverter,
            factory,
            child: factory.create2_from_code(B256::ZERO, &child_code),
            deployment,
            call,
            failure,
        }
    }
}

#[tokio::test]
async fn otterscan_sees_the_calls_within_a_transaction() {
    let (fixture, rpc) = indexing(StateHistoryRetention::All);
    let scene = Scene::set(&fixture, &rpc).await;
    let (from, factory) = (fixture.account.address(), scene.factory);
    let destroyed = factory.create(2);

    let operation = |kind: u8, from: Address, to: Address, value: &str| json!({ "type": kind, "from": from, "to": to, "value": value });
    let expected = json!([
        operation(0, factory, PAYEE, "0x3"),
        operation(3, factory, scene.child, "0x2"),
        operation(2, factory, destroyed, "0x1"),
        operation(1, destroyed, factory, "0x1"),
    ]);
    let operations =
        async |hash: &Value| ok(&rpc, "ots_getInternalOperations", json!([hash])).await;
    assert_eq!(operations(&scene.call).await, expected);
    assert_eq!(operations(&scene.deployment).await, json!([]));

    let trace = ok(&rpc, "ots_traceTransaction", json!([scene.call])).await;
    let entries = trace.as_array().unwrap().iter();
    let entries =
        entries.map(|entry| ["type", "depth", "from", "to", "value"].map(|field| &entry[field]));
    let expected = json!([
        ["CALL", 0, from, factory, "0xa"],
        ["CALL", 1, factory, PAYEE, "0x3"],
        ["CREATE2", 1, factory, scene.child, "0x2"],
        ["CREATE", 1, factory, destroyed, "0x1"],
        ["SELFDESTRUCT", 2, destroyed, factory, "0x1"],
        ["CALL", 1, factory, scene.reverter, "0x4"],
        ["STATICCALL", 1, factory, PAYEE, null],
        ["DELEGATECALL", 1, factory, PAYEE, null],
    ]);
    assert_eq!(json!(entries.collect::<Vec<_>>()), expected);
    assert_eq!(trace[2]["input"], json!(deploy(&[0])));
    assert_eq!(trace[2]["output"], "0x00");

    let invalid = send(&rpc, &fixture.sign(TxKind::Create, 0, [0xfe].into())).await;
    fixture.mine();
    let trace = ok(&rpc, "ots_traceTransaction", json!([invalid])).await;
    assert_eq!(trace[0]["to"], json!(Address::ZERO));
    for (hash, expected) in [
        (&scene.failure, "0xdeadbeef01"),
        (&scene.deployment, "0x"),
        (&invalid, "0x"),
    ] {
        assert_eq!(
            ok(&rpc, "ots_getTransactionError", json!([hash])).await,
            expected
        );
    }
}

#[tokio::test]
async fn otterscan_reads_blocks_in_pages_from_their_end() {
    let (fixture, rpc) = indexing(StateHistoryRetention::All);
    let scene = Scene::set(&fixture, &rpc).await;
    assert_eq!(ok(&rpc, "ots_getApiLevel", json!([])).await, 8);
    let mut block = ok(&rpc, "eth_getBlockByNumber", json!(["0x2", true])).await;
    let mut receipts = ok(&rpc, "eth_getBlockReceipts", json!(["0x2"])).await;
    for named in [json!(2), json!("latest")] {
        let header = ok(&rpc, "erigon_getHeaderByNumber", json!([named])).await;
        assert_eq!(header["hash"], block["hash"]);
    }

    let mut transactions = block
        .as_object_mut()
        .unwrap()
        .remove("transactions")
        .unwrap();
    block["logsBloom"] = Value::Null;
    block["transactionCount"] = 3.into();
    let mut fees = U256::ZERO;
    for receipt in receipts.as_array_mut().unwrap() {
        let number = |field: &str| receipt[field].as_str().unwrap().parse::<U256>().unwrap();
        fees += number("gasUsed") * number("effectiveGasPrice");
        receipt["logs"] = Value::Null;
        receipt["logsBloom"] = Value::Null;
    }
    let issuance = json!({ "blockReward": "0x0", "uncleReward": "0x0", "issuance": "0x0" });
    let expected = json!({ "block": block, "issuance": issuance, "totalFees": fees });
    assert_eq!(ok(&rpc, "ots_getBlockDetails", json!([2])).await, expected);
    assert_eq!(
        ok(&rpc, "ots_getBlockDetailsByHash", json!([block["hash"]])).await,
        expected
    );

    transactions[2]["input"] = "0xdeadbeef".into();
    for (page, places) in [(0, 1..3), (1, 0..1), (2, 0..0), (u64::MAX, 0..0)] {
        block["transactions"] = transactions.as_array().unwrap()[places.clone()].into();
        let expected =
            json!({ "fullblock": block, "receipts": receipts.as_array().unwrap()[places] });
        assert_eq!(
            ok(&rpc, "ots_getBlockTransactions", json!([2, page, 2])).await,
            expected
        );
    }

    for (address, block, expected) in [
        (scene.child, json!("latest"), true),
        (scene.child, json!(1), false),
        (scene.factory, json!("0x1"), true),
        (PAYEE, json!("latest"), false),
    ] {
        assert_eq!(
            ok(&rpc, "ots_hasCode", json!([address, block])).await,
            expected
        );
    }
}

#[tokio::test]
async fn otterscan_pages_through_a_history_without_splitting_a_block() {
    const BEFORE: &str = "ots_searchTransactionsBefore";
    const AFTER: &str = "ots_searchTransactionsAfter";
    let without = Fixture::new(RpcLimits::default()).rpc();
    assert_eq!(
        reason(&without, BEFORE, json!([PAYEE, 0, 25])).await,
        "no_address_index"
    );

    let (fixture, rpc) = indexing(StateHistoryRetention::All);
    let contract = fixture.account.address().create(0);
    let mut blocks = vec![vec![
        send(&rpc, &fixture.sign(TxKind::Create, 0, logger(B256::ZERO))).await,
    ]];
    fixture.mine();
    for count in [1, 4, 0, 1, 2, 1] {
        pay(&fixture, &rpc, PAYEE).await;
        let mut block = Vec::new();
        for _ in 0..count {
            block.push(pay(&fixture, &rpc, contract).await);
        }
        blocks.push(block);
        // Blocks 1 to 5 are in the store, the others in memory.
        if fixture.mine() == 5 {
            fixture.context.chain.close().unwrap();
        }
    }
    pay(&fixture, &rpc, contract).await;

    // Method, cursor and size; the blocks of the page, and whether it is the first and the last one.
    for (method, cursor, size, shown, first, last) in [
        (BEFORE, 0, 25, 1..8, true, true),
        (BEFORE, 0, 2, 6..8, true, false),
        (BEFORE, 6, 2, 3..6, false, false),
        (BEFORE, 3, 2, 1..3, false, true),
        (BEFORE, 7, 3, 5..7, false, false),
        (BEFORE, 1, 2, 1..1, false, true),
        (BEFORE, u64::MAX, 1, 7..8, false, false),
        (AFTER, 0, 25, 1..8, true, true),
        (AFTER, 0, 3, 1..4, false, true),
        (AFTER, 3, 2, 4..7, false, false),
        (AFTER, 6, 1, 7..8, true, false),
        (AFTER, 7, 1, 1..1, true, false),
        (AFTER, u64::MAX, 1, 1..1, true, false),
    ] {
        let page = ok(&rpc, method, json!([contract, cursor, size])).await;
        let mut expected = blocks[shown.start - 1..shown.end - 1].concat();
        expected.reverse();
        let context = format!("{method} {cursor} {size}");
        assert_eq!(column(&page["txs"], "hash"), expected, "{context}");
        assert_eq!(
            column(&page["receipts"], "transactionHash"),
            expected,
            "{context}"
        );
        assert_eq!(
            json!([page["firstPage"], page["lastPage"]]),
            json!([first, last]),
            "{context}"
        );
    }

    let page = ok(&rpc, BEFORE, json!([contract, 4, 1])).await;
    let hash = json!([blocks[2][3]]);
    let mut receipt = ok(&rpc, "eth_getTransactionReceipt", hash.clone()).await;
    assert_eq!(receipt["logs"][0]["logIndex"], "0x3");
    receipt["timestamp"] = (GENESIS_TIME + 3).into();
    assert_eq!(page["receipts"][0], receipt);
    assert_eq!(
        page["txs"][0],
        ok(&rpc, "eth_getTransactionByHash", hash).await
    );
}

#[tokio::test]
async fn otterscan_finds_nonces_and_creators_in_the_state_or_the_index() {
    const BY_NONCE: &str = "ots_getTransactionBySenderAndNonce";
    const CREATOR: &str = "ots_getContractCreator";
    let (mut fixture, rpc) = indexing(StateHistoryRetention::Blocks(128));
    let scene = Scene::set(&fixture, &rpc).await;
    let from = fixture.account.address();
    let mut sent = vec![(1, scene.deployment.clone()), (3, scene.call.clone())];
    // In two blocks of three the sender only receives.
    let mut other = OTHER_KEY.parse().unwrap();
    for round in 0..6 {
        sent.push((5 + round, pay(&fixture, &rpc, PAYEE).await));
        fixture.mine();
        std::mem::swap(&mut fixture.account, &mut other);
        for nonce in [2 * round, 2 * round + 1] {
            send(
                &rpc,
                &fixture.sign_with_nonce(nonce, TxKind::Call(from), 1, Bytes::new()),
            )
            .await;
            fixture.mine();
        }
        std::mem::swap(&mut fixture.account, &mut other);
    }
    let check = async || {
        for (nonce, hash) in &sent {
            assert_eq!(
                ok(&rpc, BY_NONCE, json!([from, nonce])).await,
                *hash,
                "{nonce}"
            );
        }
        for (sender, nonce) in [(from, 11), (PAYEE, 0), (scene.factory, 1)] {
            assert_eq!(
                ok(&rpc, BY_NONCE, json!([sender, nonce])).await,
                Value::Null
            );
        }
        let expected = json!({ "hash": scene.deployment, "creator": from });
        assert_eq!(ok(&rpc, CREATOR, json!([scene.factory])).await, expected);
        for address in [from, PAYEE, scene.factory.create(2)] {
            assert_eq!(ok(&rpc, CREATOR, json!([address])).await, Value::Null);
        }
    };
    check().await;
    let expected = json!({ "hash": scene.call, "creator": scene.factory });
    assert_eq!(ok(&rpc, CREATOR, json!([scene.child])).await, expected);

    while fixture.mine() < 150 {}
    fixture.context.chain.close().unwrap();
    assert_eq!(fixture.context.chain.oldest_state(), Height(22));
    check().await;
    assert_eq!(
        ok(&rpc, "ots_getTransactionError", json!([scene.failure])).await,
        "0xdeadbeef01"
    );
    for (method, params) in [
        (CREATOR, json!([scene.child])),
        ("ots_traceTransaction", json!([scene.call])),
        ("ots_getInternalOperations", json!([scene.call])),
        ("ots_hasCode", json!([scene.child, 2])),
    ] {
        assert_eq!(
            reason(&rpc, method, params).await,
            "state_not_held",
            "{method}"
        );
    }

    // A long run of blocks in which it only receives hides its last nonce, but not its first ones.
    fixture.account = other;
    for nonce in 12..812 {
        let raw = fixture.sign_with_nonce(nonce, TxKind::Call(from), 1, Bytes::new());
        send(&rpc, &raw).await;
        fixture.mine();
    }
    fixture.context.chain.close().unwrap();
    assert_eq!(ok(&rpc, BY_NONCE, json!([from, 3])).await, scene.call);
    assert_eq!(
        reason(&rpc, BY_NONCE, json!([from, 10])).await,
        "state_not_held"
    );
}

#[tokio::test]
async fn the_issuance_of_a_block_is_what_its_miner_gains() {
    let genesis = json!({ "blockReward": "5", "feeRecipient": PAYEE });
    let fixture = Fixture::of_genesis(RpcLimits::default(), StorageOptions::default(), genesis);
    let rpc = fixture.rpc();
    fixture.mine();
    for (block, reward) in [("0x0", "0x0"), ("0x1", "0x5")] {
        let details = ok(&rpc, "ots_getBlockDetails", json!([block])).await;
        let expected = json!({ "blockReward": reward, "uncleReward": "0x0", "issuance": reward });
        assert_eq!(details["issuance"], expected);
        assert_eq!(
            ok(&rpc, "eth_getBalance", json!([PAYEE, block])).await,
            reward
        );
    }
}
