//! Every method with thousands of wrong parameters, which are the same at every run.

use alloy_primitives::TxKind;
use axolotl_jsonrpc::subscriptions::Subscriber;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};

use super::{
    Fixture, call_from,
    forms::{Row, Varied, every_row},
    ok,
};
use crate::{ErrorKind, RpcError, RpcLimits, call::Caller, fuzzing};

/// Calls of all methods together.
const CALLS: u64 = 10_000;
/// `Internal error` (JSON-RPC 2.0, section 5.1).
const INTERNAL: i64 = -32_603;

/// Returns whether a call failed inside the node. As in geth, `eth_simulateV1` has the same code for invalid transactions that have
/// none of their own; their message gives the reason.
fn is_internal(method: &str, error: &RpcError) -> bool {
    error.code() == INTERNAL && !(method == "eth_simulateV1" && error.message.starts_with("err: "))
}

/// Values that clients send by mistake or on purpose.
fn hostile(known: &Value) -> Vec<Value> {
    let long = format!("0x{}", "ab".repeat(50_000));
    let texts = [
        "",
        "0x",
        "0x0",
        "0x00",
        "0X1",
        " 0x1",
        "1",
        "-0x1",
        "0xg",
        "0xffffffff",
        "0xffffffffffffffff",
        "0x10000000000000000",
        "0xffffffffffffffffffffffffffffffff",
        // A delegation (EIP-7702) without its address.
        "0xef0100",
        // 2^64 seconds.
        "18446744073709551615s1000ms",
        "\u{0}",
        "latest",
        "earliest",
        "pending",
        "safe",
        "finalized",
        long.as_str(),
    ];
    let widest = format!("0x{}", "f".repeat(64));
    let others = json!([
        null, true, -1, 0, 1, 1.5, u64::MAX, 1e308, [], {}, [[]], [null], widest, format!("{widest}f"),
        { "blockNumber": "0x1", "requireCanonical": true }, { "blockNumber": "0x1", "blockHash": widest },
        vec!["0x0"; 5_000], vec![10; 5_000],
    ]);
    let texts = texts.into_iter().map(Value::from);
    let values = [others, known.clone()].into_iter();
    let values = values.flat_map(|list| list.as_array().cloned().unwrap_or_default());
    texts.chain(values).collect()
}

/// Values in `value`, itself included.
fn count(value: &Value) -> usize {
    1 + match value {
        Value::Array(items) => items.iter().map(count).sum::<usize>(),
        Value::Object(members) => members.values().map(count).sum::<usize>(),
        _ => 0,
    }
}

/// Puts `other` in the place of the value that is `place` values after the outermost.
fn replace(value: &mut Value, place: usize, other: &Value) {
    if place == 0 {
        *value = other.clone();
        return;
    }
    let inner: Vec<&mut Value> = match value {
        Value::Array(items) => items.iter_mut().collect(),
        Value::Object(members) => members.values_mut().collect(),
        _ => return,
    };
    let mut left = place - 1;
    for value in inner {
        let values = count(value);
        if left < values {
            return replace(value, left, other);
        }
        left -= values;
    }
}

#[tokio::test]
async fn wrong_parameters_of_any_method_get_an_answer_and_never_an_internal_error() {
    let varied = Varied::new().await;
    let caller = Caller {
        subscriber: Some(Subscriber::default()),
        ..Caller::default()
    };
    let mut rows = every_row(&varied, &caller).await;
    rows.retain(|row| !row.calls.is_empty());
    let block = varied.fixture.context.chain.head().hash;
    let raw = varied.fixture.sign(TxKind::Create, 0, [].into());
    let known = json!([varied.contract, varied.mined[0], block, raw]);
    let hostile = hostile(&known);
    let mut refused = 0;
    for seed in 0..CALLS {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let Row { method, calls, .. } = &rows[random.random_range(0..rows.len())];
        let mut params = calls[random.random_range(0..calls.len())].clone();
        for _ in 0..random.random_range(1..=2) {
            // The list itself stays one, most of the time.
            let place = random.random_range(0..count(&params).max(2));
            replace(
                &mut params,
                place,
                &hostile[random.random_range(0..hostile.len())],
            );
        }
        let answer = call_from(&varied.rpc, caller.clone(), method, params.clone()).await;
        if let Err(error) = answer {
            let shown: String = params.to_string().chars().take(1_000).collect();
            assert!(
                !is_internal(method, &error),
                "seed {seed}: {method} {shown}: {error}"
            );
            refused += 1;
        }
    }
    println!("{refused} of {CALLS} calls refused");
    assert!(refused > CALLS / 10, "only {refused} calls were wrong");
}

#[tokio::test]
async fn no_value_of_an_optional_member_causes_an_internal_error() {
    let varied = Varied::new().await;
    let hostile = hostile(&json!([varied.contract]));
    let mut failures = Vec::new();
    for (method, valid) in fuzzing::calls() {
        ok(&varied.rpc, method, valid.clone()).await;
        for place in 1..count(&valid) {
            for value in &hostile {
                let mut params = valid.clone();
                replace(&mut params, place, value);
                let answer =
                    call_from(&varied.rpc, Caller::default(), method, params.clone()).await;
                if answer.is_err_and(|error| is_internal(method, &error)) {
                    failures.push(format!("{method} {:.2000}", params.to_string()));
                }
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[tokio::test]
async fn parameters_that_would_fill_the_memory_are_not_decoded() {
    let fixture = Fixture::new(RpcLimits::default());
    for empty in [json!({}), json!([])] {
        let params = json!([{ "blockStateCalls": [{ "calls": vec![empty; 20_000] }] }]);
        let answer = call_from(&fixture.rpc(), Caller::default(), "eth_simulateV1", params).await;
        assert_eq!(answer.map_err(|error| error.kind), Err(ErrorKind::Limit));
    }
}
