use tokio::net::TcpListener;
use tokio_tungstenite::{
    accept_async,
    tungstenite::protocol::{CloseFrame, frame::coding::CloseCode},
};

use super::*;

/// Starts a node that answers subscriptions, sends these events, and closes the connection.
async fn node(answer: Value, events: Vec<Value>) -> JsonRpcEndpoint {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        let (stream, _) = listener.accept().await.unwrap();
        let mut socket = accept_async(stream).await.unwrap();
        let calls = socket.next().await.unwrap().unwrap();
        assert!(calls.to_text().unwrap().contains("newHeads"), "{calls}");
        socket
            .send(Message::text(answer.to_string()))
            .await
            .unwrap();
        for event in events {
            let params = json!({ "subscription": "0x1", "result": event });
            let frame = json!({ "jsonrpc": "2.0", "method": "eth_subscription", "params": params });
            socket.send(Message::text(frame.to_string())).await.unwrap();
        }
        let reason = CloseFrame {
            code: CloseCode::Policy,
            reason: "too slow".into(),
        };
        socket.close(Some(reason)).await.unwrap();
        while let Some(Ok(_)) = socket.next().await {}
    });
    JsonRpcEndpoint { url, token: None }
}

fn head(height: u64) -> Value {
    json!({ "number": U64::from(height), "hash": B256::ZERO, "extraData": "0x" })
}

fn log(height: u64, index: u64) -> Value {
    json!({ "blockNumber": U64::from(height), "logIndex": U64::from(index), "topics": [] })
}

#[tokio::test]
async fn missing_and_repeated_events_are_counted_and_the_close_reason_is_kept() {
    let both = json!([{ "id": 1, "result": "0x1" }, { "id": 2, "result": "0x2" }]);
    let events = vec![
        head(6),
        log(7, 0),
        log(7, 1),
        head(7),
        head(7),
        log(7, 1),
        // Block 8, which has a log, is missing, and the first log of block 9.
        log(9, 1),
        head(9),
    ];
    let (socket, url) = open(node(both, events).await, B256::ZERO).await.unwrap();
    let arrivals = Arc::new(BlockArrivals::default());
    arrivals.start_at(7);
    let (_end, until) = watch::channel(u64::MAX);
    let received = receive(
        socket,
        url,
        SubscriberTally::after(5),
        Arc::clone(&arrivals),
        until,
    );
    let (tally, reason) = received.await;
    assert_eq!(
        (
            tally.notification_count,
            tally.repeated_or_reordered_count,
            tally.last_head_height
        ),
        (8, 2, 9)
    );
    let logs = [0, 0, 2, 3, 5, 5, 6];
    assert_eq!(tally.missing(9, &logs), 3);
    assert_eq!(tally.missing(11, &logs), 3 + 2 + 1, "what came later, too");
    assert_eq!(reason.unwrap().to_string(), "too slow (code 1008)");
    assert!(arrivals.percentiles().is_some());
}

#[tokio::test]
async fn a_subscriber_ends_with_the_last_block() {
    let both = json!([{ "id": 1, "result": "0x1" }, { "id": 2, "result": "0x2" }]);
    let node = node(both, vec![log(1, 0), head(1), head(2), head(3)]).await;
    let (socket, url) = open(node, B256::ZERO).await.unwrap();
    let (_end, until) = watch::channel(2);
    let (tally, reason) = receive(
        socket,
        url,
        SubscriberTally::after(0),
        Arc::default(),
        until,
    )
    .await;
    assert_eq!((tally.last_head_height, reason), (2, None));
    assert_eq!(tally.missing(2, &[0, 1, 1]), 0);
}

#[tokio::test]
async fn a_refused_subscription_is_an_error() {
    let refused = json!([
        { "id": 1, "error": { "code": -32000, "message": "unknown block" } },
        { "id": 2, "result": "0x2" },
    ]);
    let error = open(node(refused, Vec::new()).await, B256::ZERO).await;
    let error = format!("{:#}", error.unwrap_err());
    assert!(error.contains("unknown block"), "{error}");
}
