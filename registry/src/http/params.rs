//! Operator endpoints that change the parameters of the chain.

use axolotl_common::{
    params::ParamsRequest,
    registry_api::{AcceptedChangeResponse, Problem},
};
use axum::{Json, extract::State, http::StatusCode};

use super::{Accepted, ApiState, call::OperatorCall};

/// Change parameters of the chain
///
/// A record announces the values in one of the next blocks, once the change delay is over or the offline keys approve. It replaces
/// a parameter record that no block has carried yet. `params` of `GET /status` shows the progress, and warnings about the values.
#[utoipa::path(
    post, path = "/params", tag = "operator", security(("admin" = [])), request_body = ParamsRequest,
    responses(
        (status = 202, body = AcceptedChangeResponse, description = "the record is signed"),
        (status = 401, body = Problem, description = "the admin token is missing or wrong"),
        (status = 409, body = Problem, description = "the chain cannot take the values, a validator does not support parameter changes, the height is \
             too soon, or another change is in progress"),
    )
)]
pub(super) async fn set_params(State(api): State<ApiState>, call: OperatorCall) -> Accepted {
    let request = call.json()?;
    let answer = api
        .registry
        .call(move |core, at| core.governance().set_params(at, request))
        .await?;
    Ok((StatusCode::ACCEPTED, Json(answer)))
}

/// Cancel the pending parameter change
#[utoipa::path(
    delete, path = "/params", tag = "operator", security(("admin" = [])),
    responses(
        (status = 202, body = AcceptedChangeResponse, description = "the record is signed"),
        (status = 401, body = Problem, description = "the admin token is missing or wrong"),
        (status = 409, body = Problem, description = "no parameter change is pending, or a validator set change is in progress"),
    )
)]
pub(super) async fn cancel_params(State(api): State<ApiState>, _call: OperatorCall) -> Accepted {
    let answer = api
        .registry
        .call(|core, at| core.governance().cancel_params(at))
        .await?;
    Ok((StatusCode::ACCEPTED, Json(answer)))
}
