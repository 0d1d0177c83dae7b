//! Which responses cost a client its connection.

use std::net::SocketAddr;

use axum::{
    Router,
    extract::{ConnectInfo, Path},
    routing::get,
};
use tokio::net::TcpListener;

use super::*;
use crate::{
    http_client::builder,
    registry_urls::{RegistryUrls, ReplicaRetryPolicy},
};

const TIMEOUT: Duration = Duration::from_secs(20);

/// Starts a server that responds with the status in the path, and names the caller's address.
async fn server() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let respond = async |Path(status): Path<u16>, ConnectInfo(caller): ConnectInfo<SocketAddr>| {
        let status = StatusCode::from_u16(status).unwrap();
        (status, [("caller", caller.to_string())])
    };

    let routes = Router::new().route("/{status}", get(respond));
    let service = routes.into_make_service_with_connect_info::<SocketAddr>();
    tokio::spawn(axum::serve(listener, service).into_future());
    url
}

fn client() -> RenewableClient {
    RenewableClient::new(|| builder().no_proxy().build()).unwrap()
}

/// Asks for a response with this status, and returns the address of the connection that got it.
async fn connection_of(http: &RenewableClient, url: &str, status: u16) -> String {
    let request = http.current().get(format!("{url}/{status}"));
    let response = http.send(request).await.unwrap();
    response.headers()["caller"].to_str().unwrap().to_owned()
}

#[tokio::test]
async fn a_connection_is_kept_only_while_its_server_serves() {
    let url = server().await;
    for (status, is_kept) in [
        (200, true),
        (304, true),
        (429, true),
        (404, false),
        (502, false),
        (503, false),
    ] {
        let http = client();
        let first = connection_of(&http, &url, status).await;
        let second = connection_of(&http, &url, 200).await;
        assert_eq!(first == second, is_kept, "{status}");
    }
}

#[tokio::test]
async fn a_failure_leaves_separate_connections_alone() {
    let url = server().await;
    let failing = client();
    let working = failing.with_own_connections();

    let first = connection_of(&working, &url, 200).await;
    connection_of(&failing, &url, 502).await;
    assert_eq!(connection_of(&working, &url, 200).await, first);
}

#[tokio::test]
async fn a_registry_behind_a_failing_proxy_is_called_on_a_new_connection() {
    let urls: RegistryUrls = server().await.parse().unwrap();
    let http = client();
    let call = async || {
        let request = |url: &str| http.current().get(format!("{url}/502"));
        let sent = urls.send(&http, ReplicaRetryPolicy::OtherUrls, TIMEOUT, request);
        sent.await.unwrap().1.headers()["caller"].clone()
    };

    assert_ne!(call().await, call().await);
}
