//! The control stream: directives to a node, on a stream that the node opened.

use std::{collections::VecDeque, convert::Infallible, time::Duration};

use axolotl_common::registry_api::{ControlAnswer, Directive, Notice, Problem, SignedDirective};
use axolotl_registry_core::{ControlStream, SentDirectives};
use axolotl_service::http_server::BusyConnectionGuard;
use axum::{
    Json,
    body::{Body, Bytes},
    extract::{Query, State, rejection::QueryRejection},
    http::{StatusCode, header},
    response::{IntoResponse, Response},
};
use futures::{
    future::{BoxFuture, FutureExt},
    stream,
};
use serde::Deserialize;
use tokio::{
    sync::watch,
    time::{Instant, sleep, sleep_until},
};
use utoipa::IntoParams;

use super::{
    ApiState, KEEP_ALIVE,
    call::ReceivedRequest,
    error::{ApiError, RequestFault},
};
use crate::service::{Registry, ServiceError};

/// The minimum time between two peer lists. Anybody with the join token can change the list. Even
/// then, the answers to the lists use only a quarter of a validator's rate limit.
const PEERS_INTERVAL: Duration = Duration::from_millis(200);

/// The next directives, with the updated record of what was sent; see [`Registry::poll_directives`].
type Orders = Result<Option<(Vec<SignedDirective>, SentDirectives)>, ServiceError>;

struct DirectiveStream {
    registry: Registry,
    stream: ControlStream,
    streams_changed: watch::Receiver<u64>,
    is_first_poll: bool,
    sent_directives: SentDirectives,
    ready_directives: VecDeque<SignedDirective>,
    /// The request for the next directives, while it is in progress. Signing may be slow, so
    /// keep-alives are sent meanwhile.
    pending_directive_poll: Option<BoxFuture<'static, Orders>>,
    /// The earliest time to request further directives; see [`PEERS_INTERVAL`].
    paused_until: Option<Instant>,
    _connection_busy_guard: Option<BusyConnectionGuard>,
}

impl DirectiveStream {
    /// Returns the next line: a directive, or an empty line as a keep-alive. Returns `None` when a
    /// newer stream of the node has replaced this one, or the registry shuts down.
    async fn next_line(&mut self) -> Option<Bytes> {
        loop {
            if let Some(directive) = self.ready_directives.pop_front() {
                if matches!(directive.directive, Directive::Peers { .. }) {
                    self.paused_until = Some(Instant::now() + PEERS_INTERVAL);
                }
                return Some(json_line(&directive));
            }

            if let Some(pending_orders) = &mut self.pending_directive_poll {
                let orders = tokio::select! {
                    biased;
                    orders = pending_orders => orders,
                    () = sleep(KEEP_ALIVE) => return Some(Bytes::from_static(b"\n")),
                };
                self.pending_directive_poll = None;
                let (directives, sent) = orders.ok()??;
                self.ready_directives = directives.into();
                self.sent_directives = sent;
                continue;
            }

            // A new stream requests directives at once. Afterwards it waits for a change.
            if !std::mem::take(&mut self.is_first_poll) {
                tokio::select! {
                    biased;
                    () = self.registry.shutdown_token().cancelled() => return None,
                    changed = self.streams_changed.changed() => changed.ok()?,
                    () = sleep(KEEP_ALIVE) => return Some(Bytes::from_static(b"\n")),
                }
            }
            if let Some(until) = self.paused_until.take() {
                sleep_until(until).await;
            }

            // Mark the change as seen before requesting directives, so that a later change wakes
            // this task again.
            self.streams_changed.borrow_and_update();
            let sent = std::mem::take(&mut self.sent_directives);
            let registry = self.registry.clone();
            let stream = self.stream.clone();
            self.pending_directive_poll =
                Some(async move { registry.poll_directives(&stream, sent).await }.boxed());
        }
    }
}

impl Drop for DirectiveStream {
    fn drop(&mut self) {
        let registry = self.registry.clone();
        let stream = self.stream.clone();
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(async move { registry.close_control(stream).await });
        }
    }
}

fn json_line(directive: &SignedDirective) -> Bytes {
    let mut line =
        serde_json::to_vec(directive).expect("every field of a directive has a form in JSON");
    line.push(b'\n');
    line.into()
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct ControlQuery {
    /// Number of the last directive that the node accepted; directives on this stream have higher ones.
    #[serde(rename = "after")]
    last_accepted_directive_number: Option<u64>,
}

/// Directives to the node that signed, one JSON document per line
///
/// Each directive is signed by the authority and has an increasing number. Empty lines keep the connection alive. A
/// node has one stream: a newer one closes the older.
#[utoipa::path(
    get, path = "/control", tag = "nodes", params(ControlQuery),
    responses(
        (status = 200, body = SignedDirective, content_type = "application/x-ndjson"),
        (status = 400, body = Problem, description = "malformed body"),
        (status = 401, body = Problem, description = "unsigned"),
        (status = 404, body = Problem, description = "unknown key: register first"),
        (status = 409, body = Problem, description = "replayed counter"),
        (status = 413, body = Problem, description = "a body larger than 1 MiB"),
        (status = 422, body = Problem, description = "invalid directive number"),
        (status = 429, body = Problem, description = "rate limit exceeded for this key"),
    )
)]
pub(super) async fn control(
    State(api): State<ApiState>,
    query: Result<Query<ControlQuery>, QueryRejection>,
    call: ReceivedRequest,
) -> Result<Response, ApiError> {
    let query = query.map_err(|e| RequestFault::BadQuery {
        detail: e.body_text(),
    })?;
    let signed = call.signed(&api)?;
    let after = query.0.last_accepted_directive_number.unwrap_or_default();

    let streams_changed = api.registry.streams_changed();
    let directives = DirectiveStream {
        stream: api
            .registry
            .for_node(&signed.key)
            .call(move |core, at| core.nodes().open_control_stream(at, signed, after))
            .await?,
        registry: api.registry,
        streams_changed,
        is_first_poll: true,
        sent_directives: SentDirectives::after(after),
        ready_directives: VecDeque::new(),
        pending_directive_poll: None,
        paused_until: None,
        _connection_busy_guard: call.mark_streaming(),
    };

    let lines = stream::unfold(directives, |mut directives| async move {
        let line = directives.next_line().await?;
        Some((Ok::<_, Infallible>(line), directives))
    });
    let content_type = [(header::CONTENT_TYPE, "application/x-ndjson")];
    Ok((content_type, Body::from_stream(lines)).into_response())
}

/// Result of a directive
///
/// Signed by the node's key.
#[utoipa::path(
    post, path = "/control/answers", tag = "nodes", request_body = ControlAnswer,
    responses(
        (status = 202, body = Notice),
        (status = 401, body = Problem, description = "unsigned, or signed for another node"),
        (status = 404, body = Problem, description = "unknown key: register first"),
        (status = 409, body = Problem, description = "replayed counter"),
        (status = 429, body = Problem, description = "rate limit exceeded for this key"),
        (status = 413, body = Problem, description = "over 6 MiB"),
    )
)]
pub(super) async fn answers(
    State(api): State<ApiState>,
    call: ReceivedRequest,
) -> Result<(StatusCode, Json<Notice>), ApiError> {
    call.check_mutating()?;
    let signed = call.signed(&api)?;
    let answer: ControlAnswer = call.json()?;

    let text = format!(
        "recorded the response to directive {}",
        answer.directive_number
    );
    api.registry
        .for_node(&signed.key)
        .call(move |core, at| core.nodes().answer_directive(at, signed, answer))
        .await?;
    Ok((StatusCode::ACCEPTED, Json(Notice::new("noted", text))))
}
