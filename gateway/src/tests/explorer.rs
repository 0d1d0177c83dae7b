//! The explorer on the gateway's port.

use axum::http::header;

use super::*;

#[tokio::test]
async fn the_root_path_serves_the_block_explorer_to_browsers_and_a_text_banner_to_other_clients() {
    let node = Node::start(1);
    let client = Client::before(&[&node]).await;
    let get = async |path: &str, accepted: &str| {
        let request = client.http.get(format!("{}{path}", client.url));
        let response = request.header(header::ACCEPT, accepted).send().await;
        response.unwrap()
    };

    for (path, media_type) in [
        ("/", "text/html; charset=utf-8"),
        (
            "/dashboard/modules/explorer/standalone.js",
            "text/javascript; charset=utf-8",
        ),
    ] {
        let response = get(path, "text/html,*/*;q=0.8").await;
        assert_eq!(response.headers()[header::CONTENT_TYPE], media_type);
        assert_eq!(
            response.headers()[header::CONTENT_SECURITY_POLICY],
            "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
             base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
        );
    }

    let greeting = get("/", "*/*").await.text().await.unwrap();
    assert!(
        greeting.starts_with("Axolotl JSON-RPC gateway."),
        "{greeting}"
    );
    let missing = get("/dashboard/none.js", "*/*").await;
    assert_eq!(missing.status(), StatusCode::NOT_FOUND);
}

#[tokio::test]
async fn a_foreign_origin_header_is_refused_even_if_it_matches_the_host_header() {
    let node = Node::start(1);
    let client = Client::before(&[&node]).await;
    let call = json!({ "jsonrpc": "2.0", "id": 1, "method": "eth_blockNumber" });

    let rebound = client
        .http
        .post(&client.url)
        .header(header::HOST, "stranger.example:8545")
        .header(header::ORIGIN, "http://stranger.example:8545")
        .body(call.to_string());

    assert_eq!(
        rebound.send().await.unwrap().status(),
        StatusCode::FORBIDDEN
    );
}
