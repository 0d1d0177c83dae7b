use std::{collections::VecDeque, sync::Arc};

use axum::{Router, body::Bytes, extract::State, http::HeaderMap, routing::post};
use serde_json::{Value, json};
use tokio::{net::TcpListener, sync::Mutex, time::timeout};

use super::*;
use crate::alerts::{
    book::{AlertStatus, Severity},
    message::AlertFormat,
};

/// Longest time for everything.
const DEADLINE: Duration = Duration::from_secs(30);

type Received = (HeaderMap, Bytes);

/// Answers with the given statuses, one after the other, and passes on what it receives.
#[derive(Clone)]
struct Receiver {
    answers: Arc<Mutex<VecDeque<StatusCode>>>,
    received: mpsc::Sender<Received>,
}

async fn take(
    State(receiver): State<Receiver>,
    headers: HeaderMap,
    body: Bytes,
) -> axum::http::StatusCode {
    receiver.received.send((headers, body)).await.unwrap();
    receiver.answers.lock().await.pop_front().unwrap()
}

fn alert(code: &str, status: AlertStatus, severity: Severity) -> Alert {
    Alert {
        status,
        severity,
        code: code.to_owned(),
        node: None,
        message: "text".to_owned(),
    }
}

/// Sends alerts to a receiver with these answers. Returns the messages that it received, whose signatures are checked.
async fn sent(answers: &[StatusCode], alerts: Vec<Alert>) -> Vec<Value> {
    let (received, mut seen) = mpsc::channel(8);
    let receiver = Receiver {
        answers: Arc::new(Mutex::new(answers.iter().copied().collect())),
        received,
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/hook", listener.local_addr().unwrap());
    let router = Router::new()
        .route("/hook", post(take))
        .with_state(receiver);
    let server = tokio::spawn(async move { axum::serve(listener, router).await });

    let secret = "a-secret-of-the-test".parse().unwrap();
    let settings = AlertSettings {
        webhook_url: url.parse().unwrap(),
        signing_secret: Some(secret),
        trusted_cas: Default::default(),
        proxy: None,
        format: AlertFormat::Json,
        min_severity: Severity::Info,
        test_delay_divisor: 1,
    };
    let (queue, queued) = mpsc::channel(8);
    for alert in alerts {
        queue.send(alert).await.unwrap();
    }
    // The sender ends once nothing waits.
    drop(queue);
    let (sender, metrics) = (AlertSender::new(settings.clone()).unwrap(), Metrics::new());
    timeout(DEADLINE, sender.run(queued, &metrics))
        .await
        .unwrap();
    server.abort();

    let mut bodies = Vec::new();
    while let Ok((headers, body)) = seen.try_recv() {
        let secret = settings.signing_secret.as_ref().unwrap();
        let signature = headers[SIGNATURE_HEADER].to_str().unwrap();
        assert_eq!(signature, message::signature(secret, &body));
        bodies.push(serde_json::from_slice(&body).unwrap());
    }
    bodies
}

fn codes(bodies: &[Value]) -> Vec<&Value> {
    bodies.iter().map(|body| &body["code"]).collect()
}

#[tokio::test]
async fn an_alert_is_retried_until_accepted_without_delaying_others() {
    let answers = [
        StatusCode::SERVICE_UNAVAILABLE,
        StatusCode::OK,
        // For good: it is not repeated.
        StatusCode::NOT_FOUND,
        StatusCode::NO_CONTENT,
    ];
    let alerts = ["first", "second", "third"];
    let alerts = alerts.map(|code| alert(code, AlertStatus::Firing, Severity::Warning));
    let bodies = sent(&answers, alerts.into()).await;
    let codes = codes(&bodies);
    assert_eq!(codes, ["first", "second", "third", "first"], "{bodies:?}");
    assert_eq!(bodies[0], bodies[3], "the same id in each attempt");
    assert_ne!(bodies[0]["id"], bodies[1]["id"]);
    assert_eq!(bodies[0]["status"], json!("firing"));
    assert_eq!(bodies[0]["severity"], json!("warning"));
}

#[tokio::test]
async fn the_most_severe_alert_is_sent_first_and_only_the_newest_state_of_each_alert_is_sent() {
    let alerts = vec![
        alert("node_failed", AlertStatus::Firing, Severity::Warning),
        alert("node_failed", AlertStatus::Event, Severity::Warning),
        alert("quorum_lost", AlertStatus::Firing, Severity::Critical),
        alert("node_failed", AlertStatus::Resolved, Severity::Warning),
    ];
    let bodies = sent(&[StatusCode::OK; 3], alerts).await;
    let codes = codes(&bodies);
    assert_eq!(
        codes,
        ["quorum_lost", "node_failed", "node_failed"],
        "{bodies:?}"
    );
    assert_eq!(bodies[1]["status"], json!("event"));
    assert_eq!(bodies[2]["status"], json!("resolved"));
}

#[tokio::test]
async fn the_oldest_of_the_least_severe_alerts_is_dropped_when_the_queue_is_full() {
    let sender = AlertSender::new(AlertSettings {
        webhook_url: "http://127.0.0.1:1/".parse().unwrap(),
        signing_secret: None,
        trusted_cas: Default::default(),
        proxy: None,
        format: AlertFormat::Json,
        min_severity: Severity::Info,
        test_delay_divisor: 1,
    });
    let (sender, metrics, mut waiting) = (sender.unwrap(), Metrics::new(), Vec::new());
    let critical = alert("quorum_lost", AlertStatus::Firing, Severity::Critical);
    sender.add(&mut waiting, critical, &metrics);
    for number in 0..=QUEUE {
        let other = alert(&number.to_string(), AlertStatus::Firing, Severity::Warning);
        sender.add(&mut waiting, other, &metrics);
    }
    assert_eq!(waiting.len(), QUEUE);
    assert_eq!(waiting[0].alert.code, "quorum_lost");
    assert_eq!(waiting[1].alert.code, "2", "the oldest two were dropped");
}

#[tokio::test]
async fn a_delivery_error_does_not_reveal_the_secret_webhook_url() {
    // A port that was free a moment ago: nobody answers there.
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    drop(listener);
    let sender = AlertSender::new(AlertSettings {
        webhook_url: format!("http://{address}/services/T0/SECRET")
            .parse()
            .unwrap(),
        signing_secret: None,
        trusted_cas: Default::default(),
        proxy: None,
        format: AlertFormat::Slack,
        min_severity: Severity::Info,
        test_delay_divisor: 1,
    });
    let error = sender.unwrap().post(Vec::new()).await.unwrap_err();
    assert!(error.is_retryable(), "{error}");
    let shown = format!("{error} {error:?}");
    assert!(!shown.contains("SECRET"), "{shown}");
}
