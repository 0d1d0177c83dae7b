use std::time::Instant;

use axum::{Json, Router, extract::State, routing::post};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::http_server::{self, ConnectionLimits, ConnectionTable, HttpServer};

const DEADLINE: Duration = Duration::from_secs(20);

/// Refuses the first request.
async fn collect(
    State(requests): State<mpsc::Sender<Value>>,
    Json(request): Json<Value>,
) -> StatusCode {
    let is_first = requests.capacity() == requests.max_capacity();
    requests.send(request).await.unwrap();
    match is_first {
        true => StatusCode::SERVICE_UNAVAILABLE,
        false => StatusCode::OK,
    }
}

#[tokio::test]
async fn spans_reach_the_collector_and_losses_are_counted() {
    let listener = http_server::bind(([127, 0, 0, 1], 0).into()).unwrap();
    let endpoint = format!("http://{}/", listener.local_addr().unwrap());
    let (requests, mut received) = mpsc::channel(16);
    let routes = Router::new()
        .route("/v1/traces", post(collect))
        .with_state(requests);
    let stop = CancellationToken::new();
    let server = HttpServer {
        name: "a collector",
        connections: ConnectionTable::new(ConnectionLimits::total(4)),
        request_head_timeout: DEADLINE,
        write_timeout: DEADLINE,
    };
    tokio::spawn(server.serve(listener, routes, stop.clone()));

    let spans = SpanCollector::new(1.0);
    let (_label, label) = watch::channel("node3");
    let endpoint = super::endpoint(&endpoint).unwrap();
    let exporter = SpanExporter::new(&endpoint, spans.clone(), "axolotl-node", label).unwrap();
    spans.add([1; 32], TraceStage::Rpc, Instant::now());
    let refused = exporter.flush().await.unwrap_err();
    assert!(matches!(refused, SpanExportError::Status(_)), "{refused}");
    assert_eq!(spans.dropped(), 1);

    let hash: [u8; 32] = std::array::from_fn(|place| place as u8);
    spans.add(hash, TraceStage::Rpc, Instant::now());
    spans.add(hash, TraceStage::Commit, Instant::now());
    exporter.flush().await.unwrap();
    assert_eq!(spans.dropped(), 1);
    let mut last = Value::Null;
    for _ in 0..2 {
        let next = tokio::time::timeout(DEADLINE, received.recv()).await;
        last = next.unwrap().unwrap();
    }
    let found = &last["resourceSpans"][0];
    let node = &found["resource"]["attributes"][2]["value"]["stringValue"];
    assert_eq!(node, "node3");
    let found = &found["scopeSpans"][0]["spans"];
    for span in [&found[0], &found[1]] {
        assert_eq!(
            span["traceId"], "000102030405060708090a0b0c0d0e0f",
            "{span}"
        );
    }
    assert_eq!(found[0]["spanId"], "1011121314151617");
    assert_eq!(found[0]["parentSpanId"], Value::Null);
    assert_eq!(found[1]["parentSpanId"], "1011121314151617");
    assert_eq!(found[1]["name"], "commit");
    assert_eq!(found[2], Value::Null);
    stop.cancel();
}
