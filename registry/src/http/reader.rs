//! Who may read what the registry knows.
//!
//! By default that is anybody who reaches the port. With `READ_TOKEN_FILE` a reader shows that token or the admin
//! token; registered nodes sign their calls instead. Probes and the OpenAPI document stay open.

use axolotl_common::signed_request::HEADER_KEY;
use axum::{extract::FromRequestParts, http::request::Parts};

use super::{
    Api,
    admission::RequestPermit,
    audit::socket_peer,
    call::verify,
    error::{ApiError, RequestFault},
};

/// A call that reads, from a caller who may: without a body, with its place.
pub(super) struct ReadCall {
    _place: RequestPermit,
}

/// Checks that a caller may read.
///
/// # Errors
/// When the call shows no token and is not signed by a registered node.
pub(super) fn may_read(parts: &Parts, api: &Api) -> Result<(), ApiError> {
    let registry = &api.registry;
    let Some(token) = registry.read_token() else {
        return Ok(());
    };
    let headers = &parts.headers;
    if token.is_shown(headers)
        || registry.admin_token().is_shown(headers)
        || socket_peer(&parts.extensions).is_some()
    {
        return Ok(());
    }
    // Reading changes nothing, so a call that is replayed within the time of its signature does no harm.
    if headers.contains_key(HEADER_KEY) && registry.knows(&verify(parts, b"", api)?.key) {
        return Ok(());
    }
    Err(RequestFault::ReadToken.into())
}

impl FromRequestParts<Api> for ReadCall {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, api: &Api) -> Result<Self, ApiError> {
        may_read(parts, api)?;
        Ok(Self {
            _place: RequestPermit::from_request_parts(parts, api).await?,
        })
    }
}
