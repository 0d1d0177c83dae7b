//! The header with which a client that polls asks for a short answer (RFC 7240). Earlier releases ignore it, so a short answer
//! is always a subset of the full one.

use axum::http::HeaderMap;

/// Name of the header.
pub const PREFER_HEADER: &str = "prefer";
/// Its value for a short answer.
pub const MINIMAL: &str = "return=minimal";

/// Returns whether a request asks for a short answer.
pub fn prefers_minimal(headers: &HeaderMap) -> bool {
    headers
        .get(PREFER_HEADER)
        .is_some_and(|value| value == MINIMAL)
}
