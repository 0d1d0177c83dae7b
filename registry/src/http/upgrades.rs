//! Operator endpoints that start, pause, resume and abort a rolling upgrade.

use axolotl_common::registry_api::{AcceptedChangeResponse, Problem, UpgradeRequest};
use axolotl_registry_core::features::upgrades::types::UpgradeDecision;
use axum::{Json, extract::State, http::StatusCode};

use super::{Accepted, ApiState, call::OperatorCall, error::RequestFault};

/// Start a rolling upgrade
///
/// The leader comes last, and each node keeps its data. A node must vote for a while before the next one is
/// restarted. If a node crashes, hangs or fails to vote, the upgrade is rolled back. `upgrade` of `GET /status` shows
/// the progress.
#[utoipa::path(
    post, path = "/upgrade", tag = "operator", security(("admin" = [])), request_body = UpgradeRequest,
    responses(
        (status = 202, body = AcceptedChangeResponse, description = "the action taken"),
        (status = 401, body = Problem, description = "the admin token is missing or wrong"),
        (status = 409, body = Problem, description = "no node can be started with this release, the chain would halt, or another upgrade is in progress"),
    )
)]
pub(super) async fn upgrade(State(api): State<ApiState>, call: OperatorCall) -> Accepted {
    let request: UpgradeRequest = call.json()?;
    let release = api
        .runtime
        .find_release(&request.target_program_or_image)
        .await
        .map_err(|error| RequestFault::NoRelease {
            detail: error.to_string(),
        })?;

    let answer = api
        .registry
        .call(move |core, at| core.admin().upgrade(at, &request, release))
        .await?;
    Ok((StatusCode::ACCEPTED, Json(answer)))
}

async fn change_upgrade(api: ApiState, change: UpgradeDecision) -> Accepted {
    let answer = api
        .registry
        .call(move |core, at| core.admin().change_upgrade(at, change))
        .await?;
    Ok((StatusCode::ACCEPTED, Json(answer)))
}

/// Pause the upgrade: no further node is restarted
#[utoipa::path(
    post, path = "/upgrade/pause", tag = "operator", security(("admin" = [])),
    responses(
        (status = 202, body = AcceptedChangeResponse, description = "the upgrade is paused"),
        (status = 401, body = Problem, description = "the admin token is missing or wrong"),
        (status = 409, body = Problem, description = "no upgrade is in progress"),
    )
)]
pub(super) async fn pause(State(api): State<ApiState>, _call: OperatorCall) -> Accepted {
    change_upgrade(api, UpgradeDecision::Pause).await
}

/// Resume a paused upgrade
#[utoipa::path(
    post, path = "/upgrade/resume", tag = "operator", security(("admin" = [])),
    responses(
        (status = 202, body = AcceptedChangeResponse, description = "the upgrade is resumed"),
        (status = 401, body = Problem, description = "the admin token is missing or wrong"),
        (status = 409, body = Problem, description = "no upgrade is paused"),
    )
)]
pub(super) async fn resume(State(api): State<ApiState>, _call: OperatorCall) -> Accepted {
    change_upgrade(api, UpgradeDecision::Resume).await
}

/// Abort the upgrade, and roll upgraded nodes back one at a time
#[utoipa::path(
    post, path = "/upgrade/abort", tag = "operator", security(("admin" = [])),
    responses(
        (status = 202, body = AcceptedChangeResponse, description = "the nodes are being rolled back"),
        (status = 401, body = Problem, description = "the admin token is missing or wrong"),
        (status = 409, body = Problem, description = "there is nothing to abort, or a node's data cannot be rolled back"),
    )
)]
pub(super) async fn abort(State(api): State<ApiState>, _call: OperatorCall) -> Accepted {
    change_upgrade(api, UpgradeDecision::Abort).await
}
