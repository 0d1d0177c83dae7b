//! Endpoints for the status of the network and for its epoch records.

use axolotl_common::registry_api::{MembershipResponse, NodeList, Problem, StatusResponse};
use axolotl_pages::etag;
use axolotl_service::prefer::{PREFER_HEADER, prefers_minimal};
use axum::{
    Json,
    extract::State,
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response},
};

use super::{ApiState, error::ApiError, reader::ReadCall, unchanged};

/// Status of the network
///
/// With `Prefer: return=minimal`, the answer has only the genesis hash and what a gateway needs of each node, and an `ETag`.
/// With `Accept: application/x-ndjson` too, an answer that is not modified may be a stream of empty lines, which ends once it is.
#[utoipa::path(
    get, path = "/status", tag = "network",
    responses(
        (status = 200, body = StatusResponse),
        (status = 304, description = "the minimal answer is not modified"),
        (status = 401, body = Problem, description = "a read token is needed"),
    )
)]
pub(super) async fn status(
    State(api): State<ApiState>,
    _reader: ReadCall,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    // Read the revision before the status, so that a change in between is not missed.
    let revision = api.registry.revision();
    let status = api.registry.status().await?;

    let vary = (header::VARY, PREFER_HEADER);
    if !prefers_minimal(&headers) {
        return Ok(([vary], Json(status)).into_response());
    }

    let node_list = NodeList::from(status);
    let json = serde_json::to_string(&node_list).expect("its keys are strings");
    let tag = etag::of(&json);
    let cache_headers = [vary, (header::ETAG, tag.as_str())];

    let response = if etag::is_cached(&headers, &tag) {
        unchanged::stream(&api.registry, &headers, node_list, revision)
            .unwrap_or_else(|| (StatusCode::NOT_MODIFIED, cache_headers).into_response())
    } else {
        (
            cache_headers,
            [(header::CONTENT_TYPE, "application/json")],
            json,
        )
            .into_response()
    };
    Ok(response)
}

/// Every epoch record, newest first, signed
#[utoipa::path(
    get, path = "/membership", tag = "network",
    responses(
        (status = 200, body = MembershipResponse),
        (status = 401, body = Problem, description = "a read token is needed"),
    )
)]
pub(super) async fn membership(
    State(api): State<ApiState>,
    _reader: ReadCall,
) -> Result<Json<MembershipResponse>, ApiError> {
    Ok(Json(api.registry.membership().await?))
}
