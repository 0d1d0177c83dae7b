//! Calls and notifications over WebSocket.

use std::{collections::BTreeMap, time::Duration};

use alloy_consensus::TxEip1559;
use alloy_primitives::{B256, Bytes, TxKind};
use axolotl_common::genesis::DEV_CHAIN_ID;
use futures::{SinkExt, StreamExt};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};
use tokio_tungstenite::{
    MaybeTlsStream, WebSocketStream, connect_async,
    tungstenite::{
        Error, Message,
        client::IntoClientRequest,
        protocol::{CloseFrame, frame::coding::CloseCode},
    },
};

use super::{
    Fixture, MAX_FEE, deploy,
    http::{DEADLINE, Server, read_to_end},
    logger, ok, send,
};
use crate::RpcLimits;

const TOPIC: B256 = B256::repeat_byte(0x77);

struct Client(WebSocketStream<MaybeTlsStream<TcpStream>>);

impl Client {
    async fn connect(server: &Server) -> Self {
        let url = format!("ws://{}/", server.address);
        Self(connect_async(url).await.unwrap().0)
    }

    async fn send(&mut self, body: Value) {
        self.0.send(Message::text(body.to_string())).await.unwrap();
    }

    /// The next message.
    async fn next(&mut self) -> Value {
        match self.next_or_close().await {
            Ok(message) => message,
            Err(close) => panic!("closed: {close:?}"),
        }
    }

    /// The next message, or why there is none.
    async fn next_or_close(&mut self) -> Result<Value, Option<CloseFrame>> {
        loop {
            let next = timeout(DEADLINE, self.0.next()).await;
            match next.expect("a message in time") {
                Some(Ok(Message::Text(text))) => return Ok(serde_json::from_str(&text).unwrap()),
                Some(Ok(Message::Close(frame))) => return Err(frame),
                Some(Ok(_)) => {}
                Some(Err(error)) => panic!("{error}"),
                None => return Err(None),
            }
        }
    }

    /// The result of a call. Notifications must not come before it.
    async fn call(&mut self, method: &str, params: Value) -> Value {
        let call = json!({ "jsonrpc": "2.0", "id": 7, "method": method, "params": params });
        self.send(call).await;
        let answer = self.next().await;
        assert_eq!(answer["id"], 7, "{answer}");
        assert!(answer.get("error").is_none(), "{method}: {answer}");
        answer["result"].clone()
    }

    /// The next notifications, by subscription.
    async fn notified(&mut self, count: usize) -> BTreeMap<String, Vec<Value>> {
        let mut all: BTreeMap<String, Vec<Value>> = BTreeMap::new();
        for _ in 0..count {
            let message = self.next().await;
            assert_eq!(message["method"], "eth_subscription", "{message}");
            let params = &message["params"];
            let id = params["subscription"].as_str().unwrap().to_owned();
            all.entry(id).or_default().push(params["result"].clone());
        }
        all
    }
}

/// A contract that logs whenever it is called.
async fn deployed(fixture: &Fixture) -> TxKind {
    let rpc = fixture.rpc();
    let hash = send(&rpc, &fixture.sign(TxKind::Create, 0, logger(TOPIC))).await;
    fixture.mine();
    let receipt = ok(&rpc, "eth_getTransactionReceipt", json!([hash])).await;
    TxKind::Call(serde_json::from_value(receipt["contractAddress"].clone()).unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_and_notifications_share_a_connection() {
    let server = Server::start(RpcLimits::default());
    let fixture = &server.fixture;
    let contract = deployed(fixture).await;
    let (mut one, mut two) = (
        Client::connect(&server).await,
        Client::connect(&server).await,
    );
    assert_eq!(one.call("eth_blockNumber", json!([])).await, "0x1");
    let call = |id| json!({ "jsonrpc": "2.0", "id": id, "method": "eth_chainId" });
    one.send(json!([call(1), call(2)])).await;
    assert_eq!(one.next().await.as_array().unwrap().len(), 2);
    one.send(json!("no call")).await;
    assert_eq!(one.next().await["error"]["code"], -32600);

    let id = |value: Value| value.as_str().unwrap().to_owned();
    let heads = id(one.call("eth_subscribe", json!(["newHeads"])).await);
    let logs = id(one
        .call("eth_subscribe", json!(["logs", { "topics": [TOPIC] }]))
        .await);
    let hashes = id(one
        .call("eth_subscribe", json!(["newPendingTransactions"]))
        .await);
    let whole = id(one
        .call("eth_subscribe", json!(["newPendingTransactions", true]))
        .await);
    let shared = id(two.call("eth_subscribe", json!(["newHeads"])).await);
    assert_eq!(shared, heads, "the same events, the same bytes");

    let rpc = fixture.rpc();
    let mut sent = Vec::new();
    for _ in 0..2 {
        sent.push(send(&rpc, &fixture.sign(contract, 0, Bytes::new())).await);
    }
    let pending = one.notified(4).await;
    assert_eq!(pending[&hashes], sent);
    let found: Vec<Value> = pending[&whole]
        .iter()
        .map(|tx| tx["hash"].clone())
        .collect();
    assert_eq!(found, sent);

    fixture.mine();
    fixture.mine();
    let events = one.notified(4).await;
    let block = |height| ok(&rpc, "eth_getHeaderByNumber", json!([height]));
    assert_eq!(events[&heads], [block("0x2").await, block("0x3").await]);
    let all = ok(&rpc, "eth_getLogs", json!([{ "fromBlock": "0x2" }])).await;
    assert_eq!(json!(events[&logs]), all);
    assert_eq!(two.notified(2).await[&shared], events[&heads]);

    assert_eq!(one.call("eth_unsubscribe", json!([heads])).await, true);
    fixture.mine();
    assert_eq!(two.notified(1).await.len(), 1);
    assert_eq!(
        one.call("eth_blockNumber", json!([])).await,
        "0x4",
        "no notification before it"
    );

    // The same number again, within one message.
    two.send(json!([
        { "jsonrpc": "2.0", "id": 1, "method": "eth_unsubscribe", "params": [shared] },
        { "jsonrpc": "2.0", "id": 2, "method": "eth_subscribe", "params": ["newHeads"] },
    ]))
    .await;
    assert_eq!(two.next().await[1]["result"], shared);
    fixture.mine();
    assert_eq!(two.notified(1).await.len(), 1);
    let height = two.call("eth_blockNumber", json!([])).await;
    assert_eq!(height, "0x5", "each block is reported once");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscription_continues_after_the_last_event() {
    let server = Server::start(RpcLimits {
        max_subscription_lag_blocks: 4,
        ..RpcLimits::default()
    });
    let fixture = &server.fixture;
    let contract = deployed(fixture).await;
    let rpc = fixture.rpc();
    for _ in 0..3 {
        for _ in 0..3 {
            send(&rpc, &fixture.sign(contract, 0, Bytes::new())).await;
        }
        fixture.mine();
    }
    let all = ok(&rpc, "eth_getLogs", json!([{ "fromBlock": "0x2" }])).await;
    let all = all.as_array().unwrap();
    assert_eq!(all.len(), 9);
    for known in 0..9 {
        let mut client = Client::connect(&server).await;
        let place = &all[known];
        let after = json!({ "blockHash": place["blockHash"], "logIndex": place["logIndex"] });
        let id = client
            .call("eth_subscribe", json!(["logs", {}, after]))
            .await;
        if known < 8 {
            let missed = client.notified(8 - known).await;
            assert_eq!(
                missed[id.as_str().unwrap()],
                all[known + 1..],
                "after log {known}"
            );
        }
        assert_eq!(
            client.call("eth_chainId", json!([])).await,
            "0x1e61",
            "nothing else"
        );
    }
    let mut client = Client::connect(&server).await;
    let after = json!({ "blockHash": all[0]["blockHash"] });
    let id = client
        .call("eth_subscribe", json!(["newHeads", after]))
        .await;
    let heads = &client.notified(2).await[id.as_str().unwrap()];
    assert_eq!(
        (&heads[0]["number"], &heads[1]["number"]),
        (&json!("0x3"), &json!("0x4"))
    );

    let genesis = ok(&rpc, "eth_getBlockByNumber", json!(["0x0", false])).await["hash"].clone();
    let params = json!(["logs", {}, { "blockHash": genesis }]);
    client
        .send(json!({ "jsonrpc": "2.0", "id": 1, "method": "eth_subscribe", "params": params }))
        .await;
    let refused = client.next().await;
    assert_eq!(refused["error"]["code"], -32005, "{refused}");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_falls_behind_is_closed_with_the_reason() {
    let server = Server::start(RpcLimits {
        max_subscription_lag_blocks: 2,
        ..RpcLimits::default()
    });
    let fixture = &server.fixture;
    let rpc = fixture.rpc();
    // Logs a megabyte: PUSH3 size, PUSH0, LOG0.
    let code = deploy(&[0x62, 0x10, 0, 0, 0x5f, 0xa0]);
    let address = fixture.account.address().create(0);
    send(&rpc, &fixture.sign(TxKind::Create, 0, code)).await;
    fixture.mine();
    let mut client = Client::connect(&server).await;
    client.call("eth_subscribe", json!(["logs", {}])).await;
    // More than the buffers of a connection take.
    let blocks = 20;
    for _ in 0..blocks {
        let raw = fixture.sign_any(TxEip1559 {
            chain_id: DEV_CHAIN_ID,
            nonce: fixture.next_nonce(),
            gas_limit: 16_000_000,
            max_fee_per_gas: MAX_FEE,
            to: TxKind::Call(address),
            ..TxEip1559::default()
        });
        send(&rpc, &raw).await;
        fixture.mine();
    }
    let mut received = 0;
    let close = loop {
        match client.next_or_close().await {
            Ok(_) => received += 1,
            Err(close) => break close.expect("a reason"),
        }
    };
    assert!(received < blocks, "it had all {blocks}");
    assert_eq!(close.code, CloseCode::Policy);
    assert!(close.reason.starts_with("too slow: "), "{}", close.reason);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_close_cleanly_and_unlisted_origins_are_refused() {
    let limits = RpcLimits {
        max_websockets: 1,
        websocket_ping_interval: Duration::from_millis(200),
        ..RpcLimits::default()
    };
    let server = Server::start(limits);
    let url = format!("ws://{}/", server.address);
    let refused = async |origin: Option<&str>| {
        let mut request = url.as_str().into_client_request().unwrap();
        if let Some(origin) = origin {
            request
                .headers_mut()
                .insert("origin", origin.parse().unwrap());
        }
        match connect_async(request).await {
            Err(Error::Http(response)) => response.status().as_u16(),
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(refused(Some("https://app.example")).await, 403);

    // It sends nothing, not even answers to pings, and holds the only place.
    let mut silent = server.connect().await;
    let hello = "GET / HTTP/1.1\r\nhost: x\r\nconnection: upgrade\r\nupgrade: websocket\r\n\
                 sec-websocket-version: 13\r\nsec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n";
    silent.write_all(hello.as_bytes()).await.unwrap();
    let mut first = [0; 12];
    silent.read_exact(&mut first).await.unwrap();
    assert_eq!(&first, b"HTTP/1.1 101");
    assert_eq!(refused(None).await, 503);
    let end = read_to_end(&mut silent).await;
    assert!(end.ends_with("no answer to a ping"), "{end:?}");

    drop(silent);
    let mut client = loop {
        match connect_async(&url).await {
            Ok((stream, _)) => break Client(stream),
            // The place of the other is not free yet.
            Err(Error::Http(_)) => tokio::task::yield_now().await,
            Err(error) => panic!("{error}"),
        }
    };
    assert_eq!(client.call("eth_chainId", json!([])).await, "0x1e61");
    server.shutdown.cancel();
    let close = client.next_or_close().await.unwrap_err().expect("a reason");
    assert_eq!(close.code, CloseCode::Away);
    server.stop().await;
}
