//! Operator endpoints, which require the admin token.

use axolotl_common::{
    NodeId,
    registry_api::{
        AcceptedChangeResponse, Notice, Problem, RecoverRequest, ScaleRequest, TokenIssued,
        TokenRequest, TokensResponse,
    },
    tokens::TokenId,
};
use axolotl_registry_core::types::{
    node::DepartureKind,
    refusal::{CallRefusal, RequestFieldFault},
    rights::SeatApproval,
};
use axum::{
    Json,
    extract::{
        Path, Query, State,
        rejection::{PathRejection, QueryRejection},
    },
    http::StatusCode,
};
use serde::Deserialize;
use utoipa::IntoParams;

use super::{
    Accepted, ApiState,
    call::{OperatorCall, ReportCall},
    error::{ApiError, RequestFault},
};
use crate::store::StoreCopy;

/// Set the desired number of validators or observers
///
/// Voting nodes are added and removed one by one; standbys are used before new ones are started, other validators leave before
/// the leader, the newest first. The number of observers is a minimum; autoscaling, if configured, adds more under
/// load. The setting survives restarts of the registry.
#[utoipa::path(
    post, path = "/scale", tag = "operator", security(("admin" = [])), request_body = ScaleRequest,
    responses(
        (status = 202, body = AcceptedChangeResponse, description = "the action taken, or what it is waiting for"),
        (status = 401, body = Problem, description = "the admin token is missing or wrong"),
        (status = 409, body = Problem, description = "there is no chain yet"),
        (status = 422, body = Problem, description = "neither or both targets given, or out of range"),
    )
)]
pub(super) async fn scale(State(api): State<ApiState>, call: OperatorCall) -> Accepted {
    let request: ScaleRequest = call.json()?;
    let invalid = |field, fault| ApiError::from(CallRefusal::Invalid { field, fault });

    let answer = match (request.target_validator_count, request.min_observer_count) {
        (Some(target), None) => {
            api.registry
                .call(move |core, at| core.admin().scale(at, target))
                .await?
        }
        (None, Some(requested)) => {
            api.registry
                .call(move |core, at| core.admin().scale_observers(at, requested))
                .await?
        }
        (None, None) => return Err(invalid("target_nodes", RequestFieldFault::Missing)),
        (Some(_), Some(_)) => {
            let conflict = RequestFieldFault::ConflictsWith {
                other: "target_nodes",
            };
            return Err(invalid("target_observers", conflict));
        }
    };
    Ok((StatusCode::ACCEPTED, Json(answer)))
}

/// Returns the node label or token ID in the path of a request.
pub(super) fn path_parameter<T>(id: Result<Path<T>, PathRejection>) -> Result<T, RequestFault> {
    id.map(|Path(id)| id)
        .map_err(|rejection| RequestFault::BadLabel {
            detail: rejection.body_text(),
        })
}

/// Drains or deletes a node on behalf of the operator.
async fn request_departure(
    api: ApiState,
    id: Result<Path<NodeId>, PathRejection>,
    kind: DepartureKind,
) -> Accepted {
    let id = path_parameter(id)?;
    let answer = api
        .registry
        .call(move |core, at| core.admin().leave(at, &id, kind))
        .await?;
    Ok((StatusCode::ACCEPTED, Json(answer)))
}

/// Drain a node: remove it from the validator set, then stop it; its data is kept
///
/// Another node replaces it if one is available. If restarted, the node rejoins as a learner. A node may drain itself:
/// it signs the call, and needs no token.
#[utoipa::path(
    post, path = "/nodes/{id}/drain", tag = "operator", security(("admin" = [])),
    params(("id" = String, Path, description = "label of the node")),
    responses(
        (status = 202, body = AcceptedChangeResponse, description = "the action taken, or what it is waiting for"),
        (status = 401, body = Problem, description = "the admin token is missing or wrong, or another node signed"),
        (status = 404, body = Problem, description = "there is no such node"),
        (status = 409, body = Problem, description = "the remaining validators would not form a quorum; includes the counts"),
        (status = 429, body = Problem, description = "rate limit exceeded for this key"),
    )
)]
pub(super) async fn drain(
    State(api): State<ApiState>,
    id: Result<Path<NodeId>, PathRejection>,
    call: ReportCall,
) -> Accepted {
    let ReportCall::Node(call) = call else {
        return request_departure(api, id, DepartureKind::Drain).await;
    };

    // The caller is a node that asks to drain itself.
    let signed = call.signed(&api)?;
    let id = path_parameter(id)?;
    let answer = api
        .registry
        .for_node(&signed.key)
        .call(move |core, at| core.nodes().leave(at, signed, &id))
        .await?;
    Ok((StatusCode::ACCEPTED, Json(answer)))
}

/// Drain a node, then remove it with its data
///
/// Containers of a compose file are stopped, not removed.
#[utoipa::path(
    delete, path = "/nodes/{id}", tag = "operator", security(("admin" = [])),
    params(("id" = String, Path, description = "label of the node")),
    responses(
        (status = 202, body = AcceptedChangeResponse, description = "the action taken, or what it is waiting for"),
        (status = 401, body = Problem, description = "the admin token is missing or wrong"),
        (status = 404, body = Problem, description = "there is no such node"),
        (status = 409, body = Problem, description = "the remaining validators would not form a quorum; includes the counts"),
    )
)]
pub(super) async fn delete(
    State(api): State<ApiState>,
    id: Result<Path<NodeId>, PathRejection>,
    _call: OperatorCall,
) -> Accepted {
    request_departure(api, id, DepartureKind::Delete).await
}

/// Start a stopped node with its data
#[utoipa::path(
    post, path = "/nodes/{id}/start", operation_id = "start_node", tag = "operator", security(("admin" = [])),
    params(("id" = String, Path, description = "label of the node")),
    responses(
        (status = 202, body = AcceptedChangeResponse, description = "the node will be started"),
        (status = 401, body = Problem, description = "the admin token is missing or wrong"),
        (status = 404, body = Problem, description = "there is no such node"),
        (status = 409, body = Problem, description = "the node is running, or this registry cannot start it"),
    )
)]
pub(super) async fn start(
    State(api): State<ApiState>,
    id: Result<Path<NodeId>, PathRejection>,
    _call: OperatorCall,
) -> Accepted {
    let label = path_parameter(id)?;
    let answer = api
        .registry
        .call(move |core, at| core.admin().start_node(at, &label))
        .await?;
    Ok((StatusCode::ACCEPTED, Json(answer)))
}

/// Kill a node, to see the network heal; on development chains only
///
/// Kills its process or container to simulate a crash. The registry restarts it with its data.
#[utoipa::path(
    post, path = "/nodes/{id}/kill", tag = "operator", security(("admin" = [])),
    params(("id" = String, Path, description = "label of the node")),
    responses(
        (status = 202, body = AcceptedChangeResponse, description = "the node is killed"),
        (status = 401, body = Problem, description = "the admin token is missing or wrong"),
        (status = 404, body = Problem, description = "there is no such node"),
        (status = 409, body = Problem, description = "not a development chain, or this registry is not running the node"),
    )
)]
pub(super) async fn kill(
    State(api): State<ApiState>,
    id: Result<Path<NodeId>, PathRejection>,
    _call: OperatorCall,
) -> Accepted {
    let (answer, instance) = api.registry.kill(path_parameter(id)?).await?;
    api.runtime.kill(&instance).await.map_err(|error| {
        tracing::error!(node = %instance.node, %error, "a node could not be killed on request");
        RequestFault::Failed
    })?;
    Ok((StatusCode::ACCEPTED, Json(answer)))
}

/// Grants or revokes a node's right to become a validator.
async fn set_seat_approval(
    api: ApiState,
    id: Result<Path<NodeId>, PathRejection>,
    approval: SeatApproval,
) -> Result<Json<AcceptedChangeResponse>, ApiError> {
    let id = path_parameter(id)?;
    let answer = api
        .registry
        .call(move |core, at| core.admin().set_standing(at, &id, approval))
        .await?;
    Ok(Json(answer))
}

/// Approve a node: it may become a validator
///
/// For nodes that this registry does not run, and that joined with the join token.
#[utoipa::path(
    post, path = "/nodes/{id}/approve", tag = "operator", security(("admin" = [])),
    params(("id" = String, Path, description = "label of the node")),
    responses(
        (status = 200, body = AcceptedChangeResponse, description = "the node is approved; the action taken"),
        (status = 401, body = Problem, description = "the admin token is missing or wrong"),
        (status = 404, body = Problem, description = "there is no such node"),
    )
)]
pub(super) async fn approve(
    State(api): State<ApiState>,
    id: Result<Path<NodeId>, PathRejection>,
    _call: OperatorCall,
) -> Result<Json<AcceptedChangeResponse>, ApiError> {
    set_seat_approval(api, id, SeatApproval::Approved).await
}

/// Revoke a node's right to become a validator
///
/// The node may stay connected. A validator is drained first.
#[utoipa::path(
    post, path = "/nodes/{id}/revoke", tag = "operator", security(("admin" = [])),
    params(("id" = String, Path, description = "label of the node")),
    responses(
        (status = 200, body = AcceptedChangeResponse, description = "the approval is revoked; the action taken"),
        (status = 401, body = Problem, description = "the admin token is missing or wrong"),
        (status = 404, body = Problem, description = "there is no such node"),
        (status = 409, body = Problem, description = "the node is a validator"),
    )
)]
pub(super) async fn revoke(
    State(api): State<ApiState>,
    id: Result<Path<NodeId>, PathRejection>,
    _call: OperatorCall,
) -> Result<Json<AcceptedChangeResponse>, ApiError> {
    set_seat_approval(api, id, SeatApproval::Revoked).await
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct PruneQuery {
    /// Whether the data is removed although something needs it.
    #[serde(default)]
    force: bool,
}

/// Delete the retained data of a removed node
///
/// It is kept for KEEP_REPLACED, and for longer while a recovery or a conflict is open, or too few other nodes hold its
/// blocks; `kept_data` of `GET /status` says why.
#[utoipa::path(
    post, path = "/nodes/{id}/prune", tag = "operator", security(("admin" = [])),
    params(("id" = String, Path, description = "label of the node"), PruneQuery),
    responses(
        (status = 202, body = AcceptedChangeResponse, description = "the data is deleted"),
        (status = 401, body = Problem, description = "the admin token is missing or wrong"),
        (status = 404, body = Problem, description = "no data is retained for this node"),
        (status = 409, body = Problem, description = "the data is still needed; includes the reason"),
        (status = 422, body = Problem, description = "`force` is neither true nor false"),
    )
)]
pub(super) async fn prune(
    State(api): State<ApiState>,
    id: Result<Path<NodeId>, PathRejection>,
    query: Result<Query<PruneQuery>, QueryRejection>,
    _call: OperatorCall,
) -> Accepted {
    let id = path_parameter(id)?;
    let query = query.map_err(|rejection| RequestFault::BadQuery {
        detail: rejection.body_text(),
    })?;

    let answer = api
        .registry
        .call(move |core, at| core.admin().prune(at, &id, query.force))
        .await?;
    Ok((StatusCode::ACCEPTED, Json(answer)))
}

/// Tokens that admit nodes, without their secrets
#[utoipa::path(
    get, path = "/tokens", tag = "operator", security(("admin" = [])),
    responses(
        (status = 200, body = TokensResponse),
        (status = 401, body = Problem, description = "the admin token is missing or wrong"),
    )
)]
pub(super) async fn tokens(
    State(api): State<ApiState>,
    _call: OperatorCall,
) -> Result<Json<TokensResponse>, ApiError> {
    Ok(Json(
        api.registry
            .with_core(|core, _| core.views().tokens())
            .await?,
    ))
}

/// Issue a token for one validator
///
/// The answer holds the id. The secret is never sent: `axolotl registry tokens create`, on the registry's
/// machine, derives it from the authority key.
#[utoipa::path(
    post, path = "/tokens", tag = "operator", security(("admin" = [])), request_body = TokenRequest,
    responses(
        (status = 200, body = TokenIssued),
        (status = 401, body = Problem, description = "the admin token is missing or wrong"),
        (status = 409, body = Problem, description = "too many valid tokens"),
    )
)]
pub(super) async fn issue_token(
    State(api): State<ApiState>,
    call: OperatorCall,
) -> Result<Json<TokenIssued>, ApiError> {
    let request: TokenRequest = call.json()?;
    Ok(Json(api.registry.issue_token(request).await?))
}

/// Rotate the join token
///
/// The old one becomes invalid; registered nodes need none. The new one is in the file `join_token` of the registry's
/// data directory.
#[utoipa::path(
    post, path = "/tokens/rotate", tag = "operator", security(("admin" = [])),
    responses(
        (status = 200, body = TokenIssued),
        (status = 401, body = Problem, description = "the admin token is missing or wrong"),
    )
)]
pub(super) async fn rotate_token(
    State(api): State<ApiState>,
    _call: OperatorCall,
) -> Result<Json<TokenIssued>, ApiError> {
    Ok(Json(api.registry.rotate_join_token().await?))
}

/// Revoke a token for a validator
///
/// A node that has used the token keeps its right; `POST /nodes/{id}/revoke` takes it away.
#[utoipa::path(
    delete, path = "/tokens/{id}", tag = "operator", security(("admin" = [])),
    params(("id" = String, Path, description = "id of the token")),
    responses(
        (status = 204, description = "the token is revoked"),
        (status = 401, body = Problem, description = "the admin token is missing or wrong"),
        (status = 404, body = Problem, description = "there is no such token"),
    )
)]
pub(super) async fn revoke_token(
    State(api): State<ApiState>,
    id: Result<Path<TokenId>, PathRejection>,
    _call: OperatorCall,
) -> Result<StatusCode, ApiError> {
    let id = path_parameter(id)?;
    api.registry
        .call(move |core, at| core.admin().revoke_token(at, &id))
        .await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Make the decision that a recovery is waiting for
///
/// `accept_data_loss`: too few validators are left to know what was final, and the chain continues from what they have.
/// `take_over`: the store of the nodes' previous registry is lost; this one continues from what a quorum of them knows.
/// The request must name the current epoch.
#[utoipa::path(
    post, path = "/recover", tag = "operator", security(("admin" = [])), request_body = RecoverRequest,
    responses(
        (status = 202, body = Notice, description = "the action taken"),
        (status = 401, body = Problem, description = "the admin token is missing or wrong"),
        (status = 409, body = Problem, description = "not needed, or not sufficient; includes the counts"),
        (status = 422, body = Problem, description = "neither or both options given"),
    )
)]
pub(super) async fn recover(
    State(api): State<ApiState>,
    call: OperatorCall,
) -> Result<(StatusCode, Json<Notice>), ApiError> {
    let request: RecoverRequest = call.json()?;
    let answer = api.registry.recover(request).await?;
    Ok((StatusCode::ACCEPTED, Json(answer)))
}

/// Export the registry's store, for `axolotl registry backup`
///
/// Without secrets: the command adds the authority key, which never leaves the registry's machine in clear.
#[utoipa::path(
    get, path = "/backup", tag = "operator", security(("admin" = [])),
    responses(
        (status = 200, body = Object, description = "a consistent snapshot of the store"),
        (status = 401, body = Problem, description = "the admin token is missing or wrong"),
    )
)]
pub(super) async fn backup(
    State(api): State<ApiState>,
    _call: OperatorCall,
) -> Result<Json<StoreCopy>, ApiError> {
    Ok(Json(api.registry.copied_store().await?))
}

/// Stop every managed node in order, and start nothing
///
/// The leader stops last. `total_nodes` of `/status` is 0 when it is done.
#[utoipa::path(
    post, path = "/shutdown", tag = "operator", security(("admin" = [])),
    responses(
        (status = 202, body = Notice, description = "the nodes being stopped, in order"),
        (status = 401, body = Problem, description = "the admin token is missing or wrong"),
    )
)]
pub(super) async fn shutdown(
    State(api): State<ApiState>,
    _call: OperatorCall,
) -> Result<(StatusCode, Json<Notice>), ApiError> {
    let answer = api
        .registry
        .input(|core, at| core.admin().shut_down(at))
        .await?;
    Ok((StatusCode::ACCEPTED, Json(answer)))
}
