//! `POST /drain` on the control socket: the user that runs a node takes it out in order, without a token. The registry gives its
//! seat to another node and then stops it, as for an operator of its own.

use axolotl_common::registry_api::Notice;
use axum::{
    Json, Router,
    extract::State,
    http::{StatusCode, header},
    response::{IntoResponse, Response},
    routing::post,
};

use super::{CallError, RegistryClient, RegistryLink};
use crate::admin::{StatusSource, problem};

#[derive(Clone)]
struct Leaving {
    registry: Option<RegistryClient>,
    status: StatusSource,
}

/// Returns the route.
pub(crate) fn route(registry: Option<&RegistryLink>, status: StatusSource) -> Router {
    let registry = registry.map(|link| link.client.clone());
    let leaving = Leaving { registry, status };
    Router::new()
        .route("/drain", post(drain))
        .with_state(leaving)
}

async fn drain(State(leaving): State<Leaving>) -> Response {
    let Some(registry) = &leaving.registry else {
        let text = "this node has no registry that could replace it; stop its process";
        return problem(StatusCode::CONFLICT, Notice::new("no_registry", text));
    };
    let Some(label) = (leaving.status)().and_then(|status| status.node_id) else {
        let why = Notice::new("not_started", "not started");
        return problem(StatusCode::SERVICE_UNAVAILABLE, why);
    };
    match registry.drain(&label).await {
        Ok(decided) => (StatusCode::ACCEPTED, Json(decided)).into_response(),
        Err(CallError::Refused(why)) => {
            let status = StatusCode::from_u16(why.status).unwrap_or(StatusCode::BAD_GATEWAY);
            let kind = [(header::CONTENT_TYPE, "application/problem+json")];
            (status, kind, Json(*why)).into_response()
        }
        Err(error) => problem(
            StatusCode::BAD_GATEWAY,
            Notice::new("registry_unreachable", error),
        ),
    }
}
