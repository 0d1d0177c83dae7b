//! `GET /genesis`: from the store, or as a stream from a file where it has many accounts. `GET /genesis/summary` leaves these out.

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
    Api,
    call::Call,
    error::{ApiError, RequestFault},
};

/// Bytes of a file that an answer holds at once.
const CHUNK_BYTES: usize = 64 << 10;

/// Where a genesis with many accounts is described without them.
const SUMMARY: &str = "/genesis/summary";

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
pub(super) async fn genesis(State(api): State<Api>, call: Call) -> Result<Response, ApiError> {
    call.may_read(&api)?;
    let genesis = api
        .registry
        .for_readers()
        .with_core(|core, _| core.views().genesis().cloned())
        .await?;
    let genesis = genesis.ok_or(RequestFault::NoGenesis)?;
    if genesis.get("alloc").is_some() {
        return Ok(Json(genesis).into_response());
    }
    // Strangers with open streams must not keep a node from joining. Nodes have connections of their own, which bound them.
    let permit = if call.is_known(&api) {
        None
    } else {
        let streams = api.event_streams.clone();
        let permit = streams.try_acquire_owned();
        Some(permit.map_err(|_| RequestFault::Busy)?)
    };
    let path = api.registry.genesis_file();
    let file = File::open(&path).await.map_err(|error| {
        tracing::error!(path = %path.display(), %error, "cannot read the genesis; restore this chain's genesis document at this path");
        RequestFault::Failed
    })?;
    let held = (permit, call.streaming());
    let chunks = ReaderStream::with_capacity(file, CHUNK_BYTES).map(move |chunk| {
        // Until the last chunk is taken.
        let _held = &held;
        chunk
    });
    let kind = [(header::CONTENT_TYPE, "application/json")];
    Ok((kind, Body::from_stream(chunks)).into_response())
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
pub(super) async fn summary(State(api): State<Api>, call: Call) -> Result<Response, ApiError> {
    call.may_read(&api)?;
    let path = api.registry.genesis_summary_file();
    match tokio::fs::read(&path).await {
        Ok(text) => {
            let kind = [(header::CONTENT_TYPE, "application/json")];
            Ok((kind, text).into_response())
        }
        Err(error) if error.kind() == ErrorKind::NotFound => {
            let path = SUMMARY.to_owned();
            Err(RequestFault::NoSuchPath { path }.into())
        }
        Err(error) => {
            tracing::error!(path = %path.display(), %error, "cannot read the genesis summary; delete the file");
            Err(RequestFault::Failed.into())
        }
    }
}
