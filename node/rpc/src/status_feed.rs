//! A gateway's probe as a stream, so that the gateway need not poll. A line is the minimal status if that has changed, and
//! empty otherwise: a gateway takes silence for a hang.

use std::{convert::Infallible, sync::Arc, time::Duration};

use axolotl_service::rpc_access::Grant;
use axum::{
    body::Body,
    http::{HeaderMap, header},
    response::{IntoResponse, Response},
};
use futures::{StreamExt, stream};
use serde_json::Value;
use tokio::time::sleep;

use super::{
    Rpc,
    envelope::{self, Body as Calls, Call},
    own,
};

const METHOD: &str = "axolotl_status";
const CONTENT_TYPE: &str = "application/x-ndjson";
/// Interval between lines; a gateway waits 500 ms for one.
const LINE_INTERVAL: Duration = Duration::from_millis(400);
/// Lines of one stream, about a minute: a token may have expired by then.
const MAX_LINES: usize = 150;

/// Returns whether a client can read the stream.
pub(super) fn is_accepted(headers: &HeaderMap) -> bool {
    let accepted = headers.get(header::ACCEPT);
    accepted.is_some_and(|kind| kind == CONTENT_TYPE)
}

/// Returns the stream, if the body is a call for the status that the client may make.
pub(super) fn answer(rpc: &Arc<Rpc>, grant: &Grant, body: &[u8]) -> Option<Response> {
    let Calls::Single(call) = envelope::parse(body, 1).ok()? else {
        return None;
    };
    let (method, _) = Call::read(call).content.ok()?;
    if method != METHOD || !rpc.context.access.allows(grant, METHOD) {
        return None;
    }
    grant.count(true);
    let node = Arc::clone(&rpc.context.node);
    let lines = stream::unfold(None, move |sent: Option<Value>| {
        let node = Arc::clone(&node);
        async move {
            if sent.is_some() {
                sleep(LINE_INTERVAL).await;
            }
            let status = own::minimal_status(&node.status());
            let line = match sent.as_ref() == Some(&status) {
                true => "\n".to_owned(),
                false => format!("{status}\n"),
            };
            Some((Ok::<_, Infallible>(line), Some(status)))
        }
    });
    let (closing, grant) = (rpc.closing.clone(), grant.clone());
    let ended = async move {
        let withdrawn = grant.withdrawn(Some(METHOD));
        closing.run_until_cancelled(withdrawn).await
    };
    let body = Body::from_stream(lines.take(MAX_LINES).take_until(ended));
    Some(([(header::CONTENT_TYPE, CONTENT_TYPE)], body).into_response())
}
