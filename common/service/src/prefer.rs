//! The `Prefer` header (RFC 7240), with which a polling client asks for a short response. Earlier
//! releases ignore the header, so a short response is always a subset of the full response.

use axum::http::HeaderMap;

/// Name of the header.
pub const PREFER_HEADER: &str = "prefer";
/// The header's value that asks for a short response.
pub const MINIMAL: &str = "return=minimal";

/// Returns whether a request asks for a short response.
pub fn prefers_minimal(headers: &HeaderMap) -> bool {
    headers
        .get(PREFER_HEADER)
        .is_some_and(|value| value == MINIMAL)
}
