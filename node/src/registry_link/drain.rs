//! `POST /drain` on the control socket, which lets the user who runs a node remove it gracefully,
//! without a token. The registry gives the node's seat to another node and then stops the node,
//! just as if the registry's own operator had asked.

use axolotl_common::registry_api::Notice;
use axum::{
    Json, Router,
    extract::State,
    http::{StatusCode, header},
    response::{IntoResponse, Response},
    routing::post,
};

use super::{RegistryCallError, RegistryClient, RegistryLink};
use crate::admin::{StatusSource, problem};

#[derive(Clone)]
struct DrainState {
    registry: Option<RegistryClient>,
    status: StatusSource,
}

/// Returns a router that serves `POST /drain`.
pub(crate) fn route(registry: Option<&RegistryLink>, status: StatusSource) -> Router {
    let registry = registry.map(|link| link.client.clone());
    Router::new()
        .route("/drain", post(drain))
        .with_state(DrainState { registry, status })
}

async fn drain(State(state): State<DrainState>) -> Response {
    let Some(registry) = &state.registry else {
        let text = "this node has no registry that could replace it; stop its process";
        return problem(StatusCode::CONFLICT, Notice::new("no_registry", text));
    };
    let Some(label) = (state.status)().and_then(|status| status.node_id) else {
        let why = Notice::new("not_started", "not started");
        return problem(StatusCode::SERVICE_UNAVAILABLE, why);
    };

    match registry.drain(&label).await {
        Ok(change) => (StatusCode::ACCEPTED, Json(change)).into_response(),
        Err(RegistryCallError::Refused(why)) => {
            let status = StatusCode::from_u16(why.status).unwrap_or(StatusCode::BAD_GATEWAY);
            let headers = [(header::CONTENT_TYPE, "application/problem+json")];
            (status, headers, Json(*why)).into_response()
        }
        Err(error) => problem(
            StatusCode::BAD_GATEWAY,
            Notice::new("registry_unreachable", error),
        ),
    }
}
