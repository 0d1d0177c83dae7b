//! Besu's `/liveness` and `/readiness`, which the load balancers of a chain that moved here still call.

use axum::{
    http::{StatusCode, header::CONTENT_TYPE},
    response::{IntoResponse, Response},
};

/// Returns Besu's answer to a probe.
pub fn besu_probe(is_up: bool) -> Response {
    let (status, body) = match is_up {
        true => (StatusCode::OK, r#"{"status":"UP"}"#),
        false => (StatusCode::SERVICE_UNAVAILABLE, r#"{"status":"DOWN"}"#),
    };
    (status, [(CONTENT_TYPE, "application/json")], body).into_response()
}
