//! Access control for requests that only read.
//!
//! A reader presents the read token or an admin token; registered nodes sign their requests instead.
//! Without `READ_TOKEN_FILE`, the registry's [`Audience`] needs none of these. Probes and the OpenAPI
//! document stay open.

use std::sync::{Arc, OnceLock};

use axolotl_common::{PublicKey, signed_request::HEADER_KEY};
use axolotl_service::audience::Audience;
use axum::{extract::FromRequestParts, http::request::Parts};

use super::{
    ApiState,
    actor::{check_scope, socket_peer},
    admission::RequestPermit,
    call::verify,
    error::{ApiError, RequestFault},
    rights::is_for_joining,
};
use crate::service::KeyStanding;

/// Extracts an authorised read request, which has no body, and holds its concurrency permit.
pub(super) struct ReadCall {
    _permit: RequestPermit,
}

/// The node key that signed a read request, and the standing (level of trust) that the request
/// needs. The middleware uses both to end a streamed response when the key loses that standing.
#[derive(Clone, Debug, Default)]
pub(super) struct ReaderKeySlot(Arc<OnceLock<(PublicKey, KeyStanding)>>);

impl ReaderKeySlot {
    pub(super) fn get(&self) -> Option<(PublicKey, KeyStanding)> {
        self.0.get().copied()
    }
}

/// Returns whether a caller may read without a credential.
pub(super) fn is_anonymous_reader(readers: Option<&Audience>, parts: &Parts) -> bool {
    readers.is_some_and(|readers| readers.check(&parts.extensions, &parts.headers).is_ok())
}

/// Checks that a caller may read.
///
/// # Errors
/// When the call has no credential, or one that is limited to other routes.
pub(super) fn authorise_read(parts: &Parts, api: &ApiState) -> Result<(), ApiError> {
    let registry = &api.registry;
    let headers = &parts.headers;

    let has_read_token = registry
        .read_token()
        .is_some_and(|token| token.accepts_request(headers));
    let needs_no_token = socket_peer(&parts.extensions).is_some()
        || is_anonymous_reader(api.anonymous_readers.as_ref(), parts);
    if has_read_token || needs_no_token {
        return Ok(());
    }

    if let Some(holder) = registry.admin_token().holder_of_request(headers) {
        return Ok(check_scope(holder.scope, parts)?);
    }
    if headers.contains_key(HEADER_KEY) {
        return node_may_read(parts, api);
    }
    Err(RequestFault::ReadToken.into())
}

/// Checks that the node that signed a request may read.
///
/// Replays are not detected. A read changes nothing, so replaying it while its signature is still
/// valid does no harm.
fn node_may_read(parts: &Parts, api: &ApiState) -> Result<(), ApiError> {
    let key = verify(parts, b"", api)?.key;
    let standing = api
        .registry
        .standing_of(&key)
        .ok_or(RequestFault::ReadToken)?;

    let required_standing = if is_for_joining(parts) {
        KeyStanding::Registered
    } else {
        KeyStanding::Trusted
    };
    if standing < required_standing {
        return Err(RequestFault::NodeUnapproved.into());
    }

    if let Some(reading_key) = parts.extensions.get::<ReaderKeySlot>() {
        // A request has only one signer, so a value that is already set names the same key.
        let _ = reading_key.0.set((key, required_standing));
    }
    Ok(())
}

impl FromRequestParts<ApiState> for ReadCall {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, api: &ApiState) -> Result<Self, ApiError> {
        authorise_read(parts, api)?;
        Ok(Self {
            _permit: RequestPermit::from_request_parts(parts, api).await?,
        })
    }
}
