//! Reports of failures: no block is decided, or a disk is full.

use axolotl_common::registry_api::{ConsensusFailure, Notice, Problem};
use axum::{Json, extract::State, http::StatusCode};

use super::{
    ApiState,
    call::{ReceivedRequest, ReportCall},
    error::ApiError,
};

/// Report a stalled chain
///
/// Signed by the reporting node; with the admin token it asks for a probe.
#[utoipa::path(
    post, path = "/consensus-failure", tag = "nodes", request_body = ConsensusFailure,
    responses(
        (status = 202, body = Notice, description = "the action taken"),
        (status = 401, body = Problem, description = "unsigned, signed for another node, or wrong token"),
        (status = 404, body = Problem, description = "unknown key: register first"),
        (status = 409, body = Problem, description = "replayed counter"),
        (status = 429, body = Problem, description = "rate limit exceeded for this key"),
    )
)]
pub(super) async fn consensus_failure(
    State(api): State<ApiState>,
    call: ReportCall,
) -> Result<(StatusCode, Json<Notice>), ApiError> {
    let (signed, report) = match call {
        ReportCall::Operator(call) => (None, call.json()?),
        ReportCall::Node(call) => (Some(call.signed(&api)?), call.json()?),
    };
    let answer = api.registry.consensus_failure(signed, report).await?;
    Ok((StatusCode::ACCEPTED, Json(answer)))
}

/// Report an exit on a full disk
///
/// Signed by the node's key. A node that cannot write fails before it registers or sends a
/// heartbeat, so it reports this at each such exit. The call does not count as a heartbeat.
#[utoipa::path(
    post, path = "/disk-full", tag = "nodes",
    responses(
        (status = 204, description = "recorded"),
        (status = 401, body = Problem, description = "unsigned, or clock skew"),
        (status = 404, body = Problem, description = "unknown key: register first"),
        (status = 409, body = Problem, description = "replayed counter"),
        (status = 429, body = Problem, description = "rate limit exceeded for this key"),
    )
)]
pub(super) async fn disk_full(
    State(api): State<ApiState>,
    call: ReceivedRequest,
) -> Result<StatusCode, ApiError> {
    call.check_mutating()?;
    api.registry.disk_full(call.signed(&api)?).await?;
    Ok(StatusCode::NO_CONTENT)
}
