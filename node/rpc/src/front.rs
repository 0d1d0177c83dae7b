//! The hook by which a follower runs the gateway's code, the *front*, ahead of its own JSON-RPC
//! handlers (decision 89).
//!
//! ```text
//! http, websocket ──admitted body──▶ Front ──declines──▶ http::process
//!                                      └────takes it───▶ Backend ──▶ http::process
//! ```
//!
//! The server still owns the port, and admits clients. A [`FrontBackend`] has no address, so nobody but
//! the front can make calls through it, which skip the check of allowed methods.

use std::sync::{Arc, Weak};

use axolotl_common::head_mark::HeadMark;
use axolotl_service::{http_server::ConnectionTable, rpc_access::AccessGrant};
use axolotl_shares::ClientPath;
use axum::{
    body::Bytes,
    http::{HeaderMap, StatusCode},
    response::Response,
};
use futures::future::BoxFuture;

use crate::{
    RpcError, RpcServerState,
    call::Caller,
    heads,
    http::{process, refuse, respond},
};

/// A handler that is offered each request body before the node processes it.
pub trait Front: Send + Sync {
    /// Returns the answer to a body; `None` leaves the body to the node. A front that answers must
    /// check and count each call against the client's grant.
    fn answer(&self, request: FrontRequest<'_>) -> Option<BoxFuture<'static, Response>>;
}

/// A body from a client that the server has admitted.
pub struct FrontRequest<'a> {
    /// One call, or a batch.
    pub body: &'a Bytes,
    /// The headers of an HTTP request; `None` for a WebSocket message.
    pub headers: Option<&'a HeaderMap>,
    /// The client's address, and the addresses for which it claims to forward.
    pub client: ClientPath,
    /// The rights of the client's token.
    pub grant: &'a AccessGrant,
    /// Executes the front's calls on behalf of this client: they wait in the client's queues, and
    /// name the client when they are forwarded to the upstream.
    pub backend: FrontBackend,
}

/// The handle through which the front calls the node.
#[derive(Clone)]
pub struct FrontBackend {
    /// Weak, because the server owns the front. A cycle would keep the chain open at shutdown.
    rpc: Weak<RpcServerState>,
    caller: Caller,
}

impl FrontBackend {
    fn new(rpc: &Arc<RpcServerState>, client: &Caller) -> Self {
        // The front looks things up with methods that its client may not be allowed to call.
        let caller = Caller {
            access_grant: AccessGrant::default(),
            is_from_front: true,
            ..client.clone()
        };
        Self {
            rpc: Arc::downgrade(rpc),
            caller,
        }
    }

    /// Answers a body as over HTTP, once the chain has reached `seen`.
    pub async fn answer(self, body: Bytes, seen: HeadMark) -> Response {
        let Some(rpc) = self.rpc.upgrade() else {
            let stopping = RpcError::limit("this node is stopping; use another node".into());
            return refuse(StatusCode::SERVICE_UNAVAILABLE, stopping);
        };

        let answer = async { respond(process(&rpc, &self.caller, &body).await) };
        heads::at(&rpc, Some(seen), answer).await
    }
}

/// Starts a front, given a backend for the front's own calls and the node's client connections.
pub type StartFront =
    Box<dyn FnOnce(FrontBackend, Arc<ConnectionTable>) -> std::io::Result<Box<dyn Front>> + Send>;

/// Starts a front, and installs it ahead of the node's handlers.
pub(super) fn install(rpc: &Arc<RpcServerState>, start: StartFront) -> std::io::Result<()> {
    let backend = FrontBackend::new(rpc, &Caller::default());
    let front = start(backend, Arc::clone(&rpc.connections))?;
    rpc.front.get_or_init(|| front);
    Ok(())
}

/// Offers a body to the front, if the node has one. Returns the answer if the front takes it.
pub(super) fn offer(
    rpc: &Arc<RpcServerState>,
    caller: &Caller,
    headers: Option<&HeaderMap>,
    body: &Bytes,
) -> Option<BoxFuture<'static, Response>> {
    rpc.front.get()?.answer(FrontRequest {
        body,
        headers,
        client: caller.client,
        grant: &caller.access_grant,
        backend: FrontBackend::new(rpc, caller),
    })
}
