//! Streams the node's status to a gateway, so that the gateway need not poll.
//!
//! A line holds the minimal status if the status has changed. Otherwise an empty line is sent,
//! because a gateway would take silence for a hung node.

use std::{convert::Infallible, sync::Arc, time::Duration};

use axolotl_service::rpc_access::AccessGrant;
use axum::{
    body::Body,
    http::{HeaderMap, header},
    response::{IntoResponse, Response},
};
use futures::{StreamExt, stream};
use serde_json::Value;
use tokio::time::sleep;

use super::{
    RpcServerState,
    envelope::{self, ParsedRpcCall, SingleOrBatch as Calls},
    own,
};

const METHOD: &str = "axolotl_status";
const CONTENT_TYPE: &str = "application/x-ndjson";
/// The time between two lines. A gateway waits 500 ms for each line.
const LINE_INTERVAL: Duration = Duration::from_millis(400);
/// A stream ends after this many lines, about a minute, because the client's token may have
/// expired.
const MAX_LINES: usize = 150;

/// Returns whether a client can read the stream.
pub(super) fn is_accepted(headers: &HeaderMap) -> bool {
    headers
        .get(header::ACCEPT)
        .is_some_and(|kind| kind == CONTENT_TYPE)
}

/// Returns the stream, if the body is a single status call and the client is allowed to make it.
pub(super) fn answer(
    rpc: &Arc<RpcServerState>,
    grant: &AccessGrant,
    body: &[u8],
) -> Option<Response> {
    let Calls::Single(call) = envelope::parse(body, 1).ok()? else {
        return None;
    };
    let (method, _) = ParsedRpcCall::read(call).method_and_params.ok()?;
    if method != METHOD || !rpc.context.access.allows(grant, METHOD) {
        return None;
    }
    grant.count(true);

    let node = Arc::clone(&rpc.context.node);
    let lines = stream::unfold(None, move |last_status: Option<Value>| {
        let node = Arc::clone(&node);
        async move {
            if last_status.is_some() {
                sleep(LINE_INTERVAL).await;
            }

            let status = own::minimal_status(&node.status());
            let line = if last_status.as_ref() == Some(&status) {
                "\n".to_owned()
            } else {
                format!("{status}\n")
            };
            Some((Ok::<_, Infallible>(line), Some(status)))
        }
    });

    // End the stream early if the node shuts down, or the client loses the right to the method.
    let closing = rpc.shutdown.clone();
    let grant = grant.clone();
    let ended = async move {
        let withdrawn = grant.withdrawn(Some(METHOD));
        closing.run_until_cancelled(withdrawn).await
    };

    let body = Body::from_stream(lines.take(MAX_LINES).take_until(ended));
    Some(([(header::CONTENT_TYPE, CONTENT_TYPE)], body).into_response())
}
