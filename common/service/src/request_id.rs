//! Request ids. A request has the same id in the log of each server that it passes through, and in
//! its response.

#[cfg(test)]
mod tests;

use std::{
    fmt,
    hash::{BuildHasher, Hasher, RandomState},
    sync::{
        Arc, LazyLock,
        atomic::{AtomicU64, Ordering},
    },
};

use axum::http::HeaderMap;

/// The header that carries the id, in both the request and its response.
pub const REQUEST_ID_HEADER: &str = "x-request-id";

/// The longest id that is accepted from a caller, because the id appears in every log line of the
/// request. A UUID has 36 bytes, a trace id 32.
const MAX_ID_BYTES: usize = 64;

/// Id of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestId(Arc<str>);

impl RequestId {
    /// Returns an id that no other request has.
    pub fn generate() -> Self {
        static NEXT_NUMBER: AtomicU64 = AtomicU64::new(1);
        /// A random value that keeps the ids of different processes apart.
        static PROCESS_PREFIX: LazyLock<u64> =
            LazyLock::new(|| RandomState::new().build_hasher().finish());

        let number = NEXT_NUMBER.fetch_add(1, Ordering::Relaxed);
        Self(format!("{:08x}-{number}", *PROCESS_PREFIX >> 32).into())
    }

    /// Returns the id that the caller sent, or a new id if it is missing or not safe to log.
    pub fn of(headers: &HeaderMap) -> Self {
        let callers_id = headers
            .get(REQUEST_ID_HEADER)
            .and_then(|id| id.to_str().ok())
            .filter(|id| is_safe_to_log(id));

        match callers_id {
            Some(id) => Self(id.into()),
            None => Self::generate(),
        }
    }

    /// Returns the text of the header.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

fn is_safe_to_log(id: &str) -> bool {
    let is_safe_byte = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    (1..=MAX_ID_BYTES).contains(&id.len()) && id.bytes().all(is_safe_byte)
}
