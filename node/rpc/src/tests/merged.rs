//! The reads of several clients in one batch.

use std::time::Duration;

use alloy_primitives::Address;
use axolotl_jsonrpc::merged::MERGED_HEADER;
use axolotl_service::http_client;
use serde_json::{Value, json};

use super::{
    Fixture,
    http::{DEADLINE, Server},
};
use crate::RpcLimits;

fn call(method: &str, params: Value) -> Value {
    json!({ "jsonrpc": "2.0", "id": 1, "method": method, "params": params })
}

fn running(code: &str) -> Value {
    let to = Address::repeat_byte(0x42);
    call(
        "eth_call",
        json!([{ "to": to }, "latest", { to.to_string(): { "code": code } }]),
    )
}

async fn post(server: &Server, body: &Value) -> Value {
    let client = http_client::builder().no_proxy().build().unwrap();
    let request = client.post(format!("http://{}/", server.address));
    let request = request.header(MERGED_HEADER, "1").timeout(DEADLINE);
    let response = request.body(body.to_string()).send().await.unwrap();
    assert!(response.headers().contains_key(MERGED_HEADER));
    serde_json::from_str(&response.text().await.unwrap()).unwrap()
}

#[tokio::test]
async fn a_merged_batch_answers_cheap_reads_as_usual_and_returns_uncounted_nulls_for_the_rest() {
    let mut fixture = Fixture::new(RpcLimits {
        merged_batch_timeout: DEADLINE,
        merged_call_timeout: DEADLINE,
        ..RpcLimits::default()
    });
    fixture.context.access.allowed_methods = "eth_call,eth_getBalance,eth_newBlockFilter"
        .parse()
        .unwrap();
    let server = Server::of(fixture);
    let deferred = [
        // Returns 64 KiB, and reverts with as much.
        running("0x620100005ff3"),
        running("0x620100005ffd"),
        call("eth_call", json!([])),
        // Not allowed.
        call("eth_chainId", json!([])),
        // Has an effect.
        call("eth_newBlockFilter", json!([])),
        json!(7),
    ];
    let answered = [
        running("0x60205ff3"),
        running("0x60205ffd"),
        call("eth_getBalance", json!([server.fixture.account.address()])),
    ];
    let batch: Value = deferred.iter().chain(&answered).cloned().collect();
    let answers = post(&server, &batch).await;
    let load = server
        .fixture
        .context
        .metrics
        .reads()
        .take(Duration::from_secs(1));
    assert_eq!(load.unwrap().calls_per_second, 3);
    let mut expected = vec![Value::Null; deferred.len()];
    for one in &answered {
        expected.push(post(&server, one).await);
    }
    assert_eq!(answers, json!(expected));
    server.stop().await;
}

#[tokio::test]
async fn a_slow_call_in_a_merged_batch_times_out_and_the_next_is_still_answered() {
    let server = Server::start(RpcLimits {
        call_timeout: DEADLINE,
        merged_batch_timeout: DEADLINE,
        merged_call_timeout: Duration::from_secs(1),
        call_gas_cap: 1 << 50,
        ..RpcLimits::default()
    });
    let batch = json!([running("0x5b5f56"), running("0x00")]);
    let answers = post(&server, &batch).await;
    assert_eq!(
        answers,
        json!([null, { "jsonrpc": "2.0", "id": 1, "result": "0x" }])
    );
    server.stop().await;
}
