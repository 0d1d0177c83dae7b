//! The forms of answers.

use serde_json::{Value, json};

/// Compares a value with a form, and returns where and how it differs.
///
/// A form is a list of one form for all items; an object whose members must all be there and no others, but for names that
/// end with `?`, while `*` stands for any name; or the names of kinds of values, separated by `|`.
pub(super) fn difference(value: &Value, form: &Value, path: &str) -> Option<String> {
    match (value, form) {
        (Value::Array(items), Value::Array(form)) => items
            .iter()
            .enumerate()
            .find_map(|(i, item)| difference(item, form.first()?, &format!("{path}[{i}]"))),
        (Value::Object(members), Value::Object(form)) => {
            let named = |name: &str| {
                let known = form.get(name).or_else(|| form.get(&format!("{name}?")));
                known.or_else(|| form.get("*"))
            };
            let wrong = members.iter().find_map(|(name, member)| match named(name) {
                Some(form) => difference(member, form, &format!("{path}.{name}")),
                None => Some(format!("{path}.{name}: {member} is not expected")),
            });
            let needed = |name: &&String| !name.ends_with('?') && *name != "*";
            wrong.or_else(|| {
                let mut needed = form.keys().filter(needed);
                let missing = needed.find(|name| !members.contains_key(*name))?;
                Some(format!("{path}.{missing} is missing"))
            })
        }
        (_, Value::String(kinds)) if kinds.split('|').any(|kind| is(value, kind)) => None,
        _ => Some(format!("{path}: {value} is not {form}")),
    }
}

/// Returns whether a value is of a kind, in the encodings of execution-apis.
fn is(value: &Value, kind: &str) -> bool {
    let digits = value.as_str().and_then(|text| text.strip_prefix("0x"));
    let digits = digits.filter(|digits| digits.bytes().all(|b| b.is_ascii_hexdigit()));
    let bytes = |count: usize| digits.is_some_and(|digits| digits.len() == 2 * count);
    match kind {
        "quantity" => digits.is_some_and(|d| d == "0" || !(d.is_empty() || d.starts_with('0'))),
        "data" => digits.is_some_and(|digits| digits.len() % 2 == 0),
        "address" => bytes(20),
        "hash" => bytes(32),
        "bloom" => bytes(256),
        "nonce" => bytes(8),
        "text" => value.is_string(),
        "number" => value.is_number(),
        "bool" => value.is_boolean(),
        "object" => value.is_object(),
        "null" => value.is_null(),
        other => panic!("no such kind: {other}"),
    }
}

/// One form with members of another.
pub(super) fn with(mut form: Value, more: Value) -> Value {
    if let (Value::Object(form), Value::Object(more)) = (&mut form, more) {
        form.extend(more);
    }
    form
}

pub(super) fn access_list() -> Value {
    json!([{ "address": "address", "storageKeys": ["hash"] }])
}

/// A transaction without its place.
pub(super) fn unplaced() -> Value {
    json!({
        "type": "quantity", "hash": "hash", "nonce": "quantity", "gas": "quantity", "value": "quantity",
        "input": "data", "to": "address|null", "r": "quantity", "s": "quantity", "v": "quantity",
        "yParity?": "quantity", "chainId?": "quantity", "gasPrice?": "quantity",
        "maxFeePerGas?": "quantity", "maxPriorityFeePerGas?": "quantity", "accessList?": access_list(),
        "authorizationList?": [{
            "chainId": "quantity", "address": "address", "nonce": "quantity",
            "yParity": "quantity", "r": "quantity", "s": "quantity",
        }],
    })
}

pub(super) fn transaction() -> Value {
    let place = json!({
        "from": "address", "gasPrice": "quantity", "blockHash": "hash", "blockNumber": "quantity",
        "transactionIndex": "quantity", "blockTimestamp": "quantity",
    });
    with(unplaced(), place)
}

pub(super) fn pending() -> Value {
    let place = json!({
        "from": "address", "gasPrice": "quantity", "blockHash": "null", "blockNumber": "null",
        "transactionIndex": "null", "blockTimestamp?": "null",
    });
    with(unplaced(), place)
}

pub(super) fn log() -> Value {
    json!({
        "address": "address", "topics": ["hash"], "data": "data", "blockHash": "hash",
        "blockNumber": "quantity", "blockTimestamp": "quantity", "transactionHash": "hash",
        "transactionIndex": "quantity", "logIndex": "quantity", "removed": "bool",
    })
}

pub(super) fn receipt() -> Value {
    json!({
        "type": "quantity", "status": "quantity", "cumulativeGasUsed": "quantity", "logs": [log()],
        "logsBloom": "bloom", "transactionHash": "hash", "transactionIndex": "quantity",
        "blockHash": "hash", "blockNumber": "quantity", "gasUsed": "quantity",
        "effectiveGasPrice": "quantity", "from": "address", "to": "address|null",
        "contractAddress": "address|null", "revertReason?": "data",
    })
}

pub(super) fn header() -> Value {
    json!({
        "hash": "hash", "parentHash": "hash", "sha3Uncles": "hash", "miner": "address",
        "stateRoot": "hash", "transactionsRoot": "hash", "receiptsRoot": "hash", "logsBloom": "bloom",
        "difficulty": "quantity", "number": "quantity", "gasLimit": "quantity", "gasUsed": "quantity",
        "timestamp": "quantity", "extraData": "data", "mixHash": "hash", "nonce": "nonce",
        "baseFeePerGas": "quantity", "withdrawalsRoot": "hash", "blobGasUsed": "quantity",
        "excessBlobGas": "quantity", "parentBeaconBlockRoot": "hash", "requestsHash": "hash",
    })
}

pub(super) fn block(transaction: Value) -> Value {
    let more = json!({
        "size": "quantity", "transactions": [transaction], "uncles": ["null"], "withdrawals": ["null"],
    });
    with(header(), more)
}

pub(super) fn steps() -> Value {
    json!({
        "gas": "number", "failed": "bool", "returnValue": "data",
        "structLogs": [{
            "pc": "number", "op": "text", "gas": "number", "gasCost": "number", "depth": "number",
            "stack": ["quantity"], "refund?": "number", "storage?": { "*": "text" }, "error?": "text",
        }],
    })
}

pub(super) fn flat() -> Value {
    json!([{
        "action": "object", "blockHash": "hash", "blockNumber": "number", "result?": "object|null",
        "error?": "text", "subtraces": "number", "traceAddress": ["number"], "transactionHash": "hash",
        "transactionPosition": "number", "type": "text",
    }])
}

pub(super) fn replayed() -> Value {
    json!({
        "output": "data", "stateDiff": "object|null", "vmTrace": "null",
        "trace": [{
            "action": "object", "result?": "object|null", "error?": "text", "subtraces": "number",
            "traceAddress": ["number"], "type": "text",
        }],
    })
}

pub(super) fn account_range() -> Value {
    json!({
        "root": "text", "next?": "hash",
        "accounts": { "*": {
            "balance": "text", "nonce": "number", "root": "hash", "codeHash": "hash", "key": "hash",
            "code?": "data",
        } },
    })
}
