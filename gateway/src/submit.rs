//! Submits transactions.

use std::time::{Duration, Instant};

use axolotl_common::head_mark::HeadMark;
use axolotl_jsonrpc::{
    error::RpcError,
    params::{Count, Data},
    reasons::ALREADY_KNOWN,
};
use bytes::Bytes;
use serde_json::json;
use tokio::{sync::watch, time::timeout_at};

use crate::{
    call::{Call, Sent, request},
    relay::{Relay, Relayed, Route},
    reply::{Refused, Reply, quantity},
};

/// How long `eth_sendRawTransactionSync` waits by default, as at a node with default settings.
const SYNC_TIMEOUT: Duration = Duration::from_millis(4_500);
/// The longest wait that a client can ask for: a node's time for a whole request.
const MAX_SYNC_TIMEOUT: Duration = Duration::from_secs(30);

/// Sends a transaction to the node of its sender, or to the next one that takes it. Of several calls with the same
/// transaction only the first succeeds: a client counts each success as one payment. The node must have reached
/// `seen`, or it would check balance and nonce against an older state than the client has read.
pub(crate) async fn send(
    relay: &Relay,
    id: Option<&str>,
    text: &Bytes,
    sent: &Sent,
    seen: &HeadMark,
) -> Reply {
    let route = Route::Send(sent.sender);
    let height = relay
        .nodes
        .all()
        .iter()
        .map(|node| node.head().height())
        .max();
    let was_sent = relay.sent().sent_at(Instant::now(), &sent.hash).is_some();
    let Relayed {
        reply,
        node,
        may_have_arrived,
    } = relay.relay_to(text, &route, seen).await;
    let Some(node) = node.filter(|_| reply.status.is_success()) else {
        return reply;
    };
    let refusal = reply.refusal();
    if let Some(refusal) = &refusal {
        let is_own_duplicate = may_have_arrived
            && !was_sent
            && (refusal.reason() == ALREADY_KNOWN || height_of(relay, sent).await > height);
        if !is_own_duplicate {
            return reply;
        }
    }
    let (mut table, now) = (relay.sent(), Instant::now());
    match (table.node(now, &sent.hash), refusal) {
        // A concurrent call has succeeded.
        (Some(_), Some(_)) => reply,
        // Gossip had not reached this node. The first one accepts a transaction again only after dropping it.
        (Some(first), None) if first != &*node.place.name => {
            let known = RpcError::server("already known".into()).because(ALREADY_KNOWN);
            Reply::refused(id, &known.into())
        }
        (_, refusal) => {
            // A slice would keep the whole request charged to the budget of bodies.
            table.insert(now, sent, &node.place.name, Bytes::copy_from_slice(text));
            refusal.map_or(reply, |_| Reply::result(id, &json!(sent.hash)))
        }
    }
}

/// Returns the height of the block that holds a transaction.
async fn height_of(relay: &Relay, sent: &Sent) -> Option<u64> {
    // Either answer may be too large to inspect, by its logs or by its input.
    for method in ["eth_getTransactionReceipt", "eth_getTransactionByHash"] {
        let found = relay
            .ask(method, &json!([sent.hash]))
            .await
            .unwrap_or_default();
        if let Some(height) = quantity(&found["blockNumber"]) {
            return Some(height);
        }
    }
    None
}

/// Answers `eth_sendRawTransactionSync` with a plain send and reads, so that each step can fail over.
pub(crate) async fn send_and_wait(
    relay: &Relay,
    call: &Call,
    sent: &Sent,
    seen: &HeadMark,
    mut heads: watch::Receiver<HeadMark>,
) -> Result<Reply, Refused> {
    let params = call.positional()?;
    params.at_most(2)?;
    let Data(raw) = params.required(0)?;
    let time = match params.optional(1)? {
        None | Some(Count(0)) => SYNC_TIMEOUT,
        Some(Count(ms)) => Duration::from_millis(ms).min(MAX_SYNC_TIMEOUT),
    };
    let (id, deadline) = (call.id.as_deref().unwrap_or("null"), Instant::now() + time);
    let text = request(id, "eth_sendRawTransaction", &json!([raw]));
    send(relay, Some(id), &text, sent, seen)
        .await
        .successful()?;
    let read = request(id, "eth_getTransactionReceipt", &json!([sent.hash]));
    loop {
        let head = *heads.borrow_and_update();
        // The transaction is accepted: a failed read must not look like a refusal.
        if let Ok(reply) = relay.relay(&read, &Route::Read, &head).await.successful()
            && !reply.is_null()
        {
            return Ok(reply);
        }
        if Instant::now() >= deadline {
            return Err(RpcError::not_mined(sent.hash, time).into());
        }
        let _ = timeout_at(deadline.into(), heads.changed()).await;
    }
}
