//! HTTP clients of the commands.

use std::{net::SocketAddr, time::Duration};

use axolotl_common::error_chain;
use axolotl_service::{
    basic_auth,
    bearer::BearerToken,
    http_client::{Trust, trusting},
};
use reqwest::{
    Client, Response, StatusCode,
    header::{AUTHORIZATION, HeaderMap, HeaderValue},
};

use crate::{json_rpc::JsonRpc, options::not_an_address};

/// Returns an HTTP client for addresses of this system, which ignores the proxy of the environment.
pub fn http_client(timeout: Duration) -> reqwest::Result<Client> {
    client_of(Trust::System, None, timeout)
}

/// As [`http_client`], with trust in these servers, which are shown the token.
pub fn client_of(
    trust: Trust,
    token: Option<&BearerToken>,
    timeout: Duration,
) -> reqwest::Result<Client> {
    authorized(trust, token.map(BearerToken::header), timeout)
}

/// Returns a JSON-RPC client for a user's URL. Credentials in it outrank `token`, and move into a header, so that no message
/// quotes them.
///
/// # Errors
/// When the URL is invalid, or the HTTP client cannot be set up.
pub fn rpc_client(
    url: &str,
    trust: Trust,
    token: Option<&BearerToken>,
    timeout: Duration,
) -> anyhow::Result<JsonRpc> {
    let (url, credentials) = basic_auth::split(url);
    let authorization = credentials.or(token.map(BearerToken::header));
    JsonRpc::over(authorized(trust, authorization, timeout)?, &url)
        .map_err(|_| not_an_address("--rpc", &url).into())
}

fn authorized(
    trust: Trust,
    authorization: Option<HeaderValue>,
    timeout: Duration,
) -> reqwest::Result<Client> {
    let headers = HeaderMap::from_iter(authorization.map(|value| (AUTHORIZATION, value)));
    let client = trusting(trust).no_proxy().default_headers(headers);
    client.timeout(timeout).build()
}

/// Asks a server of this machine, by https if it has a certificate. Returns the address that was used, too.
pub async fn ask_here(
    http: &Client,
    at: SocketAddr,
    path: &str,
) -> (String, reqwest::Result<Response>) {
    let url = format!("http://{at}{path}");
    let plain = http.get(&url).send().await;
    // What a port that speaks TLS answers to plain HTTP.
    let refuses = |answer: &Response| answer.status() == StatusCode::BAD_REQUEST;
    if !plain.as_ref().is_ok_and(refuses) {
        return (url, plain);
    }
    let url = format!("https://{at}{path}");
    let answer = http.get(&url).send().await;
    (url, answer)
}

/// Formats a failed call in one line: reqwest's own text names only the outermost cause.
pub fn cause(error: &reqwest::Error) -> String {
    axolotl_service::http_client::diagnose(error).unwrap_or_else(|| error_chain(error))
}
