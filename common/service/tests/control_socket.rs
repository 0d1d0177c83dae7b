//! What a process logs is changed through its socket. A program of its own: a process starts its log once.
#![allow(clippy::unwrap_used, reason = "a test that fails should say where")]

use std::{fs, os::unix::fs::PermissionsExt, path::Path, time::Duration};

use axolotl_service::{
    control_socket::{LOG_LEVEL, find, serve},
    http_client, telemetry,
};
use axum::{Router, routing::get};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

const DEADLINE: Duration = Duration::from_secs(10);

/// Asks for a filter; returns status and answer.
async fn set(path: &Path, filter: &'static str) -> (u16, String) {
    let client = http_client::builder().unix_socket(path).build().unwrap();
    let put = client.put(format!("http://localhost{LOG_LEVEL}"));
    let answer = put.body(filter).timeout(DEADLINE).send().await.unwrap();
    (answer.status().as_u16(), answer.text().await.unwrap())
}

#[tokio::test]
async fn the_log_filter_changes_while_the_process_runs() {
    let directory = tempfile::tempdir().unwrap();
    // What a killed process left.
    let left = directory.path().join("control.sock");
    drop(std::os::unix::net::UnixListener::bind(&left).unwrap());
    assert!(find(directory.path()).is_err());
    let ending = CancellationToken::new();
    let routes = Router::new().route("/own", get(async || "answer"));
    let serving = serve(directory.path().to_owned(), routes, ending.clone());
    let server = tokio::spawn(serving);
    let begin = Instant::now();
    let path = loop {
        match find(directory.path()) {
            Ok(socket) => break socket.path().to_owned(),
            Err(error) => assert!(begin.elapsed() < DEADLINE, "{error}"),
        }
        tokio::task::yield_now().await;
    };

    let (status, why) = set(&path, "debug").await;
    assert_eq!(
        (status, why),
        (400, telemetry::LogFilterError::NoLog.to_string())
    );
    telemetry::init(telemetry::LogFormat::Text, "", "warn");
    assert!(!tracing::enabled!(tracing::Level::DEBUG));
    assert_eq!(set(&path, "debug\n").await.0, 200);
    assert!(tracing::enabled!(tracing::Level::DEBUG));
    let logs_requests = tracing::enabled!(target: "bollard::docker", tracing::Level::DEBUG);
    assert!(!logs_requests, "they hold secrets");
    assert_eq!(set(&path, "axolotl=loud").await.0, 400);
    assert!(tracing::enabled!(tracing::Level::DEBUG));
    let mode = fs::metadata(&path).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);

    let client = http_client::builder().unix_socket(path.as_path()).build();
    let own = client.unwrap().get("http://localhost/own").send().await;
    assert_eq!(own.unwrap().text().await.unwrap(), "answer");

    ending.cancel();
    timeout(DEADLINE, server).await.unwrap().unwrap();
    assert!(!path.exists());
}
