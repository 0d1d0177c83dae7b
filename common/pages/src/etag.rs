//! Entity tags, for answers that a client may hold already.

use axum::http::{HeaderMap, header};
use sha2::{Digest, Sha256};

/// Returns the tag of a body.
pub fn of(body: &str) -> String {
    format!("\"{}\"", &hex::encode(Sha256::digest(body))[..32])
}

/// Returns whether the client holds the body with this tag.
pub fn is_cached(headers: &HeaderMap, current: &str) -> bool {
    headers
        .get(header::IF_NONE_MATCH)
        .and_then(|tags| tags.to_str().ok())
        .is_some_and(|tags| {
            tags.split(',')
                .map(str::trim)
                .any(|tag| tag.trim_start_matches("W/") == current)
        })
}
