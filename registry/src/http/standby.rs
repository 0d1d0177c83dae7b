//! The routes of a standby replica: its own probes and metrics, and everything else from the active replica.
//!
//! The standby adds no authority: the active replica checks signatures and tokens as if it had been called directly. Only
//! for a caller on its control socket, who could read its key files anyway, it adds the admin token and vouches for the socket.

use std::time::Duration;

use axolotl_common::registry_api::{ChainHalt, MAX_ANSWER_BYTES, MAX_HISTORY_ANSWER_BYTES};
use axolotl_service::{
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
};
use crate::replica::{Leadership, metrics::ReplicaMetrics};

/// Marks a forwarded request, which is never forwarded again.
const FORWARDED: HeaderName = HeaderName::from_static("axolotl-forwarded");
/// Carries the replicas' secret, on a request that came through a standby's control socket.
pub(super) const ON_SOCKET: HeaderName = HeaderName::from_static("axolotl-control-socket");
/// Carries the user on that socket; counts only beside [`ON_SOCKET`].
pub(super) const SOCKET_UID: HeaderName = HeaderName::from_static("axolotl-control-uid");
/// Names the client of a forwarded request, for the audit trail.
pub(super) const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
/// Headers about one connection (RFC 9110, section 7.6.1).
const HOP_BY_HOP: [HeaderName; 6] = [
    header::CONNECTION,
    header::EXPECT,
    header::TE,
    header::TRAILER,
    header::TRANSFER_ENCODING,
    header::UPGRADE,
];
/// Timeout for the head of the response: a little more than the active replica takes to give up by itself.
const FORWARD_TIMEOUT: Duration = REQUEST_TIMEOUT.saturating_add(Duration::from_secs(1));

/// What the routes share.
#[derive(Clone)]
pub struct Forwarder {
    /// Calls the active replica.
    pub http: reqwest::Client,
    /// Who is active.
    pub leadership: watch::Receiver<Leadership>,
    /// What the [lookout](crate::replica::lookout) has found.
    pub halt: watch::Receiver<Option<ChainHalt>>,
    /// The standby's own metrics.
    pub metrics: ReplicaMetrics,
    /// Also lets a caller read the metrics.
    pub admin_token: TokenFile,
    /// What readers of the metrics must show, if anything.
    pub read_token: Option<TokenFile>,
    /// See [`crate::replica::secret`].
    pub secret: BearerToken,
}

/// Returns the routes of a standby.
pub fn router(forwarder: Forwarder) -> Router {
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
fn active(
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

async fn readyz(State(forwarder): State<Forwarder>) -> Result<&'static str, ApiError> {
    active(&forwarder.leadership.borrow(), &forwarder.halt)?;
    Ok("ok\n")
}

async fn metrics(
    State(forwarder): State<Forwarder>,
    headers: HeaderMap,
) -> Result<impl IntoResponse, ApiError> {
    let read_token = forwarder.read_token.as_ref();
    if !read_token.is_none_or(|token| token.is_shown(&headers))
        && !forwarder.admin_token.is_shown(&headers)
    {
        return Err(RequestFault::ReadToken.into());
    }
    let kind = [(header::CONTENT_TYPE, probes::OPEN_METRICS)];
    let is_halted = forwarder.halt.borrow().is_some();
    Ok((kind, forwarder.metrics.text(is_halted)))
}

fn end_to_end(mut headers: HeaderMap) -> HeaderMap {
    for name in HOP_BY_HOP {
        headers.remove(name);
    }
    headers
}

async fn forward(
    State(forwarder): State<Forwarder>,
    Extension(bodies): Extension<BodyBudget>,
    request: Request,
) -> Result<Response, ApiError> {
    let (parts, body) = request.into_parts();
    let connection = parts.extensions.get::<Connection>();
    // Read here, so that a slow client holds no connection to the active replica.
    let most = match parts.uri.path().starts_with("/history/answers/") {
        true => MAX_HISTORY_ANSWER_BYTES,
        false => MAX_ANSWER_BYTES,
    };
    let body = read_body(body, most, &bodies, connection).await?;
    let mut leadership = forwarder.leadership;
    let url = active(&leadership.borrow_and_update(), &forwarder.halt)?;
    if parts.headers.contains_key(FORWARDED) {
        let cause = "the replica that this one forwards to is a standby too".to_owned();
        return Err(RequestFault::NoActiveRegistry { cause }.into());
    }
    let mut target = url.clone();
    target.set_path(parts.uri.path());
    target.set_query(parts.uri.query());
    let mut headers = end_to_end(parts.headers);
    headers.insert(FORWARDED, HeaderValue::from_static("1"));
    headers.remove(SOCKET_UID);
    let client = connection.map(|connection| connection.address().to_string());
    if let Some(client) = client.and_then(|client| HeaderValue::try_from(client).ok()) {
        headers.append(FORWARDED_FOR, client);
    }
    // With the secret, an eavesdropper could ask for a backup of the authority key.
    if let Some(caller) = parts.extensions.get::<OnControlSocket>()
        && (url.scheme() == "https" || is_loopback(url.as_str()))
    {
        headers.insert(ON_SOCKET, forwarder.secret.header());
        headers.extend(caller.uid.map(|uid| (SOCKET_UID, HeaderValue::from(uid))));
    }
    let is_heartbeat = parts.method == Method::POST && parts.uri.path() == "/health";
    let is_of_node = is_heartbeat || parts.uri.path() == "/control";
    let request = forwarder.http.request(parts.method, target);
    let sending = request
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
    // These two succeed only with the signature of a registered node.
    if let Some(connection) = connection.filter(|_| is_of_node && response.status().is_success()) {
        connection.trust();
    }
    let (status, headers) = (response.status(), end_to_end(response.headers().clone()));
    // A stream from a paused replica would stay silent. An error, unlike an end, does not pass for a complete body.
    let failover = stream::once(async move {
        // The active replica bounds the streams, so the connection is not evicted as idle.
        let _busy = busy;
        let _ = leadership.changed().await;
        Some(Err(axum::Error::new(RequestFault::ActiveRegistryLost)))
    });
    let chunks = response.bytes_stream();
    let chunks = chunks.map(|chunk| Some(chunk.map_err(axum::Error::new)));
    let chunks = stream::select(chunks.chain(stream::iter([None])), failover)
        .scan((), |(), chunk| std::future::ready(chunk));
    Ok((status, headers, Body::from_stream(chunks)).into_response())
}
