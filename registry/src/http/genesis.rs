//! `GET /genesis` serves the genesis from the store, or streams it from a file if it has many
//! accounts. `GET /genesis/summary` leaves the accounts out.

use std::io::ErrorKind;

use axolotl_common::registry_api::Problem;
use axum::{
    Json,
    body::Body,
    extract::State,
    http::header,
    response::{IntoResponse, Response},
};
use futures::StreamExt;
use tokio::fs::File;
use tokio_util::io::ReaderStream;

use super::{
    ApiState,
    call::ReceivedRequest,
    error::{ApiError, RequestFault},
};

/// The bytes of the genesis file that a response buffers at once.
const CHUNK_BYTES: usize = 64 << 10;

/// Where a genesis with many accounts is described without them.
const SUMMARY_PATH: &str = "/genesis/summary";

/// The genesis document
#[utoipa::path(
    get, path = "/genesis", tag = "network",
    responses(
        (status = 200, body = Object, description = "geth's genesis JSON with an `axolotl` object"),
        (status = 401, body = Problem, description = "a read token is needed"),
        (status = 404, body = Problem, description = "still forming"),
        (status = 503, body = Problem, description = "too many streams"),
    )
)]
pub(super) async fn genesis(
    State(api): State<ApiState>,
    call: ReceivedRequest,
) -> Result<Response, ApiError> {
    call.may_read(&api)?;

    let genesis = api
        .registry
        .for_readers()
        .with_core(|core, _| core.views().genesis().cloned())
        .await?;
    let genesis = genesis.ok_or(RequestFault::NoGenesis)?;

    // A genesis with many accounts is stored without `alloc`, and is streamed from its file.
    if genesis.get("alloc").is_some() {
        return Ok(Json(genesis).into_response());
    }

    // Registered nodes need no stream permit, so that unknown callers with open streams cannot keep
    // a node from joining. The connections reserved for nodes bound their streams instead.
    let permit = if call.is_known(&api) {
        None
    } else {
        let streams = api.event_stream_permits.clone();
        let permit = streams.try_acquire_owned();
        Some(permit.map_err(|_| RequestFault::Busy)?)
    };

    let path = api.registry.genesis_file();
    let file = File::open(&path).await.map_err(|error| {
        tracing::error!(path = %path.display(), %error, "cannot read the genesis; restore this chain's genesis document at this path");
        RequestFault::Failed
    })?;

    let guards = (permit, call.mark_streaming());
    let chunks = ReaderStream::with_capacity(file, CHUNK_BYTES).map(move |chunk| {
        // Hold the permit and keep the connection marked as busy until the last chunk is taken.
        let _guards = &guards;
        chunk
    });
    let content_type = [(header::CONTENT_TYPE, "application/json")];
    Ok((content_type, Body::from_stream(chunks)).into_response())
}

/// The genesis without its accounts
///
/// For nodes that join by state sync: the document without `alloc`, its hash with the proof that these fields belong to
/// it, and the root of the state of block 0.
#[utoipa::path(
    get, path = "/genesis/summary", tag = "network",
    responses(
        (status = 200, body = Object, description = "the summary"),
        (status = 401, body = Problem, description = "a read token is needed"),
        (status = 404, body = Problem, description = "no summary: the genesis is still forming, or has few accounts"),
    )
)]
pub(super) async fn summary(
    State(api): State<ApiState>,
    call: ReceivedRequest,
) -> Result<Response, ApiError> {
    call.may_read(&api)?;

    let path = api.registry.genesis_summary_file();
    match tokio::fs::read(&path).await {
        Ok(text) => {
            let content_type = [(header::CONTENT_TYPE, "application/json")];
            Ok((content_type, text).into_response())
        }
        Err(error) if error.kind() == ErrorKind::NotFound => {
            let path = SUMMARY_PATH.to_owned();
            Err(RequestFault::NoSuchPath { path }.into())
        }
        Err(error) => {
            tracing::error!(path = %path.display(), %error, "cannot read the genesis summary; delete the file");
            Err(RequestFault::Failed.into())
        }
    }
}
