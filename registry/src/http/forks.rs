//! Calls of the operator about the forks of Ethereum that the chain follows.

use axolotl_common::{
    ForkActivation, ForkChange,
    registry_api::{AcceptedChangeResponse, Problem},
};
use axum::{Json, extract::State, http::StatusCode};

use super::{Accepted, ApiState, call::OperatorCall};

async fn change(api: ApiState, change: ForkChange) -> Accepted {
    let answer = api
        .registry
        .call(move |core, at| core.governance().change_forks(at, change))
        .await?;
    Ok((StatusCode::ACCEPTED, Json(answer)))
}

/// Schedule an Ethereum fork at a height
///
/// A record announces the height in one of the next blocks, if a quorum of the validators knows the fork. From then on no node
/// becomes a validator whose release does not. `forks` of `GET /status` shows the activation.
#[utoipa::path(
    post, path = "/forks", tag = "operator", security(("admin" = [])), request_body = ForkActivation,
    responses(
        (status = 202, body = AcceptedChangeResponse, description = "the record is signed"),
        (status = 401, body = Problem, description = "the admin token is missing or wrong"),
        (status = 409, body = Problem, description = "a validator does not support the fork, it is already active, the height is too soon, or a validator set change is \
             in progress"),
    )
)]
pub(super) async fn activate(State(api): State<ApiState>, call: OperatorCall) -> Accepted {
    let activation: ForkActivation = call.json()?;
    change(api, ForkChange::Activate(activation)).await
}

/// Cancel the pending fork activation
#[utoipa::path(
    delete, path = "/forks", tag = "operator", security(("admin" = [])),
    responses(
        (status = 202, body = AcceptedChangeResponse, description = "the record is signed"),
        (status = 401, body = Problem, description = "the admin token is missing or wrong"),
        (status = 409, body = Problem, description = "no activation is pending, or a validator set change is in progress"),
    )
)]
pub(super) async fn cancel(State(api): State<ApiState>, _call: OperatorCall) -> Accepted {
    change(api, ForkChange::Cancel).await
}
