//! Operator endpoints that begin and end the maintenance of a zone.

use axolotl_common::registry_api::{
    AcceptedChangeResponse, BeginMaintenance, EndMaintenance, Problem,
};
use axum::{Json, extract::State, http::StatusCode};

use super::{Accepted, ApiState, call::OperatorCall};

/// Reserve a zone for maintenance, or renew its reservation
///
/// Seats move to spares elsewhere until the other zones hold a quorum. The zone can be switched off once
/// `maintenance.phase` of `GET /status` is `ready`. Until the expiry, its absence causes no replacement and no alert.
#[utoipa::path(
    post, path = "/maintenance/begin", operation_id = "begin_maintenance", tag = "operator", security(("admin" = [])),
    request_body = BeginMaintenance,
    responses(
        (status = 202, body = AcceptedChangeResponse, description = "the zone is reserved, or in a dry run could be"),
        (status = 401, body = Problem, description = "the admin token is missing or wrong"),
        (status = 409, body = Problem, description = "the zone is unknown or still needed, or another one is reserved"),
        (status = 422, body = Problem, description = "the zone's name or the duration is invalid"),
    )
)]
pub(super) async fn begin(State(api): State<ApiState>, call: OperatorCall) -> Accepted {
    let request: BeginMaintenance = call.json()?;
    let answer = api
        .registry
        .call(move |core, at| core.admin().begin_maintenance(at, &request))
        .await?;
    Ok((StatusCode::ACCEPTED, Json(answer)))
}

/// End the maintenance of a zone
///
/// `maintenance` leaves `GET /status` once the zone's nodes have caught up, its etcd members are back, and the seats are
/// rebalanced.
#[utoipa::path(
    post, path = "/maintenance/end", operation_id = "end_maintenance", tag = "operator", security(("admin" = [])),
    request_body = EndMaintenance,
    responses(
        (status = 202, body = AcceptedChangeResponse, description = "the zone is awaited, or was not reserved"),
        (status = 401, body = Problem, description = "the admin token is missing or wrong"),
        (status = 422, body = Problem, description = "the zone's name is invalid"),
    )
)]
pub(super) async fn end(State(api): State<ApiState>, call: OperatorCall) -> Accepted {
    let request: EndMaintenance = call.json()?;
    let answer = api
        .registry
        .input(move |core, at| core.admin().end_maintenance(at, &request))
        .await?;
    Ok((StatusCode::ACCEPTED, Json(answer)))
}
