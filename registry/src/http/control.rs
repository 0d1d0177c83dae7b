//! The control stream: directives to a node, on a stream that the node opened.

use std::{collections::VecDeque, convert::Infallible, time::Duration};

use axolotl_common::registry_api::{ControlAnswer, Directive, Notice, Problem, SignedDirective};
use axolotl_registry_core::{ControlStream, SentDirectives};
use axolotl_service::http_server::Busy;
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
    Api, KEEP_ALIVE,
    call::Call,
    error::{ApiError, RequestFault},
};
use crate::service::{Registry, ServiceError};

/// Least time between two lists of peers. Anybody with the join token can change the list; the answers to it then use a
/// quarter of the calls that a validator may make.
const PEERS_INTERVAL: Duration = Duration::from_millis(200);

/// The next directives, and what was sent then; see [`Registry::orders`].
type Orders = Result<Option<(Vec<SignedDirective>, SentDirectives)>, ServiceError>;

struct DirectiveStream {
    registry: Registry,
    stream: ControlStream,
    changed: watch::Receiver<u64>,
    first: bool,
    sent: SentDirectives,
    ready: VecDeque<SignedDirective>,
    /// The next directives, while they are made: what signs them may take its time.
    asked: Option<BoxFuture<'static, Orders>>,
    /// When the next ones may be made; see [`PEERS_INTERVAL`].
    paused_until: Option<Instant>,
    _busy: Option<Busy>,
}

impl DirectiveStream {
    /// Returns the next line: a directive, or an empty one that keeps the connection alive. `None` when a newer
    /// stream of the node replaced this one, or the registry ends.
    async fn next_line(&mut self) -> Option<Bytes> {
        loop {
            if let Some(directive) = self.ready.pop_front() {
                if matches!(directive.directive, Directive::Peers { .. }) {
                    self.paused_until = Some(Instant::now() + PEERS_INTERVAL);
                }
                return Some(line(&directive));
            }
            if let Some(asked) = &mut self.asked {
                let orders = tokio::select! {
                    biased;
                    orders = asked => orders,
                    () = sleep(KEEP_ALIVE) => return Some(Bytes::from_static(b"\n")),
                };
                self.asked = None;
                let (directives, sent) = orders.ok()??;
                self.ready = directives.into();
                self.sent = sent;
                continue;
            }
            if !std::mem::take(&mut self.first) {
                tokio::select! {
                    biased;
                    () = self.registry.ending().cancelled() => return None,
                    changed = self.changed.changed() => changed.ok()?,
                    () = sleep(KEEP_ALIVE) => return Some(Bytes::from_static(b"\n")),
                }
            }
            if let Some(until) = self.paused_until.take() {
                sleep_until(until).await;
            }
            // Marked as seen before the directives are made: later changes wake this task again.
            self.changed.borrow_and_update();
            let sent = std::mem::take(&mut self.sent);
            let (registry, stream) = (self.registry.clone(), self.stream.clone());
            self.asked = Some(async move { registry.orders(&stream, sent).await }.boxed());
        }
    }
}

impl Drop for DirectiveStream {
    fn drop(&mut self) {
        let (registry, stream) = (self.registry.clone(), self.stream.clone());
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(async move { registry.close_control(stream).await });
        }
    }
}

fn line(directive: &SignedDirective) -> Bytes {
    let mut line =
        serde_json::to_vec(directive).expect("every field of a directive has a form in JSON");
    line.push(b'\n');
    line.into()
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct ControlQuery {
    /// Number of the last directive that the node accepted; directives on this stream have higher ones.
    after: Option<u64>,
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
    State(api): State<Api>,
    query: Result<Query<ControlQuery>, QueryRejection>,
    call: Call,
) -> Result<Response, ApiError> {
    let query = query.map_err(|e| RequestFault::BadQuery {
        detail: e.body_text(),
    })?;
    let signed = call.signed(&api)?;
    let after = query.0.after.unwrap_or_default();
    let changed = api.registry.streams_changed();
    let directives = DirectiveStream {
        stream: api
            .registry
            .of_node(&signed.key)
            .call(move |core, at| core.nodes().open_control_stream(at, signed, after))
            .await?,
        registry: api.registry,
        changed,
        first: true,
        sent: SentDirectives::after(after),
        ready: VecDeque::new(),
        asked: None,
        paused_until: None,
        _busy: call.streaming(),
    };
    let lines = stream::unfold(directives, |mut directives| async move {
        let line = directives.next_line().await?;
        Some((Ok::<_, Infallible>(line), directives))
    });
    let kind = [(header::CONTENT_TYPE, "application/x-ndjson")];
    Ok((kind, Body::from_stream(lines)).into_response())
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
    State(api): State<Api>,
    call: Call,
) -> Result<(StatusCode, Json<Notice>), ApiError> {
    call.mutating()?;
    let signed = call.signed(&api)?;
    let answer: ControlAnswer = call.json()?;
    let text = format!(
        "recorded the response to directive {}",
        answer.directive_number
    );
    api.registry
        .of_node(&signed.key)
        .call(move |core, at| core.nodes().answer_directive(at, signed, answer))
        .await?;
    Ok((StatusCode::ACCEPTED, Json(Notice::new("noted", text))))
}
