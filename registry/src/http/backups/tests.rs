use axolotl_common::{KeyPair, Signature};
use axum::{Router, routing::get};
use tokio::net::{TcpListener, TcpSocket};

use super::*;

#[tokio::test]
async fn a_node_is_asked_at_its_next_address_if_one_does_not_answer() {
    // Bound without listening: it refuses connections, and no other test gets its port.
    let closed = TcpSocket::new_v4().unwrap();
    closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let dead = format!("http://{}", closed.local_addr().unwrap());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let alive = format!("http://{}", listener.local_addr().unwrap());
    let router: Router = Router::new().route(SNAPSHOT_PATH, get(|| async { "the chain" }));
    let server = tokio::spawn(async move { axum::serve(listener, router).await });
    let access = BackupHandlerState::new(BackupConfig::default());
    let ticket = SnapshotReadTicket {
        genesis_hash: Hash([7; 32]),
        readable_node_key: KeyPair::from_seed(&[1; 32]).public(),
        issued_at_unix_ms: 1,
        includes_old_blocks: true,
        max_cpu_percent: DEFAULT_CPU_PERCENT,
        authority_appointment: None,
        signature: Signature::MISSING,
    };

    let urls = [dead.clone(), alive.clone()];
    let response = ask(&access, &urls, NodeExportKind::Chain, &ticket)
        .await
        .unwrap();
    assert_eq!(response.text().await.unwrap(), "the chain");

    let urls = [dead, format!("{alive}/elsewhere")];
    let text = ask(&access, &urls, NodeExportKind::Chain, &ticket)
        .await
        .unwrap_err()
        .to_string();
    assert!(text.contains("/elsewhere returned 404 Not Found"), "{text}");
    let text = ask(&access, &urls[..1], NodeExportKind::Chain, &ticket)
        .await
        .unwrap_err()
        .to_string();
    assert!(
        text.contains(&format!("cannot reach {}", urls[0])),
        "{text}"
    );
    server.abort();
}
