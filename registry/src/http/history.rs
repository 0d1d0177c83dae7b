//! Relays old blocks from history readers to the nodes that backfill (decision 74). A reader is a
//! process that serves stored blocks: `axolotl snapshot serve` or the archiver.
//!
//! Both sides call the registry, so a reader needs no open port. The registry interprets neither
//! requests nor answers.

use std::time::Duration;

use axolotl_common::{
    ProcessId,
    registry_api::{
        HistoryLoss, Notice, OldBlocksOffer, OldBlocksOfferResponse, Problem, RelayedBlockRequest,
    },
};
use axum::{
    Json,
    body::Bytes,
    extract::{
        Path, Query, State,
        rejection::{PathRejection, QueryRejection},
    },
    http::{StatusCode, header},
    response::{IntoResponse, Response},
};
use parking_lot::{Mutex, MutexGuard};
use serde::Deserialize;
use tokio::{
    sync::{Notify, oneshot},
    time::timeout,
};
use utoipa::IntoParams;

use super::{
    ApiState, REQUEST_TIMEOUT,
    call::{HistoryReaderCall, OperatorCall, ReceivedRequest},
    error::{ApiError, RequestFault},
};

/// Time for which an offer waits for a request.
const POLL_TIMEOUT: Duration = Duration::from_secs(2);
/// Time for which a request waits for its answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
const _: () = assert!(ANSWER_TIMEOUT.as_secs() < REQUEST_TIMEOUT.as_secs());
/// The most pending requests. Each holds a concurrency permit that heartbeats could need.
const MAX_PENDING_REQUESTS: usize = 16;
/// Longest request, in hexadecimal digits.
const MAX_REQUEST_DIGITS: usize = 8 << 10;

/// A request that waits for its answer.
#[derive(Debug)]
struct PendingHistoryRequest {
    request_id: ProcessId,
    reader_id: ProcessId,
    /// `None` once the reader has fetched the request.
    request_hex: Option<String>,
    answer_sender: oneshot::Sender<Bytes>,
}

/// The requests under way.
#[derive(Debug, Default)]
pub(super) struct HistoryRelay {
    pending_requests: Mutex<Vec<PendingHistoryRequest>>,
    request_added: Notify,
}

impl HistoryRelay {
    /// Locks the pending requests, and drops those whose nodes have stopped waiting.
    fn waiting(&self) -> MutexGuard<'_, Vec<PendingHistoryRequest>> {
        let mut waiting = self.pending_requests.lock();
        waiting.retain(|pending| !pending.answer_sender.is_closed());
        waiting
    }

    /// Relays a request to a reader, and returns its answer. Returns `None` if too many requests
    /// are pending, or no answer arrives in time.
    async fn ask(&self, reader: ProcessId, request_hex: String) -> Option<Bytes> {
        let (answer_sender, answer_receiver) = oneshot::channel();
        let request = PendingHistoryRequest {
            request_id: ProcessId::generate(),
            reader_id: reader,
            request_hex: Some(request_hex),
            answer_sender,
        };

        // The block releases the lock before the readers are woken.
        {
            let mut waiting = self.waiting();
            if waiting.len() >= MAX_PENDING_REQUESTS {
                return None;
            }
            waiting.push(request);
        }

        self.request_added.notify_waiters();
        timeout(ANSWER_TIMEOUT, answer_receiver).await.ok()?.ok()
    }

    /// Waits for the next request to a reader.
    async fn next(&self, reader: ProcessId) -> RelayedBlockRequest {
        let take = |pending: &mut PendingHistoryRequest| {
            let request_hex = pending
                .request_hex
                .take_if(|_| pending.reader_id == reader)?;
            Some(RelayedBlockRequest {
                id: pending.request_id,
                request_hex,
            })
        };

        loop {
            // Subscribe before looking, so that a request added in between is not missed.
            let request_added = self.request_added.notified();
            if let Some(request) = self.waiting().iter_mut().find_map(take) {
                return request;
            }
            request_added.await;
        }
    }

    /// Passes a reader's answer to the node that waits for it.
    fn answer(&self, id: ProcessId, bytes: Bytes) {
        if let Some(request) = self
            .waiting()
            .extract_if(.., |pending| pending.request_id == id)
            .next()
        {
            // Sending fails if the node has just stopped waiting, which is fine.
            let _ = request.answer_sender.send(bytes);
        }
    }
}

fn id_in(path: Result<Path<ProcessId>, PathRejection>) -> Result<ProcessId, RequestFault> {
    path.map(|path| path.0)
        .map_err(|error| RequestFault::BadQuery {
            detail: error.body_text(),
        })
}

/// Offer stored blocks, and wait for a node's request
///
/// Called in a loop by `axolotl snapshot serve` and by the archiver. An offer lapses after 10 s.
#[utoipa::path(
    post, path = "/history/offers", operation_id = "offer_history", tag = "operator", security(("admin" = [])),
    request_body = OldBlocksOffer,
    responses(
        (status = 200, body = OldBlocksOfferResponse),
        (status = 401, body = Problem, description = "the admin token is missing or wrong"),
        (status = 404, body = Problem, description = "the genesis is still forming"),
        (status = 422, body = Problem, description = "the body is invalid"),
    )
)]
pub(super) async fn offer(
    State(api): State<ApiState>,
    call: HistoryReaderCall,
) -> Result<Json<OldBlocksOfferResponse>, ApiError> {
    let offer: OldBlocksOffer = call.json()?;
    let reader = offer.serving_process_id;
    let offered_blocks = offer.offered_blocks.clone();
    let is_managed = call.is_reader_started_by_runtime;

    let mut response = api
        .registry
        .with_core(move |core, at| {
            core.views().genesis().ok_or(RequestFault::NoGenesis)?;
            core.history()
                .offer(at.monotonic_now, offer, is_managed)
                .ok_or(RequestFault::Busy)
        })
        .await??;

    let offers_missing_blocks = offered_blocks.is_some_and(|offered| {
        !offered
            .intersection(&response.blocks_no_node_holds)
            .is_empty()
    });
    if offers_missing_blocks {
        response.relayed_block_request = timeout(POLL_TIMEOUT, api.history_relay.next(reader))
            .await
            .ok();
    }
    Ok(Json(response))
}

/// Answer a node's request for stored blocks
#[utoipa::path(
    put, path = "/history/answers/{id}", operation_id = "answer_history", tag = "operator", security(("admin" = [])),
    params(("id" = ProcessId, Path, description = "ID of the request")),
    request_body(content = Option<String>, content_type = "application/octet-stream", description = "empty if the reader does not know the request"),
    responses(
        (status = 204, description = "passed on, unless the node has given up"),
        (status = 401, body = Problem, description = "the admin token is missing or wrong"),
        (status = 413, body = Problem, description = "a body larger than 16 MiB"),
        (status = 422, body = Problem, description = "the ID is invalid"),
    )
)]
pub(super) async fn answer(
    State(api): State<ApiState>,
    id: Result<Path<ProcessId>, PathRejection>,
    call: HistoryReaderCall,
) -> Result<StatusCode, ApiError> {
    api.history_relay
        .answer(id_in(id)?, Bytes::copy_from_slice(call.body()));
    Ok(StatusCode::NO_CONTENT)
}

/// Query of `GET /history/readers/{id}`.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct ReadQuery {
    /// The request, hexadecimal; see docs/protocol.md.
    #[serde(rename = "request")]
    request_hex: String,
}

/// Ask a reader for stored blocks
///
/// For nodes that have or may get a seat. The answer to their heartbeat names the readers.
#[utoipa::path(
    get, path = "/history/readers/{id}", operation_id = "read_history", tag = "nodes",
    params(("id" = ProcessId, Path, description = "ID of the reader"), ReadQuery),
    responses(
        (status = 200, body = String, content_type = "application/octet-stream"),
        (status = 401, body = Problem, description = "not signed by such a node"),
        (status = 422, body = Problem, description = "the ID or the request is invalid"),
    )
)]
pub(super) async fn read(
    State(api): State<ApiState>,
    id: Result<Path<ProcessId>, PathRejection>,
    query: Result<Query<ReadQuery>, QueryRejection>,
    call: ReceivedRequest,
) -> Result<Response, ApiError> {
    if !api.registry.trusts(&call.signed(&api)?.key) {
        return Err(RequestFault::ReadToken.into());
    }

    let invalid = |detail| RequestFault::BadQuery { detail };
    let request = query
        .map_err(|error| invalid(error.body_text()))?
        .0
        .request_hex;
    if request.len() > MAX_REQUEST_DIGITS || hex::decode(&request).is_err() {
        let detail = format!("request: expected at most {MAX_REQUEST_DIGITS} hexadecimal digits");
        return Err(invalid(detail).into());
    }

    let answer = api
        .history_relay
        .ask(id_in(id)?, request)
        .await
        .ok_or(RequestFault::Busy)?;
    Ok(([(header::CONTENT_TYPE, "application/octet-stream")], answer).into_response())
}

/// Accept that old blocks are lost
///
/// Ends the condition `history_missing` for these blocks. Nothing is deleted, and they are still restored if a copy turns up.
#[utoipa::path(
    post, path = "/history/loss", operation_id = "accept_history_loss", tag = "operator", security(("admin" = [])),
    request_body = HistoryLoss,
    responses(
        (status = 200, body = Notice),
        (status = 401, body = Problem, description = "the admin token is missing or wrong"),
        (status = 409, body = Problem, description = "none of the blocks is missing"),
        (status = 422, body = Problem, description = "the body is invalid"),
    )
)]
pub(super) async fn loss(
    State(api): State<ApiState>,
    call: OperatorCall,
) -> Result<Json<Notice>, ApiError> {
    let HistoryLoss { lost_blocks } = call.json()?;
    let notice = api
        .registry
        .call(move |core, at| core.history().accept_loss(at, &lost_blocks))
        .await?;
    Ok(Json(notice))
}
