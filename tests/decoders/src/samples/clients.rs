//! What clients send to nodes and to the gateway.

use alloy_primitives::{Address, B256};
use serde_json::{Value, json};

use super::{BLOCK, text, transaction};

fn call(method: &str, params: Value) -> Value {
    let mut call = json!({ "jsonrpc": "2.0", "id": 1, "method": method });
    call["params"] = params;
    call
}

pub(crate) fn calls() -> Vec<Vec<u8>> {
    let address = Address::repeat_byte(1);
    let logs = json!([{ "fromBlock": "0x1", "address": [address], "topics": [null, []] }]);
    let single = call("eth_getBalance", json!([address, "latest"]));
    let batch = json!([
        call("eth_getLogs", logs),
        call("eth_sendRawTransaction", json!([transaction(0)])),
    ]);
    let others = axolotl_rpc::fuzzing::calls().into_iter();
    let others = others.map(|(method, params)| call(method, params));
    [single, batch]
        .into_iter()
        .chain(others)
        .map(|body| text(&body))
        .collect()
}

pub(crate) fn gateway_calls() -> Vec<Vec<u8>> {
    let account = Address::repeat_byte(1);
    let name = json!([{ "name": "name", "type": "string" }]);
    let mail = json!([
        { "name": "to", "type": "address" }, { "name": "copies", "type": "Person[1][]" },
        { "name": "fee", "type": "int64" }, { "name": "tag", "type": "bytes1" },
    ]);
    let typed = json!({
        "types": { "EIP712Domain": name, "Person": name, "Mail": mail },
        "primaryType": "Mail",
        "domain": { "name": "sample" },
        "message": { "to": account, "copies": [[{ "name": "x" }]], "fee": "-1", "tag": "0x01" },
    });
    let query =
        json!({ "fromBlock": "0x1", "address": account, "topics": [null, [B256::from(BLOCK.0)]] });
    let after = json!({ "blockHash": B256::repeat_byte(2), "logIndex": "0x3" });
    let transfer = json!([{ "from": account, "to": account, "value": "0x1" }]);
    let batch = json!([
        call("eth_getTransactionCount", json!([account, "pending"])),
        call("eth_sendRawTransaction", json!([transaction(0)])),
        call(
            "eth_newFilter",
            json!([{ "address": [account], "topics": [[null]] }])
        ),
    ]);
    let mut samples = calls();
    // The gateway passes the others on unread.
    samples.truncate(2);
    samples.extend([
        text(&batch),
        text(&call("eth_signTypedData_v4", json!([account, typed]))),
        text(&call("eth_sendTransaction", transfer)),
        text(&call("eth_subscribe", json!(["logs", query, after]))),
    ]);
    samples
}

pub(crate) fn faucet() -> Vec<Vec<u8>> {
    vec![text(&json!({ "address": Address::repeat_byte(1) }))]
}
