//! Authenticates and authorises administrative calls.

use axolotl_service::{
    control_socket::{LOCAL_ACTOR, SocketPeer},
    rpc_access::AdminScope,
};
use axum::{
    extract::{ConnectInfo, Request},
    http::{Extensions, request::Parts},
};

use super::{ApiState, call::OnControlSocket, error::RequestFault, rights::scope_allows};

/// Returns the caller, if the request came by the control socket of this very process.
pub(super) fn socket_peer(extensions: &Extensions) -> Option<SocketPeer> {
    extensions
        .get::<ConnectInfo<SocketPeer>>()
        .map(|peer| peer.0)
}

/// Checks that a request is within the scope of its admin token, if that has one.
pub(super) fn check_scope(scope: Option<AdminScope>, request: &Parts) -> Result<(), RequestFault> {
    match scope {
        Some(scope) if !scope_allows(scope, request) => Err(RequestFault::TokenLimited {
            scope: scope.keyword(),
        }),
        _ => Ok(()),
    }
}

/// An authenticated operator.
pub(super) struct AuthenticatedOperator {
    pub(super) name: String,
    pub(super) uid: Option<u32>,
    pub(super) scope: Option<AdminScope>,
}

impl AuthenticatedOperator {
    /// Identifies the operator by the admin token. Only this process's own control socket needs no
    /// token, so the socket keeps working while the token file is invalid.
    pub(super) fn of(request: &Request, api: &ApiState) -> Result<Self, RequestFault> {
        let local = |uid, scope| Self {
            name: LOCAL_ACTOR.to_owned(),
            uid,
            scope,
        };
        if let Some(peer) = socket_peer(request.extensions()) {
            return Ok(local(peer.uid, None));
        }

        let holder = api
            .registry
            .admin_token()
            .holder_of_request(request.headers());
        let holder = holder.ok_or(RequestFault::AdminToken)?;
        if let Some(forwarded) = request.extensions().get::<OnControlSocket>() {
            return Ok(local(forwarded.caller_uid, holder.scope));
        }

        // Prefix a token that is named like the socket's actor. Token names contain no colon, so
        // the result cannot be mistaken for the socket or for another token.
        let name = match holder.name {
            name if name == LOCAL_ACTOR => format!("token:{name}"),
            name => name,
        };
        Ok(Self {
            name,
            uid: None,
            scope: holder.scope,
        })
    }
}
