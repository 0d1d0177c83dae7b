//! HTTP: routes, bodies, CORS, and the way to WebSocket.

use std::{
    borrow::Cow,
    io,
    pin::Pin,
    sync::Arc,
    time::{Duration, SystemTime},
};

use alloy_primitives::Bytes;
use axolotl_common::registry_api::{BLOCKS_PATH, SNAPSHOT_PATH};
use axolotl_jsonrpc::{merged::MERGED_HEADER, methods::routing};
use axolotl_pages::explorer;
use axolotl_service::{
    besu_probe::besu_probe,
    http_server::{
        Body, Connection, HttpServer,
        websocket::{is_requested, upgrade},
    },
    prefer::prefers_minimal,
    refusals::Requester,
    request_id::RequestId,
    rpc_access::{Grant, Unauthorized, challenge},
    tls::ServerTls,
};
use axolotl_shares::{ClientPath, FORWARDED_FOR};
use axum::{
    Extension, Router,
    extract::{Request, State},
    http::{HeaderMap, HeaderValue, Method, StatusCode, header, request::Parts},
    middleware::{self, Next},
    response::{IntoResponse, Response},
    routing::{get, post},
};
use futures::FutureExt;
use serde_json::value::RawValue;
use tokio::{
    net::TcpListener,
    time::{Instant, timeout_at},
};
use tokio_util::sync::CancellationToken;
use tower_http::cors::{AllowHeaders, AllowOrigin, CorsLayer};

use super::{
    Answer, Rpc, RpcContext,
    answers::AnswerBuffer,
    block_stream,
    call::{CallDeadline, Caller, RpcCall},
    dispatch,
    envelope::{self, Body as Calls, Call},
    error::RpcError,
    eth::send,
    front::{self, StartFront},
    groups::MAX_JOBS,
    heads, merged,
    params::Params,
    response, snapshot, status_feed,
    websocket::Socket,
};

/// Time for which a browser may cache the answer to a preflight.
const PREFLIGHT_MAX_AGE: Duration = Duration::from_secs(600);

/// Response to a GET, for people who open the address in a browser.
const GREETING: &str = "Axolotl JSON-RPC. Send calls by POST or WebSocket, for example\n\
    {\"jsonrpc\":\"2.0\",\"id\":1,\"method\":\"eth_blockNumber\",\"params\":[]}\n";

fn routes(rpc: Arc<Rpc>) -> Router {
    let allowed = Arc::clone(&rpc);
    let allow = move |origin: &HeaderValue, _: &Parts| {
        origin
            .to_str()
            .is_ok_and(|o| allowed.context.origins.allow(o))
    };
    // No `allow_credentials`: pages could then use a password that the browser has cached.
    let cors = CorsLayer::new()
        .allow_origin(AllowOrigin::predicate(allow))
        .allow_methods([Method::POST, Method::GET, Method::OPTIONS])
        // `*` would not mean `Authorization`.
        .allow_headers(AllowHeaders::mirror_request())
        .max_age(PREFLIGHT_MAX_AGE);
    let explorer = if is_follower(&rpc) {
        explorer::routes()
    } else {
        Router::new()
    };

    Router::new()
        .route("/", post(handle).get(greet))
        // Where clients of Polygon Edge connect.
        .route("/ws", post(handle).get(greet))
        .layer(middleware::from_fn_with_state(
            Arc::clone(&rpc),
            heads::around,
        ))
        .layer(middleware::from_fn_with_state(Arc::clone(&rpc), admit))
        .route("/liveness", get(async || besu_probe(true)))
        .route("/readiness", get(readiness))
        .layer(cors)
        .route(SNAPSHOT_PATH, get(snapshot::stream))
        .route(BLOCKS_PATH, get(block_stream::stream))
        .merge(explorer)
        .with_state(rpc)
}

/// Returns whether people use this port as they use a gateway's, and so expect the explorer there.
fn is_follower(rpc: &Rpc) -> bool {
    rpc.front.get().is_some()
}

/// Answers somebody who has opened the address.
fn greeting(rpc: &Rpc, headers: &HeaderMap) -> Response {
    if is_follower(rpc) {
        explorer::page_or(GREETING, headers)
    } else {
        GREETING.into_response()
    }
}

async fn readiness(State(rpc): State<Arc<Rpc>>) -> Response {
    besu_probe(!rpc.closing.is_cancelled() && rpc.context.node.status().is_ready_for_transactions)
}

/// Returns the server of the interface on `listener`, over TLS if there is a certificate. It runs until `shutdown`, then lets calls in progress end.
///
/// # Errors
/// When the listener has no address, which means that it is closed.
pub fn serve(
    listener: TcpListener,
    tls: Option<ServerTls>,
    context: RpcContext,
    shutdown: CancellationToken,
) -> io::Result<Pin<Box<dyn Future<Output = ()> + Send>>> {
    serve_behind(None, listener, tls, context, shutdown)
}

/// As [`serve`], with a front that sees each body first if there is one to start.
///
/// # Errors
/// As for [`serve`], and when the front cannot start.
pub fn serve_behind(
    start_front: Option<StartFront>,
    listener: TcpListener,
    tls: Option<ServerTls>,
    context: RpcContext,
    shutdown: CancellationToken,
) -> io::Result<Pin<Box<dyn Future<Output = ()> + Send>>> {
    let address = listener.local_addr()?;
    let rpc = Rpc::new(context, shutdown.clone());
    if let Some(start) = start_front {
        front::install(&rpc, start)?;
    }

    let server = HttpServer {
        name: "JSON-RPC",
        connections: Arc::clone(&rpc.connections),
        head_timeout: rpc.limits().header_timeout,
        write_timeout: rpc.limits().write_timeout,
    };
    tracing::info!(%address, tls = tls.is_some(), "JSON-RPC is listening");
    let access = rpc.context.access.clone();
    let routes = routes(rpc);
    let serving = match tls {
        Some(tls) => server.serve_tls(listener, tls, routes, shutdown),
        None => server.serve(listener, routes, shutdown),
    };
    Ok(Box::pin(async move {
        tokio::select! {
            () = serving => {}
            () = access.keep_current(|method| routing(method).is_some()) => {}
        }
    }))
}

/// The answer to a web page that may not use the node; `None` for everybody else.
fn strange_page(rpc: &Rpc, headers: &HeaderMap) -> Option<Response> {
    let origin = headers.get(header::ORIGIN)?.to_str().unwrap_or_default();
    if rpc.context.origins.allow(origin) {
        return None;
    }
    let text =
        format!("origin {origin:?} may not use this node; RPC_CORS lists the allowed origins");
    let error = RpcError::invalid_request(text);
    Some(refuse(StatusCode::FORBIDDEN, error))
}

/// Gives a request its [`Grant`], or refuses it before anything of the chain is revealed.
async fn admit(State(rpc): State<Arc<Rpc>>, mut request: Request, next: Next) -> Response {
    let (access, headers) = (&rpc.context.access, request.headers());
    let address = request.extensions().get().map(Connection::address);

    // People who open the address in a browser have no token.
    let is_visit = request.method().is_safe() && !is_requested(headers);
    if is_visit && !access.is_open() {
        return greeting(&rpc, headers);
    }

    if !is_visit && let Some(refusal) = strange_page(&rpc, headers) {
        let reason = Unauthorized::OriginNotListed.code();
        access.refusals.note(reason, Requester::at(address));
        return refusal;
    }

    match access.admit_from(&rpc.context.origins, headers, address, SystemTime::now()) {
        Ok(grant) => {
            request.extensions_mut().insert(grant);
            next.run(request).await
        }
        Err(why) => {
            let error = RpcError::invalid_request(why.to_string()).because(why.code());
            let mut refusal = refuse(StatusCode::UNAUTHORIZED, error);
            challenge(refusal.headers_mut());
            refusal
        }
    }
}

/// Returns who sent a request, and for whom.
fn client_of(connection: Option<&Connection>, headers: &HeaderMap) -> ClientPath {
    let address = connection.map(Connection::address);
    ClientPath::of_request(address, headers.get_all(FORWARDED_FOR))
}

/// Answers one GET: with a WebSocket, or with a text for people.
async fn greet(
    State(rpc): State<Arc<Rpc>>,
    Extension(grant): Extension<Grant>,
    connection: Option<Extension<Connection>>,
    request: Request,
) -> Response {
    let Some(Extension(connection)) = connection.filter(|_| is_requested(request.headers())) else {
        return greeting(&rpc, request.headers());
    };
    let Some(place) = rpc.websockets.take(connection.address()) else {
        let text = "limit exceeded: too many WebSocket connections to the node, in total or from your address; use HTTP, or another node";
        return refuse(
            StatusCode::SERVICE_UNAVAILABLE,
            RpcError::limit(text.into()),
        );
    };
    let caller = Caller {
        client: client_of(Some(&connection), request.headers()),
        subscriber: None,
        grant,
        request: request.extensions().get().cloned(),
        is_minimal: false,
        is_front: false,
    };
    let (socket, served) = (Socket { rpc, caller }, connection.clone());
    upgrade(
        request,
        &connection,
        move |mut reader, mut writer| async move {
            let server = &socket.rpc.sockets;
            server
                .serve(&socket, &served, &mut reader, &mut writer)
                .await;
            drop(place);
        },
    )
}

/// Answers one POST.
async fn handle(
    State(rpc): State<Arc<Rpc>>,
    Extension(grant): Extension<Grant>,
    connection: Option<Extension<Connection>>,
    request: Request,
) -> Response {
    let is_minimal = prefers_minimal(request.headers());
    let client = client_of(connection.as_deref(), request.headers());
    let is_feed = is_minimal && status_feed::is_accepted(request.headers());
    let asked = request.extensions().get::<RequestId>().cloned();
    let is_merged = request.headers().contains_key(MERGED_HEADER);
    let headers = rpc.front.get().map(|_| request.headers().clone());
    let body = match read_body(&rpc, request).await {
        Ok(body) => axum::body::Bytes::from_owner(body),
        Err(refusal) => return refusal,
    };
    // Its connection does not count as busy, so it gives way to clients.
    if is_feed && let Some(feed) = status_feed::answer(&rpc, &grant, &body) {
        return feed;
    }
    let caller = Caller {
        request: asked,
        is_minimal,
        is_front: false,
        client,
        subscriber: None,
        grant,
    };
    let busy = connection.map(|Extension(connection)| connection.busy());
    // Merged reads need no front: the node defers those that fail, and they come again alone.
    let mut response = if is_merged && merged::fits(&body) {
        respond(process_merged(&rpc, &caller, body).await)
    } else if let Some(answer) = front::offer(&rpc, &caller, headers.as_ref(), &body) {
        answer.await
    } else {
        respond(process(&rpc, &caller, &body).await)
    };
    drop(busy);
    if is_merged {
        let places = HeaderValue::from(merged::places(rpc.limits()));
        response.headers_mut().insert(MERGED_HEADER, places);
    }
    response
}

/// Returns the response with the answer to a body, or without one if it held only notifications.
pub(super) fn respond(answer: Option<AnswerBuffer>) -> Response {
    let Some(answer) = answer else {
        return StatusCode::NO_CONTENT.into_response();
    };

    let json = HeaderValue::from_static("application/json");
    let body = axum::body::Body::new(answer.into_body());
    ([(header::CONTENT_TYPE, json)], body).into_response()
}

/// Answers a batch of merged reads.
async fn process_merged(
    rpc: &Arc<Rpc>,
    caller: &Caller,
    body: axum::body::Bytes,
) -> Option<AnswerBuffer> {
    let arrived = Instant::now();
    let batch = begin(rpc, caller, arrived + rpc.limits().request_timeout);
    let _abandoned = batch.call_deadline.abandon_on_drop();
    let work = move |batch: &RpcCall| merged::answer(batch, &body, arrived.into_std());
    match in_time(&batch, batch.run_contained(&rpc.merged, work)).await {
        Ok(reply) => Some(reply),
        Err(error) => alone(rpc, "null", error),
    }
}

/// Reads a body within the bounds for one body, for all bodies and for time.
async fn read_body(rpc: &Rpc, request: Request) -> Result<Body, Response> {
    let limits = rpc.limits();
    let deadline = Instant::now() + limits.body_timeout;
    let mut body = request.into_body();
    let read = rpc
        .bodies
        .read(&mut body, limits.max_body_bytes, deadline, None);
    read.await.map_err(|error| {
        let (status, error) = RpcError::unread_body(&error);
        refuse(status, error)
    })
}

/// Returns the answer to a request that was not read to its end; the connection is closed after it.
pub(super) fn refuse(status: StatusCode, error: RpcError) -> Response {
    let headers = [
        (
            header::CONTENT_TYPE,
            HeaderValue::from_static("application/json"),
        ),
        (header::CONNECTION, HeaderValue::from_static("close")),
    ];
    (status, headers, response::failure(&error)).into_response()
}

/// Answers a body; `None` when it held only notifications.
pub(super) async fn process(rpc: &Arc<Rpc>, caller: &Caller, body: &[u8]) -> Option<AnswerBuffer> {
    match answer(rpc, caller, body).await {
        Ok(reply) => reply,
        // The partial answer was dropped; the error itself is small, and fits.
        Err(error) => alone(rpc, "null", error),
    }
}

/// As [`process`].
///
/// # Errors
/// When no call of the body can be executed, or not even the errors of its calls fit the budget.
async fn answer(
    rpc: &Arc<Rpc>,
    caller: &Caller,
    body: &[u8],
) -> Result<Option<AnswerBuffer>, RpcError> {
    let limits = rpc.limits();
    let deadline = Instant::now() + limits.request_timeout;
    let mut reply = AnswerBuffer::reply(&rpc.answers);
    let calls = match envelope::parse(body, limits.max_batch)? {
        Calls::Single(call) => {
            let call = Call::read(call);
            let result = perform(rpc, caller, call.content, deadline, 0).await;
            let Some(id) = call.id else {
                return Ok(None);
            };
            return Ok(match response::write(&mut reply, id, result) {
                Ok(()) => Some(reply),
                Err(error) => alone(rpc, id, error),
            });
        }
        Calls::Batch(calls) => calls,
    };
    reply.push(b"[")?;
    let calls: Vec<_> = calls.into_iter().map(Call::read).collect();
    let mut calls = calls.into_iter().peekable();
    while let Some(call) = calls.next() {
        // Many calls are answered without a pause, on a thread that other clients need, too.
        tokio::task::yield_now().await;
        let mut ids = vec![call.id];
        let results = if reply.len() > limits.max_response_bytes {
            vec![Err(RpcError::response_too_large())]
        } else if let Some(first) = transaction_in(rpc, caller, &call) {
            let mut raws = vec![first];
            while raws.len() < MAX_JOBS
                && let Some(raw) = calls
                    .peek()
                    .and_then(|next| transaction_in(rpc, caller, next))
            {
                raws.push(raw);
                ids.extend(calls.next().map(|next| next.id));
            }
            perform_sends(rpc, caller, raws, deadline).await
        } else {
            vec![perform(rpc, caller, call.content, deadline, reply.len()).await]
        };
        for (id, mut result) in ids.into_iter().zip(results) {
            let Some(id) = id else {
                continue;
            };
            if reply.len() + result_bytes(&result) > limits.max_response_bytes {
                result = Err(RpcError::response_too_large());
            }
            if reply.len() > 1 {
                reply.push(b",")?;
            }
            response::write(&mut reply, id, result)?;
        }
    }
    reply.push(b"]")?;
    Ok((reply.len() > 2).then_some(reply))
}

/// The answer to a request as one error.
fn alone(rpc: &Rpc, id: &str, error: RpcError) -> Option<AnswerBuffer> {
    let mut reply = AnswerBuffer::reply(&rpc.answers);
    let written = response::write(&mut reply, id, Err(error));
    written.is_ok().then_some(reply)
}

/// Returns the approximate size of a result in an answer.
fn result_bytes(result: &Answer) -> usize {
    match result {
        Ok(result) => result.len(),
        Err(error) => error.data_bytes(),
    }
}

/// Time that a call which stops at its deadline may need to answer, on a busy machine.
const ABORT_SLACK: Duration = Duration::from_millis(500);

/// Executes one call, whose result follows `batch_bytes` of the response.
async fn perform(
    rpc: &Arc<Rpc>,
    caller: &Caller,
    content: Result<(Cow<'_, str>, Option<&RawValue>), RpcError>,
    deadline: Instant,
    batch_bytes: usize,
) -> Answer {
    let metrics = &rpc.context.metrics;
    let content = content.and_then(|(method, params)| Ok((method, Params::parse(params)?)));
    let (method, params) = content.inspect_err(|error| metrics.unreadable(error))?;
    let began = Instant::now();
    let is_allowed = rpc.allows(caller, &method);
    caller.grant.count(is_allowed);
    if !is_allowed {
        let error = envelope::unknown_method(&method).because("method_not_allowed");
        metrics.called(&method, Some(&error), began.elapsed());
        return Err(error);
    }
    let mut call = begin(rpc, caller, deadline);
    call.batch_bytes = batch_bytes;
    // A client that hangs up drops this future, and with it the guard.
    let _abandoned = call.call_deadline.abandon_on_drop();
    let result = in_time(&call, dispatch::call(&call, &method, &params)).await;
    finish(&call, &method, began, result)
}

/// The method whose consecutive calls in a batch are executed together.
pub(super) const SEND: &str = "eth_sendRawTransaction";

/// Returns the transaction that a call sends, if it can be admitted together with its neighbours in a batch.
fn transaction_in(rpc: &Rpc, caller: &Caller, call: &Call<'_>) -> Option<Bytes> {
    let (method, params) = call.content.as_ref().ok()?;
    (method == SEND && rpc.allows(caller, SEND)).then(|| send::groupable((*params)?))?
}

/// As [`perform`] for each of several calls that send these transactions.
async fn perform_sends(
    rpc: &Arc<Rpc>,
    caller: &Caller,
    raws: Vec<Bytes>,
    deadline: Instant,
) -> Vec<Answer> {
    let (began, count, call) = (Instant::now(), raws.len(), begin(rpc, caller, deadline));
    let _abandoned = call.call_deadline.abandon_on_drop();
    for _ in 0..count {
        caller.grant.count(true);
    }
    let hashes = in_time(&call, send::accept_all(&call, raws)).await;
    let hashes = hashes.unwrap_or_else(|error| vec![Err(error); count]);
    let results = hashes.into_iter().map(|hash| call.json(&hash?));
    results
        .map(|result| finish(&call, SEND, began, result))
        .collect()
}

/// Returns the context of a call that begins now, in a request with this deadline.
fn begin(rpc: &Arc<Rpc>, caller: &Caller, deadline: Instant) -> RpcCall {
    let deadline = deadline.min(Instant::now() + rpc.limits().call_timeout);
    RpcCall::new(rpc, caller.clone(), CallDeadline::at(deadline.into_std()))
}

/// Ends work that outlasts its call. An execution stops at the deadline by itself, and its error has geth's message.
fn in_time<T>(
    call: &RpcCall,
    work: impl Future<Output = Result<T, RpcError>>,
) -> impl Future<Output = Result<T, RpcError>> {
    let deadline = call.call_deadline.instant() + ABORT_SLACK;
    let late = |_| Err(RpcError::timeout("request timed out".into()));
    // Not `async`, which would hold the large future of a call twice.
    timeout_at(deadline.into(), work).map(move |result| result.unwrap_or_else(late))
}

/// Counts a call, and names its request in an error.
fn finish(call: &RpcCall, method: &str, began: Instant, result: Answer) -> Answer {
    let metrics = &call.context.metrics;
    metrics.called(method, result.as_ref().err(), began.elapsed());
    result.map_err(|error| error.of_request(call.caller.request.as_ref()))
}
