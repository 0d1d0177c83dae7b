//! Endpoints for owners, the organisations that decide which nodes may take their validator seats.

use axolotl_common::registry_api::{
    AcceptedChangeResponse, EndorsementRequest, Notice, OwnerChange, Problem,
};
use axum::{Json, extract::State, http::StatusCode};

use super::{
    Accepted, ApiState,
    call::{OperatorCall, ReceivedRequest},
    error::ApiError,
};

/// Propose a change of the owners
///
/// Signs a record, which takes effect once the owners of more than two thirds of the seats have approved it at a node.
#[utoipa::path(
    post, path = "/owners", tag = "operator", security(("admin" = [])), request_body = OwnerChange,
    responses(
        (status = 202, body = AcceptedChangeResponse, description = "the record is signed"),
        (status = 401, body = Problem, description = "the admin token is missing or wrong"),
        (status = 409, body = Problem, description = "the change does not fit the owners, would halt the chain, or a recovery is in progress"),
        (status = 422, body = Problem, description = "invalid value, or a number of seats outside MIN_NODES to MAX_NODES"),
    )
)]
pub(super) async fn propose(State(api): State<ApiState>, call: OperatorCall) -> Accepted {
    let change = call.json()?;
    let answer = api
        .registry
        .call(move |core, at| core.governance().change_owners(at, change))
        .await?;
    Ok((StatusCode::ACCEPTED, Json(answer)))
}

/// Endorse or revoke a node
///
/// Needs no token: the body is signed by an owner key. An endorsed node registers without a token too.
#[utoipa::path(
    post, path = "/endorsements", tag = "nodes", request_body = EndorsementRequest,
    responses(
        (status = 200, body = Notice, description = "the decision is stored"),
        (status = 409, body = Problem, description = "not signed by an owner of this chain, or the node is revoked or another owner's"),
        (status = 422, body = Problem, description = "invalid value"),
    )
)]
pub(super) async fn endorse(
    State(api): State<ApiState>,
    call: ReceivedRequest,
) -> Result<Json<Notice>, ApiError> {
    call.check_mutating()?;
    let request = call.json()?;

    let notice = api
        .registry
        .call(move |core, at| core.governance().endorse(at, request))
        .await?;
    Ok(Json(notice))
}
