//! Views of the state: status, membership.

use axolotl_common::registry_api::{MembershipResponse, Problem, StatusResponse};
use axum::{Json, extract::State};

use super::{Api, error::ApiError, reader::Reader};

/// Status of the network
#[utoipa::path(
    get, path = "/status", tag = "network",
    responses(
        (status = 200, body = StatusResponse),
        (status = 401, body = Problem, description = "a read token is needed"),
    )
)]
pub(super) async fn status(
    State(api): State<Api>,
    _reader: Reader,
) -> Result<Json<StatusResponse>, ApiError> {
    Ok(Json(api.registry.status().await?))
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
    State(api): State<Api>,
    _reader: Reader,
) -> Result<Json<MembershipResponse>, ApiError> {
    Ok(Json(api.registry.membership().await?))
}
