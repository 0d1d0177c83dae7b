use axolotl_registry_core::types::replicas::EtcdMemberHealth;
use axum::{Json, Router};
use tokio::net::TcpListener;

use super::*;

/// Nothing listens here.
const DOWN: &str = "127.0.0.1:1";

/// Starts a member that gives one response to every call.
async fn member(status: StatusCode, body: Value) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let router = Router::new().fallback(async move || (status, Json(body)));
    tokio::spawn(axum::serve(listener, router).into_future());
    address
}

async fn refusing(code: u32) -> String {
    member(
        StatusCode::BAD_REQUEST,
        json!({"code": code, "message": "no"}),
    )
    .await
}

fn client(endpoints: &[&str]) -> Etcd {
    let address = format!("etcd://{}/test", endpoints.join(","))
        .parse()
        .unwrap();
    Etcd::new(&EtcdSettings {
        address,
        trusted_cas: TlsTrust::System,
        identity: None,
    })
    .unwrap()
}

#[tokio::test]
async fn a_call_fails_over_when_a_member_refuses() {
    let healthy = member(StatusCode::OK, json!({"ID": "7", "TTL": "4"})).await;
    for code in [3, 8, 9, 14] {
        let etcd = client(&[&refusing(code).await, &healthy]);
        assert_eq!(etcd.grant(CALL_TIMEOUT).await, Ok(7), "code {code}");
        assert_eq!(etcd.preferred_endpoint_index.load(Ordering::Relaxed), 1);
    }
}

#[tokio::test]
async fn a_refusal_is_final_only_if_it_applies_to_the_whole_cluster() {
    let (busy, full, invalid) = (refusing(8).await, refusing(8).await, refusing(3).await);
    for (endpoints, is_retryable) in [
        ([&*busy, DOWN], true),
        ([&busy, &full], false),
        ([DOWN, &invalid], false),
    ] {
        let error = client(&endpoints).grant(CALL_TIMEOUT).await.unwrap_err();
        assert_eq!(error.is_retryable(), is_retryable, "{error}");
    }
}

#[tokio::test]
async fn an_unreachable_etcd_member_is_reported_as_down_unless_it_may_be_behind_a_proxy() {
    let listed = |id: &str| json!({"ID": id, "name": id, "clientURLs": [format!("http://{DOWN}")]});
    let body =
        json!({"header": {"member_id": "1"}, "leader": "1", "members": [listed("1"), listed("2")]});
    let first = member(StatusCode::OK, body).await;
    let health = async |endpoints: &[&str]| -> Vec<EtcdMemberHealth> {
        let found = members::probe(&client(endpoints)).await.unwrap();
        found.into_iter().map(|member| member.health).collect()
    };
    use EtcdMemberHealth::{Down, Unknown, Up};
    assert_eq!(health(&[&first]).await, [Up, Unknown]);
    assert!(matches!(
        health(&[&first, DOWN]).await[..],
        [Up, Down { .. }]
    ));
    let removed = "127.0.0.1:2";
    assert!(matches!(
        health(&[&first, DOWN, removed]).await[..],
        [Up, Down { .. }, Down { .. }]
    ));
}
