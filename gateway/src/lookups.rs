//! Keeps `null` from clients while the hash that they ask for may be in missing history.
//!
//! `null` tells a payment system that it may pay again. A node that backfills knows what it lacks,
//! and refuses unknown hashes. A node with `HISTORY_BLOCKS` does not know that the chain keeps
//! more, and one that reaches no validator does not know that the chain went on. The gateway
//! refuses in their place, and with the same error.

use std::{sync::Arc, time::Instant};

use axolotl_common::{Height, Origin, head_mark::HeadMark};
use axolotl_jsonrpc::{error::RpcError, params::HashParam, reasons::BLOCK_NOT_HELD};
use futures::{StreamExt, stream::FuturesUnordered};
use serde_json::json;

use crate::{
    call::{ClientCall, request},
    client::NodeProbeResult,
    history::plan::{HistoryPlan, LookupHash},
    nodes::Node,
    relay::{NodeSelection, Relay, RelayOutcome},
    reply::Reply,
};

/// geth's text, by which clients that poll for a receipt know to ask again.
const INDEXING_MESSAGE: &str = "transaction indexing is in progress";

/// A placeholder origin that makes [`HistoryPlan::of`] extract the hash from a call on any chain. With the
/// real origin, it ignores all calls on a chain that has no blocks below its origin.
const HIGHEST_ORIGIN: Origin = Origin::at(Height(u64::MAX));

/// Returns the hash of the block or transaction that a call is about, if it names one.
pub(crate) fn key_of(call: &ClientCall) -> Option<LookupHash> {
    let first_hash = || {
        let HashParam(hash) = call.positional().ok()?.required(0).ok()?;
        Some(hash)
    };

    match &*call.method {
        "axolotl_getCommitCertificate" => first_hash().map(LookupHash::Block),
        _ => match HistoryPlan::of(call, HIGHEST_ORIGIN)? {
            HistoryPlan::Hash(key) => Some(key),
            HistoryPlan::Block(_) | HistoryPlan::Range(_) => None,
        },
    }
}

/// Returns whether the node that answered lacks old blocks that the chain is meant to keep, or may
/// lack the newest ones.
fn is_from_partial_node(relay: &Relay, relayed: &RelayOutcome) -> bool {
    let node = relayed.answering_node.as_ref();
    node.is_some_and(|node| relay.nodes.lacks_history(node) || !node.was_ready())
}

/// Passes a call on. Refuses it if the answer is `null` only because the nodes with the other
/// blocks did not answer.
pub(crate) async fn answer(
    relay: &Relay,
    call: &ClientCall,
    route: &NodeSelection,
    seen: &HeadMark,
) -> Reply {
    let relayed = relay.relay_to(&call.raw_json, route, seen).await;
    let is_doubtful = relayed.reply.is_null() && is_from_partial_node(relay, &relayed);
    match is_doubtful.then(|| key_of(call)).flatten() {
        None => relayed.reply,
        // A transaction that was just sent through this gateway cannot be in missing history.
        Some(LookupHash::Transaction(hash))
            if relay.sent().sent_at(Instant::now(), &hash).is_some() =>
        {
            relayed.reply
        }
        Some(key) => Box::pin(ask_again(relay, call, key, seen)).await,
    }
}

/// Returns the answer to a batch, unless its calls must be repeated one by one: another node may
/// have a result where a partial one has answered with `null` or an error.
pub(crate) async fn trusted(
    relay: &Relay,
    calls: &[ClientCall],
    relayed: RelayOutcome,
) -> Option<Reply> {
    let is_doubtful =
        is_from_partial_node(relay, &relayed) && calls.iter().any(|call| key_of(call).is_some());
    if !is_doubtful {
        return Some(relayed.reply);
    }

    let reply = relayed.reply.prefetch().await;
    reply.has_only_results().then_some(reply)
}

/// Repeats a call at a node whose answer is conclusive. Without such a node, returns the error for
/// missing history.
async fn ask_again(relay: &Relay, call: &ClientCall, key: LookupHash, seen: &HeadMark) -> Reply {
    let mut checks: FuturesUnordered<_> = relay
        .nodes
        .callable()
        .into_iter()
        .map(|node| async move { (is_null_conclusive(relay, &node, key, seen).await, node) })
        .collect();

    while let Some((is_conclusive, node)) = checks.next().await {
        if is_conclusive
            && let Ok(reply) = relay.call(&node, &call.raw_json, seen).await
            && reply.status.is_success()
            && reply
                .head_when_answered
                .is_none_or(|head| relay.nodes.record_answer_head(&node, head))
        {
            return reply;
        }
    }

    let message = match key {
        LookupHash::Transaction(_) => INDEXING_MESSAGE.to_owned(),
        LookupHash::Block(hash) => format!(
            "block {hash} is not known: no node with all of the chain's blocks answers; retry later"
        ),
    };
    let error = RpcError::server(message).because(BLOCK_NOT_HELD);
    Reply::refused(call.id.as_deref(), &error.into())
}

/// Returns whether `null` from a node is conclusive: the node has every block that the chain is
/// meant to keep, or it knows the hash. In the second case, `null` means that the transaction is
/// pending, perhaps only in that node's pool, or that the block has no such item.
async fn is_null_conclusive(
    relay: &Relay,
    node: &Arc<Node>,
    key: LookupHash,
    seen: &HeadMark,
) -> bool {
    // A node may have become ready since the last poll.
    let is_ready = async || {
        let probe = relay.client.probe(node).await;
        matches!(probe, NodeProbeResult::Synced { is_ready: true, .. })
    };
    if !relay.nodes.lacks_history(node) && (node.was_ready() || is_ready().await) {
        return true;
    }

    let lookup = match key {
        LookupHash::Transaction(hash) => request("1", "eth_getTransactionByHash", &json!([hash])),
        LookupHash::Block(hash) => request("1", "eth_getHeaderByHash", &json!([hash])),
    };
    let Ok(reply) = relay.call(node, &lookup, seen).await else {
        return false;
    };

    let reply = reply.prefetch().await;
    reply.successful().is_ok_and(|reply| !reply.is_null())
}
