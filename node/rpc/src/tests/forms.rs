//! Every method: the form of its answers on a chain with varied content, and what it says to wrong parameters.

use std::{collections::BTreeSet, sync::Arc};

use alloy_consensus::{TxEip2930, TxEip7702, TxLegacy};
use alloy_eips::{
    eip2930::{AccessList, AccessListItem},
    eip7702::Authorization,
};
use alloy_primitives::{Address, B256, Bytes, TxKind, U256, keccak256};
use alloy_signer::SignerSync;
use alloy_signer_local::PrivateKeySigner;
use axolotl_chain::StorageOptions;
use axolotl_common::genesis::DEV_CHAIN_ID;
use axolotl_jsonrpc::subscriptions::Subscriber;
use serde_json::{Value, json};

use super::{Fixture, MAX_FEE, call_from, logger, ok, send};
use crate::{RpcLimits, RpcServerState, call::Caller};

mod blocks;
mod otterscan;
mod rows;
mod shapes;

use blocks::{about_blocks, about_transactions};
use otterscan::about_otterscan;
pub(super) use rows::Row;
use rows::{about_events, about_state, about_the_node};
use shapes::{difference, receipt};

const TOPIC: B256 = B256::repeat_byte(0x77);
const TARGET: Address = Address::repeat_byte(0x42);

/// A chain with transactions of every type, logs, a contract, failures, and a pool.
pub(super) struct Varied {
    pub(super) fixture: Fixture,
    pub(super) rpc: Arc<RpcServerState>,
    pub(super) contract: Address,
    /// An account that delegates to the contract.
    delegated: Address,
    /// Transactions of the blocks.
    pub(super) mined: Vec<Value>,
    /// A transaction of the pool.
    waiting: Value,
    /// A filter for the logs of the second block.
    filter: Value,
}

impl Varied {
    pub(super) async fn new() -> Self {
        let options = StorageOptions {
            should_index_by_address: Some(true),
            ..StorageOptions::default()
        };
        let fixture = Fixture::with(RpcLimits::default(), options);
        let rpc = fixture.rpc();
        let mut mined = vec![
            send(&rpc, &fixture.sign(TxKind::Create, 0, logger(TOPIC))).await,
            send(&rpc, &fixture.sign(TxKind::Call(TARGET), 7, Bytes::new())).await,
            // PUSH0 PUSH0 REVERT
            send(
                &rpc,
                &fixture.sign(TxKind::Create, 0, vec![0x5f, 0x5f, 0xfd].into()),
            )
            .await,
        ];
        fixture.mine();
        let created = ok(&rpc, "eth_getTransactionReceipt", json!([mined[0]])).await;
        let contract: Address = serde_json::from_value(created["contractAddress"].clone()).unwrap();
        let all = json!({ "fromBlock": "0x0", "topics": [TOPIC] });
        let filter = ok(&rpc, "eth_newFilter", json!([all])).await;
        let (to, gas_limit) = (TxKind::Call(contract), 200_000);
        let legacy = |nonce, chain_id| TxLegacy {
            chain_id,
            nonce,
            gas_price: MAX_FEE,
            gas_limit,
            to,
            ..TxLegacy::default()
        };
        let access_list = AccessList(vec![AccessListItem {
            address: TARGET,
            storage_keys: vec![B256::ZERO],
        }]);
        let other = PrivateKeySigner::from_bytes(&B256::repeat_byte(7)).unwrap();
        let authorization = Authorization {
            chain_id: U256::from(DEV_CHAIN_ID),
            address: contract,
            nonce: 0,
        };
        let signature = other.sign_hash_sync(&authorization.signature_hash());
        let authorization = authorization.into_signed(signature.unwrap());
        let raw = [
            fixture.sign_any(legacy(fixture.next_nonce(), Some(DEV_CHAIN_ID))),
            fixture.sign_any(legacy(fixture.next_nonce(), None)),
            fixture.sign_any(TxEip2930 {
                chain_id: DEV_CHAIN_ID,
                nonce: fixture.next_nonce(),
                gas_price: MAX_FEE,
                gas_limit,
                to,
                access_list,
                ..TxEip2930::default()
            }),
            fixture.sign_any(TxEip7702 {
                chain_id: DEV_CHAIN_ID,
                nonce: fixture.next_nonce(),
                gas_limit,
                max_fee_per_gas: MAX_FEE,
                to: contract,
                authorization_list: vec![authorization],
                ..TxEip7702::default()
            }),
        ];
        for raw in &raw {
            mined.push(send(&rpc, raw).await);
        }
        fixture.mine();
        fixture.mine();
        let waiting = send(&rpc, &fixture.sign(TxKind::Call(TARGET), 1, Bytes::new())).await;
        let behind_a_gap = fixture.sign_with_nonce(20, TxKind::Call(TARGET), 1, Bytes::new());
        send(&rpc, &behind_a_gap).await;
        Self {
            rpc,
            fixture,
            contract,
            delegated: other.address(),
            mined,
            waiting,
            filter,
        }
    }
}

/// Every method but one that waits for a block, with calls that are answered.
pub(super) async fn every_row(varied: &Varied, caller: &Caller) -> Vec<Row> {
    let rows = [
        about_the_node(varied),
        about_state(varied),
        about_blocks(varied),
        about_events(varied, caller).await,
        about_transactions(varied),
        about_otterscan(varied),
    ];
    rows.into_iter().flatten().collect()
}

#[tokio::test]
async fn every_method_returns_the_expected_shape_and_error_codes_for_wrong_parameters() {
    let varied = Varied::new().await;
    let caller = Caller {
        subscriber: Some(Subscriber::default()),
        ..Caller::default()
    };
    let rows = every_row(&varied, &caller).await;
    let (mut faults, mut tried) = (Vec::new(), BTreeSet::new());
    for row in &rows {
        let Row { method, form, .. } = row;
        for params in &row.calls {
            let found = call_from(&varied.rpc, caller.clone(), method, params.clone()).await;
            tried.insert(*method);
            match found {
                Err(error) => faults.push(format!("{method} {params}: {} {error}", error.code())),
                Ok(found) => faults.extend(
                    difference(&found, form, "").map(|why| format!("{method} {params}: {why}")),
                ),
            }
        }
        let too_many = (json!(vec![Value::Null; 9]), -32602);
        for (params, code) in row.wrong.iter().chain([&too_many]) {
            let found = call_from(&varied.rpc, caller.clone(), method, params.clone()).await;
            match found {
                Err(error) if error.code() == *code => {}
                other => faults.push(format!("{method} {params}: {other:?} instead of {code}")),
            }
        }
    }

    // This one answers when its transaction is in a block.
    let raw = varied.fixture.sign(TxKind::Call(TARGET), 3, Bytes::new());
    let sent = ok(&varied.rpc, "eth_sendRawTransactionSync", json!([raw]));
    let mine = async {
        let hash = keccak256(&raw);
        while varied.fixture.context.txpool.get(&hash).is_none() {
            tokio::task::yield_now().await;
        }
        varied.fixture.mine();
    };
    let (found, ()) = tokio::join!(sent, mine);
    faults.extend(difference(&found, &receipt(), "eth_sendRawTransactionSync"));
    tried.insert("eth_sendRawTransactionSync");
    assert!(
        faults.is_empty(),
        "{} faults:\n{}",
        faults.len(),
        faults.join("\n")
    );

    let dispatched = in_quotes(include_str!("../dispatch.rs"));
    let tried = tried.into_iter().map(str::to_owned).collect();
    assert_eq!(dispatched, tried, "methods and their rows here");
}

/// Names of methods that a source has in quotes.
fn in_quotes(source: &str) -> BTreeSet<String> {
    let words = source.split('"').skip(1).step_by(2);
    let is_name = |word: &&str| {
        word.split_once('_').is_some_and(|(space, name)| {
            !space.is_empty()
                && !name.is_empty()
                && word.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_')
        })
    };
    words.filter(is_name).map(str::to_owned).collect()
}

/// The table in the documentation: each method once, with what it lacks, and with a test that exists.
#[test]
fn the_documentation_lists_every_method_and_its_test() {
    let root = std::path::Path::new("../..");
    let read = |path: &str| std::fs::read_to_string(root.join(path)).expect(path);
    let sources: String = [
        "calls",
        "followers",
        "forms",
        "methods",
        "otterscan",
        "pool",
        "traces",
        "websocket",
    ]
    .iter()
    .map(|name| read(&format!("node/rpc/src/tests/{name}.rs")))
    .collect();
    let page = read("docs/json-rpc.md");
    let mut listed = BTreeSet::new();
    for line in page.lines().filter(|line| line.starts_with("| `")) {
        let cells: Vec<&str> = line.trim_matches('|').split('|').map(str::trim).collect();
        let [names, support, _, test] = cells[..] else {
            panic!("a row with other columns: {line}");
        };
        if support == "none" {
            continue;
        }
        assert!(["full", "partial"].contains(&support), "{line}");
        let test = test.trim_matches('`');
        assert!(
            sources.contains(&format!("fn {test}(")),
            "no such test: {line}"
        );
        for name in names.split(", ") {
            let name = name.trim_matches('`').to_owned();
            assert!(listed.insert(name), "a method is there twice: {line}");
        }
    }
    assert_eq!(listed, in_quotes(include_str!("../dispatch.rs")));
}
