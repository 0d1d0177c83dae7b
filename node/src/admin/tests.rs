use axum::http::{HeaderMap, HeaderValue};
use futures::FutureExt;

use super::*;

#[test]
fn a_browser_request_with_a_public_host_name_is_refused() {
    for (host, is_browser, is_refused) in [
        ("evil.example:8080", true, true),
        ("127.0.0.1.evil.example", true, true),
        ("node1:8080", true, false),
        ("10.0.0.7:8080", true, false),
        ("[::1]:8080", true, false),
        // Prometheus and others run no pages.
        ("node1.example:8080", false, false),
    ] {
        let mut headers = HeaderMap::new();
        headers.insert(header::HOST, HeaderValue::from_static(host));
        if is_browser {
            let language = HeaderValue::from_static("vi");
            headers.insert(header::ACCEPT_LANGUAGE, language);
        }
        assert_eq!(is_for_foreign_page(&headers), is_refused, "{host}");
    }
}

#[tokio::test]
async fn the_api_reference_lists_every_route() {
    let (_starting, readiness) = watch::channel(Readiness::Ready);
    let routes = router(
        readiness,
        Arc::new(|| None),
        Arc::new(String::new),
        None,
        RefusalRecorder::default(),
        Audience::default(),
    );
    let listener = tokio::net::TcpListener::bind(("127.0.0.1", 0)).await;
    let listener = listener.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move { axum::serve(listener, routes).await });
    let http = axolotl_service::http_client::builder().no_proxy().build();
    let http = http.unwrap();
    let get = async |path: &str| http.get(format!("{url}{path}")).send().await.unwrap();

    let page = get("/docs").await.text().await.unwrap();
    let document: serde_json::Value = get("/openapi.json").await.json().await.unwrap();
    let calls = document["paths"].as_object().unwrap();
    assert_eq!(calls.len(), 6, "{document}");
    for path in calls.keys() {
        assert!(page.contains(&format!("GET {path}<")), "{path}: {page}");
        assert_ne!(get(path).await.status(), StatusCode::NOT_FOUND, "{path}");
    }
    let status = &document["components"]["schemas"]["NodeSelfStatus"];
    assert!(status["properties"]["height"].is_object(), "{status}");
}

#[test]
fn a_node_whose_runtime_hangs_is_not_live() {
    // It runs tasks only inside `block_on`.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .build()
        .unwrap();
    let mut probe = Box::pin(livez(State(AdminState {
        readiness: watch::channel(Readiness::Ready).1,
        status: Arc::new(|| None),
        metrics: Arc::new(String::new),
        main_runtime: runtime.handle().clone(),
    })));
    assert_eq!(probe.as_mut().now_or_never(), None);
    assert_eq!(runtime.block_on(probe), "ok\n");
}
