//! The node's read-only HTTP API: `/livez`, `/readyz`, `/haltz`, `/metrics` and `/status`.
//!
//! If `READ_TOKEN_FILE` is set, `/metrics` and `/status` require the token in that file. Otherwise
//! they answer the node's [`Audience`]. `/docs` describes the routes.

mod reference;

use std::{sync::Arc, time::Duration};

use axolotl_common::{
    health::Unready,
    registry_api::{HaltProbe, NodeSelfStatus, Notice, Problem},
};
use axolotl_service::{
    audience::{Audience, ReadAccess},
    host_names::is_for_foreign_page,
    http_server::{ConnectionLimits, ConnectionTable, HttpServer, share_of_open_files},
    refusals::RefusalRecorder,
    rpc_access::TokenFile,
};
use axum::{
    Json, Router,
    extract::{Request, State},
    http::{StatusCode, header},
    middleware::{Next, from_fn_with_state},
    response::{IntoResponse, Response},
    routing::get,
};
use tokio::{runtime::Handle, sync::watch};

/// The maximum number of connections for probes and metrics. Each is used for one request.
const MAX_CONNECTIONS: usize = 32;
/// How long a client may take to send its request head, stay idle afterwards, or read nothing of
/// the response. A real probe gives up sooner.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// Readiness of the node: starting, ready or stopping.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Readiness {
    /// Not ready yet, for this reason.
    Starting(Unready),
    /// Ready: the head is caught up with the peers.
    Ready,
    /// The node is shutting down.
    Stopping,
}

impl Readiness {
    /// Returns whether the chain is known to have blocks that the node lacks.
    pub(crate) fn lacks_blocks(&self) -> bool {
        matches!(self, Self::Starting(reason) if reason.lacks_blocks())
    }

    /// Returns why the node is not ready, or `None` if it is ready.
    pub(crate) fn unready_reason(&self) -> Option<Unready> {
        match self {
            Self::Starting(reason) => Some(reason.clone()),
            Self::Ready => None,
            Self::Stopping => Some(Unready::Stopping),
        }
    }

    /// Returns whether the node has the newest blocks and reaches a quorum.
    pub(crate) fn has_caught_up(&self) -> bool {
        matches!(self, Self::Ready | Self::Starting(Unready::SyncingPool))
    }
}

/// Returns the node's status, or `None` while the node starts.
pub type StatusSource = Arc<dyn Fn() -> Option<NodeSelfStatus> + Send + Sync>;
/// Returns the metrics in Prometheus' text format.
pub type MetricsSource = Arc<dyn Fn() -> String + Send + Sync>;

#[derive(Clone)]
struct AdminState {
    readiness: watch::Receiver<Readiness>,
    status: StatusSource,
    metrics: MetricsSource,
    /// The runtime that sends and receives votes. `/livez` checks that it still runs tasks.
    main_runtime: Handle,
}

/// Returns the server for [`router`]. It allows few connections, and closes silent ones to make
/// room for new ones.
pub fn server() -> HttpServer {
    let max_connections = share_of_open_files(8, 4..=MAX_CONNECTIONS);
    HttpServer {
        name: "the node's HTTP server",
        connections: ConnectionTable::new(ConnectionLimits::total(max_connections)),
        request_head_timeout: PROBE_TIMEOUT,
        write_timeout: PROBE_TIMEOUT,
    }
}

/// Returns the routes. `/metrics` and `/status` require `read_token`, or answer `audience` if it
/// is `None`.
///
/// `/livez` answers only while the caller's runtime runs tasks, even if another runtime serves the
/// routes.
///
/// # Panics
/// If called outside a Tokio runtime.
pub fn router(
    readiness: watch::Receiver<Readiness>,
    status: StatusSource,
    metrics: MetricsSource,
    read_token: Option<TokenFile>,
    refusals: RefusalRecorder,
    audience: Audience,
) -> Router {
    Router::new()
        .route("/metrics", get(metrics_text))
        .route("/status", get(node_status))
        .route_layer(from_fn_with_state(
            (read_token, refusals, audience),
            authorize_reader,
        ))
        .route("/livez", get(livez))
        .route("/healthz", get(healthz))
        .route("/readyz", get(readyz))
        .route("/haltz", get(haltz))
        .route("/docs", get(reference::page))
        .route("/openapi.json", get(reference::document))
        .with_state(AdminState {
            readiness,
            status,
            metrics,
            main_runtime: Handle::current(),
        })
}

/// Refuses requests that lack the read token, and requests from foreign web pages.
async fn authorize_reader(
    State((token, refusals, audience)): State<(Option<TokenFile>, RefusalRecorder, Audience)>,
    request: Request,
    next: Next,
) -> Response {
    if is_for_foreign_page(request.headers()) {
        let text = "browsers must use an IP address or a local host name";
        let notice = Notice::new("foreign_host", text);
        return problem(StatusCode::MISDIRECTED_REQUEST, notice);
    }

    let access = ReadAccess {
        service: "node",
        token_file: token.as_ref(),
        audience: &audience,
        refusal_recorder: &refusals,
    };
    let refusal = access.refusal(&request, |status, code, text| {
        problem(status, Notice::new(code, text))
    });
    match refusal {
        Some(refusal) => refusal,
        None => next.run(request).await,
    }
}

fn unavailable(notice: Notice) -> Response {
    problem(StatusCode::SERVICE_UNAVAILABLE, notice)
}

/// Returns an error response with problem details (RFC 9457).
pub(crate) fn problem(status: StatusCode, notice: Notice) -> Response {
    let problem = Problem {
        type_uri: "about:blank".into(),
        title: status.canonical_reason().unwrap_or("Error").into(),
        status: status.as_u16(),
        code: notice.code,
        data: notice.data,
        detail: notice.message,
        signed_stop_order: None,
    };
    (
        status,
        [(header::CONTENT_TYPE, "application/problem+json")],
        Json(problem),
    )
        .into_response()
}

/// Liveness probe
#[utoipa::path(get, path = "/livez", tag = "probes", responses((status = 200, body = String, content_type = "text/plain")))]
async fn livez(State(admin): State<AdminState>) -> &'static str {
    // Wait for an empty task, so that the probe gets no answer if the main runtime hangs. An error
    // means that the process is exiting.
    let _ = admin.main_runtime.spawn(async {}).await;
    "ok\n"
}

/// Liveness probe (same as `/livez`)
#[utoipa::path(get, path = "/healthz", tag = "probes", responses((status = 200, body = String, content_type = "text/plain")))]
async fn healthz(admin: State<AdminState>) -> &'static str {
    livez(admin).await
}

/// A transaction that is sent to this node now would be included in a block
#[utoipa::path(
    get, path = "/readyz", tag = "probes",
    responses(
        (status = 200, body = String, content_type = "text/plain"),
        (status = 503, body = Problem, description = "why the node is not ready"),
    )
)]
async fn readyz(State(admin): State<AdminState>) -> Response {
    match admin.readiness.borrow().unready_reason() {
        None => "ok\n".into_response(),
        Some(reason) => unavailable((&reason).into()),
    }
}

/// Whether this node gets new blocks, for registry replicas that have lost etcd
#[utoipa::path(
    get, path = "/haltz", tag = "probes",
    responses(
        (status = 200, body = HaltProbe),
        (status = 503, body = Problem, description = "the node is starting"),
    )
)]
async fn haltz(State(admin): State<AdminState>) -> Response {
    match (admin.status)() {
        Some(status) => Json(HaltProbe::from(&status)).into_response(),
        None => unavailable(Notice::new("not_started", "not started")),
    }
}

/// Metrics in Prometheus' text format
#[utoipa::path(
    get, path = "/metrics", tag = "probes",
    responses(
        (status = 200, body = String, content_type = "application/openmetrics-text"),
        (status = 401, body = Problem, description = "a read token is needed"),
    )
)]
async fn metrics_text(State(admin): State<AdminState>) -> Response {
    let content_type = "application/openmetrics-text; version=1.0.0; charset=utf-8";
    ([(header::CONTENT_TYPE, content_type)], (admin.metrics)()).into_response()
}

/// The node's own view of itself
#[utoipa::path(
    get, path = "/status", tag = "node",
    responses(
        (status = 200, body = NodeSelfStatus),
        (status = 401, body = Problem, description = "a read token is needed"),
        (status = 503, body = Problem, description = "the node is starting"),
    )
)]
async fn node_status(State(admin): State<AdminState>) -> Response {
    match (admin.status)() {
        Some(status) => Json(status).into_response(),
        None => match admin.readiness.borrow().clone() {
            Readiness::Starting(reason) => unavailable((&reason).into()),
            _ => unavailable(Notice::new("not_started", "not started")),
        },
    }
}

#[cfg(test)]
mod tests;
