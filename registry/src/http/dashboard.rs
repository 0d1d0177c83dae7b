//! The dashboard: a page for people, whose files are part of this program.
//!
//! The files are the same for everybody and reveal nothing about the network, so they need no
//! token. The page reads `/live` and `/status` like any other client, and asks the gateway for
//! blocks and transactions. The registry sees no JSON-RPC.

use axolotl_pages::{DASHBOARD, REFERENCE, StaticWebFile};
use axum::{
    Json,
    extract::State,
    http::{HeaderMap, Uri, header},
    response::{Redirect, Response},
};
use serde::Serialize;

use super::{
    ApiState, GatewayAddress,
    admission::RequestPermit,
    error::{ApiError, RequestFault},
    gateway::policy_source,
};

/// Returns the gateway's origin, as the browser that sent these headers reaches it.
fn gateway_url(api: &ApiState, headers: &HeaderMap) -> Option<String> {
    let host = headers.get(header::HOST);
    api.gateway
        .seen_from(host.and_then(|host| host.to_str().ok()))
}

/// Answers with a file, or with 304 if the browser has it.
fn serve_file(file: &StaticWebFile, api: &ApiState, headers: &HeaderMap) -> Response {
    let source = gateway_url(api, headers).map(|url| policy_source(&url));
    axolotl_pages::serve(file, source.as_deref(), headers)
}

/// The web dashboard
///
/// The page itself shows nothing of the network; it asks for a token where one is needed.
#[utoipa::path(
    get, path = "/", tag = "network",
    responses(
        (status = 200, body = String, content_type = "text/html"),
        (status = 304, description = "not modified"),
    )
)]
pub(super) async fn page(
    State(api): State<ApiState>,
    headers: HeaderMap,
    _permit: RequestPermit,
) -> Response {
    serve_file(&DASHBOARD, &api, &headers)
}

/// Redirects a route of EIP-3091, such as `/tx/HASH`, to that view of the page.
pub(super) async fn explorer_link(uri: Uri, _permit: RequestPermit) -> Redirect {
    axolotl_pages::redirect_to_view(&uri)
}

/// Answers with the reference of the API, which the browser makes from `/openapi.json`.
pub(super) async fn reference(
    State(api): State<ApiState>,
    headers: HeaderMap,
    _permit: RequestPermit,
) -> Response {
    serve_file(&REFERENCE, &api, &headers)
}

/// Answers with a file of the page.
///
/// # Errors
/// When there is no such file.
pub(super) async fn file(
    State(api): State<ApiState>,
    uri: Uri,
    headers: HeaderMap,
    _permit: RequestPermit,
) -> Result<Response, ApiError> {
    let file = StaticWebFile::at(uri.path()).ok_or_else(|| RequestFault::NoSuchPath {
        path: uri.path().to_owned(),
    })?;
    Ok(serve_file(file, &api, &headers))
}

/// The settings that the page needs before its first API call.
#[derive(Debug, Serialize)]
pub(super) struct PageSettings {
    gateway_url: Option<String>,
    /// The setting itself, for `axolotl status`.
    #[serde(rename = "gateway")]
    configured_gateway_address: GatewayAddress,
}

/// Answers with the settings of the page.
pub(super) async fn settings(
    State(api): State<ApiState>,
    headers: HeaderMap,
    _permit: RequestPermit,
) -> Json<PageSettings> {
    Json(PageSettings {
        gateway_url: gateway_url(&api, &headers),
        configured_gateway_address: api.gateway.clone(),
    })
}
