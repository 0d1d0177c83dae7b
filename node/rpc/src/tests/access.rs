//! Who may call, and what.

use axolotl_service::{audience::Audience, http_client, rpc_access::RpcAccess};
use serde_json::{Value, json};
use tokio_tungstenite::{
    connect_async,
    tungstenite::{Error, client::IntoClientRequest},
};

use super::{Fixture, http::Server};
use crate::RpcLimits;

const TOKEN: &str = "a-token-of-clients";

#[tokio::test]
async fn calls_need_the_bearer_token_and_a_method_on_the_allow_list() {
    let mut fixture = Fixture::new(RpcLimits::default());
    fixture.context.access = RpcAccess {
        token_file: Some(TOKEN.parse().unwrap()),
        allowed_methods: "eth_,net_version".parse().unwrap(),
        ..RpcAccess::default()
    };
    let server = Server::of(fixture);
    let client = http_client::builder().no_proxy().build().unwrap();
    let post = async |token: Option<&str>, method: &str| {
        let call = json!({ "jsonrpc": "2.0", "id": 1, "method": method, "params": [] });
        let request = client.post(format!("http://{}/", server.address));
        let request = match token {
            Some(token) => request.bearer_auth(token),
            None => request,
        };
        let response = request.body(call.to_string()).send().await.unwrap();
        let status = response.status().as_u16();
        let answer: Value = serde_json::from_str(&response.text().await.unwrap()).unwrap();
        (status, answer)
    };
    for (token, code) in [
        (None, "token_missing"),
        (Some("a-token-of-another"), "token_wrong"),
    ] {
        let (status, answer) = post(token, "eth_chainId").await;
        assert_eq!(
            (status, &answer["error"]["data"]["reason"]),
            (401, &code.into())
        );
    }
    for (method, allowed) in [
        ("eth_chainId", true),
        ("net_version", true),
        ("net_listening", false),
        ("debug_getBadBlocks", false),
    ] {
        let (status, answer) = post(Some(TOKEN), method).await;
        assert_eq!(status, 200);
        assert_eq!(
            answer.get("result").is_some(),
            allowed,
            "{method}: {answer}"
        );
        let code = &answer["error"]["code"];
        assert!(allowed || *code == -32601, "{method}: {answer}");
    }

    let open = async |token: Option<&str>| {
        let url = format!("ws://{}/", server.address);
        let mut request = url.into_client_request().unwrap();
        if let Some(token) = token {
            let shown = format!("Bearer {token}").parse().unwrap();
            request.headers_mut().insert("authorization", shown);
        }
        match connect_async(request).await {
            Ok(_) => 101,
            Err(Error::Http(response)) => response.status().as_u16(),
            Err(error) => panic!("{error}"),
        }
    };
    assert_eq!((open(None).await, open(Some(TOKEN)).await), (401, 101));
    server.stop().await;
}

#[tokio::test]
async fn without_a_token_a_real_chain_answers_a_local_gateway_but_no_proxy() {
    let mut fixture = Fixture::new(RpcLimits::default());
    fixture.context.access.audience = Audience::new(false, false);
    fixture.context.access.audience.learn_chain(false);
    let server = Server::of(fixture);
    let client = http_client::builder().no_proxy().build().unwrap();
    let call = json!({ "jsonrpc": "2.0", "id": 1, "method": "eth_chainId", "params": [] });

    for (header, expected) in [("x-forwarded-for", (200, 101)), ("x-real-ip", (401, 401))] {
        let request = client.post(format!("http://{}/", server.address));
        let request = request.header(header, "10.0.0.2").body(call.to_string());
        let over_http = request.send().await.unwrap().status().as_u16();

        let url = format!("ws://{}/", server.address);
        let mut request = url.into_client_request().unwrap();
        request
            .headers_mut()
            .insert(header, "10.0.0.2".parse().unwrap());
        let over_websocket = match connect_async(request).await {
            Ok(_) => 101,
            Err(Error::Http(response)) => response.status().as_u16(),
            Err(error) => panic!("{error}"),
        };
        assert_eq!((over_http, over_websocket), expected, "{header}");
    }
    server.stop().await;
}
