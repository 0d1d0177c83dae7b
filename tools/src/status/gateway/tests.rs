use axolotl_common::registry_api::StatusCheckStrictness;
use axum::{Router, routing::get};
use tokio::net::TcpListener;

use super::*;

/// Probes a ready gateway whose `/status` answers with `code`.
async fn probe(code: StatusCode) -> GatewayStatus {
    let routes = Router::new()
        .route(READINESS_PATH, get(async || "ok"))
        .route(
            "/status",
            get(move || std::future::ready((code, r#"{"warnings":[]}"#))),
        );
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move { axum::serve(listener, routes).await });

    let status = GatewayStatus::at(&url, TlsTrust::System, None, Duration::from_secs(30));
    status.await.unwrap()
}

#[tokio::test]
async fn a_gateway_that_withholds_its_warnings_fails_the_check() {
    assert_eq!(probe(StatusCode::OK).await.fault(), None);

    for code in [StatusCode::UNAUTHORIZED, StatusCode::SERVICE_UNAVAILABLE] {
        let gateway = probe(code).await;
        assert!(gateway.is_ready(), "{code}");

        let fault = gateway.fault().unwrap();
        assert!(fault.fails(StatusCheckStrictness::Check), "{code}");
        assert!(!fault.awaits_choice, "{code}");
    }
}
