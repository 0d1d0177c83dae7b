//! Names the actor of each administrative call, and records the call.
//!
//! The record is durable before the call is handled, so neither a crash nor a caller who disconnects leaves a change without one.

use axolotl_common::tokens::TokenId;
use axolotl_registry_core::types::admin_call::AdminCall;
use axolotl_service::control_socket::{LOCAL_ACTOR, SocketPeer};
use axum::{
    extract::{ConnectInfo, Request},
    http::{Extensions, Method, request::Parts},
};

use super::{
    Api,
    call::OnControlSocket,
    error::{ApiError, RequestFault},
};

/// Most characters of a path, and bytes of a body, in an event; with the cap on events this bounds the store.
const MAX_TEXT_LEN: usize = 256;
/// Calls whose bodies hold no secret. Readers see events, so other bodies are left out.
const PUBLIC_BODIES: [&str; 9] = [
    "/forks",
    "/maintenance/begin",
    "/maintenance/end",
    "/owners",
    "/params",
    "/recover",
    "/scale",
    "/tokens",
    "/upgrade",
];

/// Returns the caller, if the request came by the control socket of this very process.
pub(super) fn socket_peer(extensions: &Extensions) -> Option<SocketPeer> {
    extensions
        .get::<ConnectInfo<SocketPeer>>()
        .map(|peer| peer.0)
}

/// An authenticated operator.
pub(super) struct Actor {
    name: String,
    uid: Option<u32>,
}

impl Actor {
    /// Checks the admin token. Only this process's own socket needs none, so it works while the token file is invalid.
    pub(super) fn of(request: &Request, api: &Api) -> Result<Self, RequestFault> {
        let local = |uid| Self {
            name: LOCAL_ACTOR.to_owned(),
            uid,
        };
        if let Some(peer) = socket_peer(request.extensions()) {
            return Ok(local(peer.uid));
        }
        let name = api.registry.admin_token().name_shown(request.headers());
        let name = name.ok_or(RequestFault::AdminToken)?;
        Ok(match request.extensions().get::<OnControlSocket>() {
            Some(forwarded) => local(forwarded.uid),
            None => Self { name, uid: None },
        })
    }

    /// Records a call, unless it is routine.
    pub(super) async fn record(
        self,
        parts: &Parts,
        body: &[u8],
        api: &Api,
    ) -> Result<(), ApiError> {
        let path = parts.uri.path();
        let pid = socket_peer(&parts.extensions).and_then(|peer| peer.pid);
        if is_routine(&parts.method, path) || pid.is_some_and(|pid| api.registry.is_archiver(pid)) {
            return Ok(());
        }
        let start = &body[..body.len().min(MAX_TEXT_LEN)];
        let is_shown = !start.is_empty() && PUBLIC_BODIES.contains(&path);
        let call = AdminCall {
            actor: self.name,
            uid: self.uid,
            method: parts.method.to_string(),
            path: public_path(path),
            body_prefix: is_shown.then(|| String::from_utf8_lossy(start).into_owned()),
        };
        Ok(api
            .registry
            .record_call(call, is_polled(&parts.method, path))
            .await?)
    }
}

/// Whether a call only lists something, or reports on a backup. A new route is recorded unless it is added here.
fn is_routine(method: &Method, path: &str) -> bool {
    match path {
        "/tokens" | "/backup/sources" | "/backup/archives" => method.is_safe(),
        "/backup/progress" | "/backup/success" | "/backup/failure" => true,
        _ => false,
    }
}

/// Whether commands repeat a call for as long as they run.
fn is_polled(method: &Method, path: &str) -> bool {
    path.starts_with("/maintenance/") || (method.is_safe() && path.ends_with("/blocks"))
}

/// Returns a path without a whole token that was given in place of its ID.
fn public_path(path: &str) -> String {
    match path.strip_prefix("/tokens/") {
        Some(id) if id != "rotate" && id.parse::<TokenId>().is_err() => "/tokens/{id}".to_owned(),
        _ => path.chars().take(MAX_TEXT_LEN).collect(),
    }
}
