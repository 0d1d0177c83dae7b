//! The routes of a standby replica, which serves its own probes and metrics, and forwards every
//! other request to the active replica.
//!
//! Forwarding adds no authority: the active replica checks signatures and tokens as if it had been
//! called directly. The exception is a caller on the standby's control socket, who could read the
//! standby's key files anyway. For that caller, the standby adds the admin token and vouches that
//! the request came through the socket. Likewise it adds the read token for a reader that needs none
//! here, because the active replica takes every forwarded request for another machine's.

use std::time::Duration;

use axolotl_common::registry_api::{ChainHalt, MAX_ANSWER_BYTES, MAX_HISTORY_ANSWER_BYTES};
use axolotl_service::{
    audience::Audience,
    bearer::BearerToken,
    http_client::{is_loopback, root_cause},
    http_server::{BodyBudget, Connection},
    rpc_access::TokenFile,
};
use axum::{
    Extension, Router,
    body::{Body, Bytes},
    extract::{Request, State},
    http::{HeaderMap, HeaderName, HeaderValue, Method, header},
    response::{IntoResponse, Response},
    routing::get,
};
use futures::{StreamExt, stream};
use reqwest::Url;
use tokio::{sync::watch, time::timeout};

use super::{
    REQUEST_TIMEOUT, admission,
    call::{OnControlSocket, read_body},
    error::{ApiError, RequestFault},
    probes,
    reader::is_anonymous_reader,
};
use crate::replica::{Leadership, metrics::ReplicaMetrics};

/// Marks a forwarded request, which is never forwarded again.
const FORWARDED: HeaderName = HeaderName::from_static("axolotl-forwarded");
/// Carries the replicas' secret, on a request that came through a standby's control socket.
pub(super) const ON_SOCKET: HeaderName = HeaderName::from_static("axolotl-control-socket");
/// Carries the user ID of the caller on the control socket. Valid only together with [`ON_SOCKET`].
pub(super) const SOCKET_UID: HeaderName = HeaderName::from_static("axolotl-control-uid");
/// Names the client of a forwarded request, for the audit trail.
pub(super) const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
/// Headers that apply to a single connection, and are not forwarded (RFC 9110, section 7.6.1).
const HOP_BY_HOP: [HeaderName; 6] = [
    header::CONNECTION,
    header::EXPECT,
    header::TE,
    header::TRAILER,
    header::TRANSFER_ENCODING,
    header::UPGRADE,
];
/// The timeout for the response headers, a little longer than the active replica's own timeout.
const FORWARD_TIMEOUT: Duration = REQUEST_TIMEOUT.saturating_add(Duration::from_secs(1));

/// The state that the routes of a standby share.
#[derive(Clone)]
pub struct StandbyForwarder {
    /// Calls the active replica.
    pub http: reqwest::Client,
    /// Which replica is active.
    pub leadership: watch::Receiver<Leadership>,
    /// The halt of the chain that the [lookout](crate::replica::lookout) has detected, if any.
    pub chain_halt: watch::Receiver<Option<ChainHalt>>,
    /// The standby's own metrics.
    pub metrics: ReplicaMetrics,
    /// The admin token, which is accepted for the metrics in place of the read token.
    pub admin_token: TokenFile,
    /// The token that readers of the metrics present.
    pub read_token: Option<TokenFile>,
    /// Who may read without a credential, if anybody.
    pub anonymous_readers: Option<Audience>,
    /// See [`crate::replica::replica_secret`].
    pub replica_secret: BearerToken,
}

/// Returns the routes of a standby.
pub fn router(forwarder: StandbyForwarder) -> Router {
    Router::new()
        .route("/livez", get(probes::livez))
        .route("/healthz", get(probes::healthz))
        .route("/readyz", get(readyz))
        .route("/metrics", get(metrics))
        .fallback(forward)
        .layer(Extension(admission::body_budget()))
        .with_state(forwarder)
}

/// Returns the URL of the active replica.
fn active_replica_url(
    leadership: &Leadership,
    halt: &watch::Receiver<Option<ChainHalt>>,
) -> Result<Url, RequestFault> {
    let cause = match leadership {
        Leadership::Other(url, _) => return Ok(url.clone()),
        Leadership::Own | Leadership::Vacant => "a failover is in progress".to_owned(),
        Leadership::Unknown(cause) => match &*halt.borrow() {
            Some(halt) => format!("{halt} ({cause})"),
            None => cause.to_string(),
        },
    };
    Err(RequestFault::NoActiveRegistry { cause })
}

async fn readyz(State(forwarder): State<StandbyForwarder>) -> Result<&'static str, ApiError> {
    active_replica_url(&forwarder.leadership.borrow(), &forwarder.chain_halt)?;
    Ok("ok\n")
}

async fn metrics(
    State(forwarder): State<StandbyForwarder>,
    request: Request,
) -> Result<impl IntoResponse, ApiError> {
    let (parts, _) = request.into_parts();
    let read_token = forwarder.read_token.as_ref();
    let may_read = read_token.is_some_and(|token| token.accepts_request(&parts.headers))
        || forwarder.admin_token.accepts_request(&parts.headers)
        || is_anonymous_reader(forwarder.anonymous_readers.as_ref(), &parts);
    if !may_read {
        return Err(RequestFault::ReadToken.into());
    }

    let content_type = [(header::CONTENT_TYPE, probes::OPEN_METRICS)];
    let is_halted = forwarder.chain_halt.borrow().is_some();
    Ok((content_type, forwarder.metrics.text(is_halted)))
}

fn without_hop_by_hop(mut headers: HeaderMap) -> HeaderMap {
    for name in HOP_BY_HOP {
        headers.remove(name);
    }
    headers
}

/// Forwards a request to the active replica, and streams the response back.
async fn forward(
    State(forwarder): State<StandbyForwarder>,
    Extension(body_budget): Extension<BodyBudget>,
    request: Request,
) -> Result<Response, ApiError> {
    let (parts, body) = request.into_parts();
    let connection = parts.extensions.get::<Connection>();

    // Read the whole body first, so that a slow client holds no connection to the active replica.
    let max_body_bytes = if parts.uri.path().starts_with("/history/answers/") {
        MAX_HISTORY_ANSWER_BYTES
    } else {
        MAX_ANSWER_BYTES
    };
    let body = read_body(body, max_body_bytes, &body_budget, connection).await?;

    let mut leadership = forwarder.leadership;
    let url = active_replica_url(&leadership.borrow_and_update(), &forwarder.chain_halt)?;
    if parts.headers.contains_key(FORWARDED) {
        let cause = "the replica that this one forwards to is a standby too".to_owned();
        return Err(RequestFault::NoActiveRegistry { cause }.into());
    }

    let mut target = url.clone();
    target.set_path(parts.uri.path());
    target.set_query(parts.uri.query());

    let reads_anonymously = parts.method == Method::GET
        && !parts.headers.contains_key(header::AUTHORIZATION)
        && is_anonymous_reader(forwarder.anonymous_readers.as_ref(), &parts);

    let mut headers = without_hop_by_hop(parts.headers);
    headers.insert(FORWARDED, HeaderValue::from_static("1"));
    headers.remove(SOCKET_UID);
    let client = connection.map(|connection| connection.address().to_string());
    if let Some(client) = client.and_then(|client| HeaderValue::try_from(client).ok()) {
        headers.append(FORWARDED_FOR, client);
    }

    // Send secrets only over TLS or loopback. With the replicas' secret, an eavesdropper could
    // request a backup of the authority key.
    let is_confidential = url.scheme() == "https" || is_loopback(url.as_str());
    if reads_anonymously
        && is_confidential
        && let Some(token) = forwarder.read_token.as_ref().and_then(TokenFile::outgoing)
    {
        headers.insert(header::AUTHORIZATION, token.header());
    }
    if let Some(caller) = parts.extensions.get::<OnControlSocket>()
        && is_confidential
    {
        headers.insert(ON_SOCKET, forwarder.replica_secret.header());
        headers.extend(
            caller
                .caller_uid
                .map(|uid| (SOCKET_UID, HeaderValue::from(uid))),
        );
    }

    let is_heartbeat = parts.method == Method::POST && parts.uri.path() == "/health";
    let is_node_call = is_heartbeat || parts.uri.path() == "/control";

    let sending = forwarder
        .http
        .request(parts.method, target)
        .headers(headers)
        .body(Bytes::from_owner(body))
        .send();
    let busy = connection.map(Connection::busy);
    let sent = tokio::select! {
        sent = timeout(FORWARD_TIMEOUT, sending) => sent.ok(),
        _ = leadership.changed() => None,
    };
    let response = match sent {
        Some(Ok(response)) => response,
        Some(Err(error)) if error.is_connect() => {
            let cause = format!(
                "the active one, {url}, is unreachable: {}",
                root_cause(&error)
            );
            return Err(RequestFault::NoActiveRegistry { cause }.into());
        }
        _ => return Err(RequestFault::ActiveRegistryLost.into()),
    };

    // Heartbeats and `/control` succeed only with the signature of a registered node.
    let is_from_registered_node = is_node_call && response.status().is_success();
    if is_from_registered_node && let Some(connection) = connection {
        connection.trust();
    }

    let status = response.status();
    let headers = without_hop_by_hop(response.headers().clone());

    // Abort the body on a failover, because a stream from a paused replica would stay silent. Use
    // an error: after a normal end, the client would take the truncated body for a complete one.
    let failover = stream::once(async move {
        // Keep the connection from being evicted as idle. The active replica bounds the streams.
        let _busy = busy;
        let _ = leadership.changed().await;
        Some(Err(axum::Error::new(RequestFault::ActiveRegistryLost)))
    });

    // A `None` item marks the end of the body, so that the merged stream ends without a failover.
    let chunks = response
        .bytes_stream()
        .map(|chunk| Some(chunk.map_err(axum::Error::new)));
    let chunks = stream::select(chunks.chain(stream::iter([None])), failover)
        .scan((), |(), chunk| std::future::ready(chunk));
    Ok((status, headers, Body::from_stream(chunks)).into_response())
}
