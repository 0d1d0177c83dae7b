//! The node's own read-only HTTP: `/livez`, `/readyz`, `/metrics`, `/status`. With `READ_TOKEN_FILE` the last two need that
//! token. `/docs` describes them.

mod reference;

use std::{fmt, sync::Arc, time::Duration};

use axolotl_common::{
    Epoch, Height,
    registry_api::{CatchUpProgress, NodeSelfStatus, Notice, Problem},
};
use axolotl_service::{
    host_names,
    http_server::{ConnectionLimits, Connections, HttpServer, share_of_open_files},
    rpc_access::{Republishing, TokenFile},
};
use axum::{
    Json, Router,
    extract::{Request, State},
    http::{HeaderMap, HeaderValue, StatusCode, header},
    middleware::{Next, from_fn_with_state},
    response::{IntoResponse, Response},
    routing::get,
};
use serde::Serialize;
use strum::{IntoStaticStr, VariantNames};
use tokio::{runtime::Handle, sync::watch};

/// Connections for probes and metrics, each for one request.
const MAX_CONNECTIONS: usize = 32;
/// Time for the head of a probe, for idling after it, and for taking nothing of its answer: a probe gives
/// up earlier.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// Readiness of the node: starting, ready or stopping.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Readiness {
    /// Not ready yet, for this reason.
    Starting(Starting),
    /// Ready: the head is caught up with the peers.
    Ready,
    /// The node is shutting down.
    Stopping,
}

impl Readiness {
    /// Returns whether the chain is known to have blocks that the node lacks.
    pub(crate) fn lacks_blocks(&self) -> bool {
        use Starting::{AbandonedTimeline, BlocksPruned, CopyingState, FetchingBlocks};
        matches!(
            self,
            Self::Starting(
                CopyingState { .. }
                    | FetchingBlocks { .. }
                    | BlocksPruned { .. }
                    | AbandonedTimeline { .. }
            )
        )
    }

    /// Whether the node has the newest blocks and reaches a quorum.
    pub(crate) fn has_caught_up(&self) -> bool {
        matches!(self, Self::Ready | Self::Starting(Starting::SyncingPool))
    }
}

/// Why a node is not ready: it is starting, or has fallen behind.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, IntoStaticStr, VariantNames)]
#[serde(tag = "code", content = "data", rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Starting {
    /// The process has just started.
    JustStarted,
    /// The node has no genesis yet.
    AwaitingGenesis(NoGenesis),
    /// Another process has this node's key.
    KeyInUse {
        /// The registry's answer, for people.
        registry: String,
    },
    /// Blocks since the last checkpoint are executed again.
    ReplayingBlocks {
        /// Blocks that are done.
        done: u64,
        /// Blocks in all.
        total: u64,
    },
    /// The journal of the pool is read.
    ReadingJournal,
    /// The state of a peer is copied.
    CopyingState {
        /// How far that is.
        step: CatchUpProgress,
    },
    /// Peers are ahead.
    FetchingBlocks {
        /// Height of the head.
        height: Height,
        /// Highest head of the peers.
        target: Height,
    },
    /// The peers' pending transactions are copied.
    SyncingPool,
    /// The disk or the consensus thread does not respond.
    Hung,
    /// Too few validators are in reach.
    ValidatorsMissing {
        /// Reachable validators, including this node.
        reached: usize,
        /// Validators.
        validators: usize,
        /// Size of a quorum.
        quorum: usize,
    },
    /// No upstream of this follower answers properly.
    NoUpstream {
        /// The cause for each, for people.
        upstreams: Vec<String>,
    },
    /// This follower gets no new blocks.
    Stale {
        /// Height of the head.
        height: Height,
        /// Its age.
        seconds: u64,
    },
    /// The upstreams have pruned the block above this follower's head, and it may not skip it.
    BlocksPruned {
        /// Height of the head.
        height: Height,
    },
    /// The chain was restarted or recovered by force below this follower's head.
    AbandonedTimeline {
        /// The epoch that began then.
        epoch: Epoch,
        /// The block that it continues.
        base: Height,
        /// Height of this node's head.
        height: Height,
    },
}

/// Who has not given the genesis.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum NoGenesis {
    /// The registry has not formed it, or does not answer.
    Registry {
        /// Its answer, for people.
        registry: String,
    },
    /// No upstream of this follower gives it.
    Upstreams {
        /// The cause for each, for people.
        upstreams: Vec<String>,
    },
}

impl fmt::Display for Starting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::JustStarted => f.write_str("starting"),
            Self::AwaitingGenesis(NoGenesis::Registry { registry }) => {
                write!(f, "waiting for the genesis: {registry}")
            }
            Self::AwaitingGenesis(NoGenesis::Upstreams { upstreams }) => {
                write!(f, "waiting for the genesis: {}", upstreams.join("; "))
            }
            Self::KeyInUse { registry } => {
                write!(f, "this process is waiting and not voting: {registry}")
            }
            Self::ReplayingBlocks { done, total } => write!(f, "replaying block {done} of {total}"),
            Self::ReadingJournal => f.write_str("reading the transaction journal"),
            Self::CopyingState { step } => write!(f, "this node is {step}"),
            Self::FetchingBlocks { height, target } => {
                write!(f, "syncing blocks: at {height} of {target}")
            }
            Self::Hung => f.write_str("the disk or the consensus thread is hung"),
            Self::SyncingPool => f.write_str("syncing the transaction pool"),
            Self::ValidatorsMissing {
                reached,
                validators,
                quorum,
            } => write!(
                f,
                "{reached} of {validators} validators reachable, {quorum} required"
            ),
            Self::NoUpstream { upstreams } => {
                write!(f, "no usable upstream: {}", upstreams.join("; "))
            }
            Self::Stale { height, seconds } => write!(
                f,
                "no new block since block {height}, {seconds} s ago: the chain is halted, every upstream has stalled, or this \
                 machine's clock is wrong"
            ),
            Self::BlocksPruned { height } => write!(
                f,
                "the upstreams have pruned block {}, which this node needs next; add one that has it to FOLLOW, or stop this node, \
                 move its data directory away and keep it, and start again with state sync",
                height.next()
            ),
            Self::AbandonedTimeline {
                epoch,
                base,
                height,
            } => write!(
                f,
                "the chain continues from block {base} with epoch {epoch}, without this node's blocks up to {height}; stop this \
                 node, move its data directory away and keep it, and start again"
            ),
        }
    }
}

/// Answers about the node; `None` while it starts.
pub type StatusSource = Arc<dyn Fn() -> Option<NodeSelfStatus> + Send + Sync>;
/// Writes the metrics in Prometheus' text form.
pub type MetricsSource = Arc<dyn Fn() -> String + Send + Sync>;

#[derive(Clone)]
struct Admin {
    readiness: watch::Receiver<Readiness>,
    status: StatusSource,
    metrics: MetricsSource,
    republishing: Option<Republishing>,
    /// The runtime that carries votes.
    runtime: Handle,
}

/// The server of [`router`]: few connections, of which silent ones make room for new ones.
pub fn server() -> HttpServer {
    let total = share_of_open_files(8, 4..=MAX_CONNECTIONS);
    HttpServer {
        name: "the node's HTTP server",
        connections: Connections::new(ConnectionLimits::total(total)),
        head_timeout: PROBE_TIMEOUT,
        write_timeout: PROBE_TIMEOUT,
    }
}

/// The routes. `read_token` is what readers of metrics and status must show; `None`: anybody may read. `/livez` answers
/// while the caller's runtime runs tasks, wherever the routes are served.
///
/// # Panics
/// Outside a runtime.
pub fn router(
    readiness: watch::Receiver<Readiness>,
    status: StatusSource,
    metrics: MetricsSource,
    read_token: Option<TokenFile>,
    republishing: Option<Republishing>,
) -> Router {
    Router::new()
        .route("/metrics", get(metrics_text))
        .route("/status", get(node_status))
        .route_layer(from_fn_with_state(read_token, readers_only))
        .route("/livez", get(livez))
        .route("/healthz", get(healthz))
        .route("/readyz", get(readyz))
        .route("/docs", get(reference::page))
        .route("/openapi.json", get(reference::document))
        .with_state(Admin {
            readiness,
            status,
            metrics,
            republishing,
            runtime: Handle::current(),
        })
}

/// Whether a browser sent the request for a page with a name on the internet, which leads here (see [`host_names`]).
fn is_for_foreign_page(headers: &HeaderMap) -> bool {
    let host = headers.get(header::HOST).map(HeaderValue::to_str);
    let name = host.and_then(|host| host_names::name_in(host.ok()?));
    host_names::is_of_browser(headers) && name.is_none_or(|name| !host_names::is_local(&name))
}

/// Refuses requests that do not show the token, and those for pages of others.
async fn readers_only(
    State(token): State<Option<TokenFile>>,
    request: Request,
    next: Next,
) -> Response {
    if is_for_foreign_page(request.headers()) {
        let text = "browsers must use an IP address or a local host name";
        let why = Notice::new("foreign_host", text);
        return problem(StatusCode::MISDIRECTED_REQUEST, why);
    }
    if token.is_none_or(|token| token.is_shown(request.headers())) {
        return next.run(request).await;
    }
    let text = "this call needs `Authorization: Bearer <read token>`: the token is in the node's READ_TOKEN_FILE";
    let mut refused = problem(StatusCode::UNAUTHORIZED, Notice::new("read_token", text));
    let scheme = HeaderValue::from_static("Bearer");
    refused
        .headers_mut()
        .insert(header::WWW_AUTHENTICATE, scheme);
    refused
}

fn unavailable(why: Notice) -> Response {
    problem(StatusCode::SERVICE_UNAVAILABLE, why)
}

/// Returns a refusal with its reason (RFC 9457).
pub(crate) fn problem(status: StatusCode, why: Notice) -> Response {
    let problem = Problem {
        type_uri: "about:blank".into(),
        title: status.canonical_reason().unwrap_or("Error").into(),
        status: status.as_u16(),
        code: why.code,
        data: why.data,
        detail: why.message,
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
async fn livez(State(admin): State<Admin>) -> &'static str {
    // A node whose runtime hangs does not answer. An error means that the process is exiting.
    let _ = admin.runtime.spawn(async {}).await;
    "ok\n"
}

/// Liveness probe (same as `/livez`)
#[utoipa::path(get, path = "/healthz", tag = "probes", responses((status = 200, body = String, content_type = "text/plain")))]
async fn healthz(admin: State<Admin>) -> &'static str {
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
async fn readyz(State(admin): State<Admin>) -> Response {
    match admin.readiness.borrow().clone() {
        Readiness::Ready => "ok\n".into_response(),
        Readiness::Starting(why) => unavailable((&why).into()),
        Readiness::Stopping => unavailable(Notice::new("stopping", "shutting down")),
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
async fn metrics_text(State(admin): State<Admin>) -> Response {
    let content_type = "application/openmetrics-text; version=1.0.0; charset=utf-8";
    ([(header::CONTENT_TYPE, content_type)], (admin.metrics)()).into_response()
}

/// The body of `/status`. The warning is about this process, so it is not in [`NodeSelfStatus`], which gateways pass on.
#[derive(Serialize)]
struct StatusBody {
    #[serde(flatten)]
    status: NodeSelfStatus,
    #[serde(skip_serializing_if = "Option::is_none")]
    republishing: Option<String>,
}

/// The node's own view of itself
///
/// A follower that passes a private chain on without a token adds `republishing`, a warning for people.
#[utoipa::path(
    get, path = "/status", tag = "node",
    responses(
        (status = 200, body = NodeSelfStatus),
        (status = 401, body = Problem, description = "a read token is needed"),
        (status = 503, body = Problem, description = "the node is starting"),
    )
)]
async fn node_status(State(admin): State<Admin>) -> Response {
    match (admin.status)() {
        Some(status) => {
            let republishing = admin.republishing.as_ref().map(ToString::to_string);
            Json(StatusBody {
                status,
                republishing,
            })
            .into_response()
        }
        None => match admin.readiness.borrow().clone() {
            Readiness::Starting(why) => unavailable((&why).into()),
            _ => unavailable(Notice::new("not_started", "not started")),
        },
    }
}

#[cfg(test)]
mod tests;
