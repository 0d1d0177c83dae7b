//! Who may read what the registry knows.
//!
//! By default that is anybody who reaches the port. With `READ_TOKEN_FILE` a reader shows that token or an admin
//! token; registered nodes sign their calls instead. Probes and the OpenAPI document stay open.

use std::sync::{Arc, OnceLock};

use axolotl_common::{PublicKey, signed_request::HEADER_KEY};
use axum::{extract::FromRequestParts, http::request::Parts};

use super::{
    Api,
    actor::{check_scope, socket_peer},
    admission::RequestPermit,
    call::verify,
    error::{ApiError, RequestFault},
    rights::is_for_joining,
};
use crate::service::KeyStanding;

/// A call that reads, from a caller who may: without a body, with its place.
pub(super) struct ReadCall {
    _place: RequestPermit,
}

/// The node key that opened a read, and the standing that it needs for it. The layer that ends streams asks for them.
#[derive(Clone, Debug, Default)]
pub(super) struct ReadingKey(Arc<OnceLock<(PublicKey, KeyStanding)>>);

impl ReadingKey {
    pub(super) fn get(&self) -> Option<(PublicKey, KeyStanding)> {
        self.0.get().copied()
    }
}

/// Checks that a caller may read.
///
/// # Errors
/// When the call has no credential, or one that is limited to other routes.
pub(super) fn may_read(parts: &Parts, api: &Api) -> Result<(), ApiError> {
    let (registry, headers) = (&api.registry, &parts.headers);
    let is_open = registry
        .read_token()
        .is_none_or(|token| token.is_shown(headers));
    if is_open || socket_peer(&parts.extensions).is_some() {
        return Ok(());
    }

    if let Some(holder) = registry.admin_token().holder_shown(headers) {
        return Ok(check_scope(holder.scope, parts)?);
    }
    if headers.contains_key(HEADER_KEY) {
        return node_may_read(parts, api);
    }
    Err(RequestFault::ReadToken.into())
}

/// Reading changes nothing, so a call that is replayed within the time of its signature does no harm.
fn node_may_read(parts: &Parts, api: &Api) -> Result<(), ApiError> {
    let key = verify(parts, b"", api)?.key;
    let standing = api.registry.standing_of(&key);
    let standing = standing.ok_or(RequestFault::ReadToken)?;

    let needed = if is_for_joining(parts) {
        KeyStanding::Registered
    } else {
        KeyStanding::Trusted
    };
    if standing < needed {
        return Err(RequestFault::NodeUnapproved.into());
    }

    if let Some(reading) = parts.extensions.get::<ReadingKey>() {
        // One request has one signer.
        let _ = reading.0.set((key, needed));
    }
    Ok(())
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
