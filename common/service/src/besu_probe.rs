//! Besu's `/liveness` and `/readiness` probes, which load balancers keep calling after a chain has
//! migrated from Besu.

use axum::{
    http::{StatusCode, header::CONTENT_TYPE},
    response::{IntoResponse, Response},
};

/// Returns the response that Besu gives to a probe.
pub fn besu_probe(is_up: bool) -> Response {
    let (status, body) = if is_up {
        (StatusCode::OK, r#"{"status":"UP"}"#)
    } else {
        (StatusCode::SERVICE_UNAVAILABLE, r#"{"status":"DOWN"}"#)
    };
    (status, [(CONTENT_TYPE, "application/json")], body).into_response()
}
