//! Relays stored history from its readers to the nodes that backfill (decision 74).
//!
//! Both sides call the registry, so a reader needs no port. The registry reads neither requests nor answers.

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
    Api, REQUEST_TIMEOUT,
    call::{Call, OperatorCall, ReaderCall},
    error::{ApiError, RequestFault},
};

/// Time for which an offer waits for a request.
const POLL_TIMEOUT: Duration = Duration::from_secs(2);
/// Time for which a request waits for its answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
const _: () = assert!(ANSWER_TIMEOUT.as_secs() < REQUEST_TIMEOUT.as_secs());
/// Most requests that wait. Each holds a place that heartbeats could need.
const MAX_WAITING: usize = 16;
/// Longest request, in hexadecimal digits.
const MAX_REQUEST_DIGITS: usize = 8 << 10;

/// A request that waits for its answer.
#[derive(Debug)]
struct Waiting {
    id: ProcessId,
    reader: ProcessId,
    /// `None` once the reader has it.
    data: Option<String>,
    answer: oneshot::Sender<Bytes>,
}

/// The requests under way.
#[derive(Debug, Default)]
pub(super) struct Relay {
    waiting: Mutex<Vec<Waiting>>,
    asked: Notify,
}

impl Relay {
    /// Returns the requests whose nodes still wait.
    fn waiting(&self) -> MutexGuard<'_, Vec<Waiting>> {
        let mut waiting = self.waiting.lock();
        waiting.retain(|one| !one.answer.is_closed());
        waiting
    }

    /// Returns a reader's answer to a request; `None` if there is none in time.
    async fn ask(&self, reader: ProcessId, data: String) -> Option<Bytes> {
        let (answer, answered) = oneshot::channel();
        let request = Waiting {
            id: ProcessId::generate(),
            reader,
            data: Some(data),
            answer,
        };
        Some(self.waiting())
            .filter(|all| all.len() < MAX_WAITING)?
            .push(request);
        self.asked.notify_waiters();
        timeout(ANSWER_TIMEOUT, answered).await.ok()?.ok()
    }

    /// Waits for the next request to a reader.
    async fn next(&self, reader: ProcessId) -> RelayedBlockRequest {
        let take = |one: &mut Waiting| {
            let data = one.data.take_if(|_| one.reader == reader)?;
            Some(RelayedBlockRequest {
                id: one.id,
                request_hex: data,
            })
        };
        loop {
            let asked = self.asked.notified();
            if let Some(request) = self.waiting().iter_mut().find_map(take) {
                return request;
            }
            asked.await;
        }
    }

    fn answer(&self, id: ProcessId, bytes: Bytes) {
        if let Some(request) = self.waiting().extract_if(.., |one| one.id == id).next() {
            // The node may have given up this moment.
            let _ = request.answer.send(bytes);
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
    State(api): State<Api>,
    call: ReaderCall,
) -> Result<Json<OldBlocksOfferResponse>, ApiError> {
    let offer: OldBlocksOffer = call.json()?;
    let (reader, holds, is_managed) = (
        offer.serving_process_id,
        offer.offered_blocks.clone(),
        call.is_managed,
    );
    let work = api.registry.with_core(move |core, at| {
        core.views().genesis().ok_or(RequestFault::NoGenesis)?;
        core.history()
            .offer(at.now, offer, is_managed)
            .ok_or(RequestFault::Busy)
    });
    let mut work = work.await??;
    if holds.is_some_and(|holds| !holds.intersection(&work.missing_blocks).is_empty()) {
        work.relayed_block_request = timeout(POLL_TIMEOUT, api.relay.next(reader)).await.ok();
    }
    Ok(Json(work))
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
    State(api): State<Api>,
    id: Result<Path<ProcessId>, PathRejection>,
    call: ReaderCall,
) -> Result<StatusCode, ApiError> {
    api.relay
        .answer(id_in(id)?, Bytes::copy_from_slice(call.body()));
    Ok(StatusCode::NO_CONTENT)
}

/// Query of `GET /history/readers/{id}`.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct ReadQuery {
    /// The request, hexadecimal; see docs/protocol.md.
    request: String,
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
    State(api): State<Api>,
    id: Result<Path<ProcessId>, PathRejection>,
    query: Result<Query<ReadQuery>, QueryRejection>,
    call: Call,
) -> Result<Response, ApiError> {
    if !api.registry.trusts(&call.signed(&api)?.key) {
        return Err(RequestFault::ReadToken.into());
    }
    let invalid = |detail| RequestFault::BadQuery { detail };
    let request = query.map_err(|error| invalid(error.body_text()))?.0.request;
    if request.len() > MAX_REQUEST_DIGITS || hex::decode(&request).is_err() {
        return Err(invalid(format!(
            "request: expected at most {MAX_REQUEST_DIGITS} hexadecimal digits"
        ))
        .into());
    }
    let answer = api
        .relay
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
    State(api): State<Api>,
    call: OperatorCall,
) -> Result<Json<Notice>, ApiError> {
    let HistoryLoss {
        lost_blocks: blocks,
    } = call.json()?;
    let accepted = api
        .registry
        .call(move |core, at| core.history().accept_loss(at, &blocks));
    Ok(Json(accepted.await?))
}
