//! Endpoints that nodes call to register, send heartbeats, discover peers and fetch the frontier.

use axolotl_common::{
    NodeId,
    registry_api::{
        DiscoverResponse, FrontierRequest, FrontierResponse, HealthResponse, Heartbeat, Problem,
        RegisterRequest, RegisterResponse,
    },
};
use axum::{Json, extract::State};
use serde::Deserialize;
use utoipa::IntoParams;

use super::{
    ApiState,
    call::ReceivedRequest,
    error::{ApiError, RequestFault},
    reader::ReadCall,
};

/// Register a node
///
/// Signed by the node's key. A key that is not known proves in `x-axolotl-token` that it has a token. The answer holds the genesis, or says how many nodes are awaited.
#[utoipa::path(
    post, path = "/register", tag = "nodes", request_body = RegisterRequest,
    responses(
        (status = 200, body = RegisterResponse),
        (status = 401, body = Problem, description = "unsigned, clock skew, or no valid token"),
        (status = 409, body = Problem, description = "conflicting label, volume, incarnation or chain, or a release that is too old"),
        (status = 422, body = Problem, description = "invalid value, or a second leader"),
        (status = 429, body = Problem, description = "rate limit exceeded for this key, or for unknown keys"),
    )
)]
pub(super) async fn register(
    State(api): State<ApiState>,
    call: ReceivedRequest,
) -> Result<Json<RegisterResponse>, ApiError> {
    call.check_mutating()?;
    let signed = call.signed(&api)?;
    let token = call.token().cloned();
    let request = call.json()?;
    Ok(Json(api.registry.register(signed, token, request).await?))
}

/// Proofs of how far the chain has come, for a validator that is refused
///
/// Signed by a key that has or had a seat, even if it is barred; the timestamp is not checked. A
/// node asks whenever its registration or heartbeat is refused, and verifies the proofs itself.
/// Any other key gets only the order not to vote, if its epoch is below a restart or the archive.
#[utoipa::path(
    post, path = "/frontier", tag = "nodes", request_body = FrontierRequest,
    responses(
        (status = 200, body = FrontierResponse),
        (status = 401, body = Problem, description = "unsigned, or an invalid signature"),
        (status = 404, body = Problem, description = "the key is in no record, and its epoch may continue"),
        (status = 429, body = Problem, description = "rate limit exceeded for this key"),
    )
)]
pub(super) async fn frontier(
    State(api): State<ApiState>,
    call: ReceivedRequest,
) -> Result<Json<FrontierResponse>, ApiError> {
    call.check_mutating()?;
    let signed = call.signed_at_any_time()?;
    let request = call.json()?;
    Ok(Json(api.registry.frontier(signed, request).await?))
}

/// Nodes with recent heartbeats, by number
#[utoipa::path(
    get, path = "/discover", tag = "nodes",
    responses(
        (status = 200, body = DiscoverResponse),
        (status = 401, body = Problem, description = "a read token is needed"),
    )
)]
pub(super) async fn discover(
    State(api): State<ApiState>,
    _reader: ReadCall,
) -> Result<Json<DiscoverResponse>, ApiError> {
    Ok(Json(
        api.registry
            .for_readers()
            .with_core(|core, at| core.views().discovery(at.monotonic_now))
            .await?,
    ))
}

/// A heartbeat with the node's state
///
/// Signed by the node's key; `(incarnation, seq)` grows.
#[utoipa::path(
    post, path = "/health", tag = "nodes", request_body = Heartbeat,
    responses(
        (status = 200, body = HealthResponse),
        (status = 401, body = Problem, description = "unsigned, clock skew, or signed for another node"),
        (status = 404, body = Problem, description = "unknown key: register first"),
        (status = 409, body = Problem, description = "replayed, or from another incarnation"),
        (status = 429, body = Problem, description = "rate limit exceeded for this key"),
    )
)]
pub(super) async fn heartbeat(
    State(api): State<ApiState>,
    call: ReceivedRequest,
) -> Result<Json<HealthResponse>, ApiError> {
    call.check_mutating()?;
    let signed = call.signed(&api)?;
    let heartbeat = call.json()?;

    let answer = api
        .registry
        .for_node(&signed.key)
        .call(move |core, at| core.nodes().heartbeat(at, signed, heartbeat))
        .await?;
    Ok(Json(answer))
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct HealthQuery {
    /// Label of the node.
    node_id: NodeId,
}

/// Health of a node
///
/// Counts as a heartbeat when it is signed by the node.
#[utoipa::path(
    get, path = "/health", tag = "nodes", params(HealthQuery),
    responses(
        (status = 200, body = HealthResponse),
        (status = 400, body = Problem, description = "malformed body"),
        (status = 401, body = Problem, description = "invalid signature, or signed for another node"),
        (status = 404, body = Problem, description = "unknown node"),
        (status = 409, body = Problem, description = "signed with a replayed counter"),
        (status = 413, body = Problem, description = "a body larger than 1 MiB"),
        (status = 422, body = Problem, description = "missing or invalid label"),
        (status = 429, body = Problem, description = "rate limit exceeded for this key"),
    )
)]
pub(super) async fn health(
    State(api): State<ApiState>,
    query: Result<axum::extract::Query<HealthQuery>, axum::extract::rejection::QueryRejection>,
    call: ReceivedRequest,
) -> Result<Json<HealthResponse>, ApiError> {
    let query = query.map_err(|rejection| RequestFault::BadQuery {
        detail: rejection.body_text(),
    })?;

    let signed = if call.claims_signature() {
        Some(call.signed(&api)?)
    } else {
        call.may_read(&api)?;
        None
    };

    let label = query.0.node_id;
    Ok(Json(api.registry.bare_heartbeat(signed, label).await?))
}
