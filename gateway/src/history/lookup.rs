//! Finds out whether a hash belongs to this chain, so that calls about such a hash do not depend on
//! the old node.

use std::{
    future::ready,
    sync::Arc,
    time::{Duration, Instant},
};

use axolotl_common::head_mark::HeadMark;
use bytes::Bytes;
use futures::{StreamExt, stream::FuturesUnordered};
use serde_json::json;
use tokio::time::sleep;

use super::plan::LookupHash;
use crate::{
    call::request,
    nodes::Node,
    relay::{NodeSelection, Relay},
    reply::Reply,
};

/// Delay before all pools are asked. A healthy old node has answered by then, so reading old
/// receipts does not put load on every node.
const FAN_OUT_DELAY: Duration = Duration::from_millis(20);

/// Returns the calls that look up a hash, each with its method. Made in this order, they also find
/// a transaction that is dropped between the two calls.
fn lookups(key: LookupHash) -> Vec<(&'static str, Bytes)> {
    let (methods, hash): (&[&'static str], _) = match key {
        LookupHash::Block(hash) => (&["eth_getHeaderByHash"], hash),
        LookupHash::Transaction(hash) => (&["eth_getTransactionByHash", "txpool_dropped"], hash),
    };
    methods
        .iter()
        .map(|method| (*method, request("1", method, &json!([hash]))))
        .collect()
}

async fn is_found(reply: Reply) -> bool {
    reply
        .prefetch()
        .await
        .successful()
        .is_ok_and(|reply| !reply.is_null())
}

/// Returns whether this gateway or one node knows a hash that `tried_method` has not found.
pub(super) async fn is_known(
    relay: &Relay,
    key: LookupHash,
    tried_method: &str,
    seen: &HeadMark,
) -> bool {
    if let LookupHash::Transaction(hash) = key
        && relay.sent().sent_at(Instant::now(), &hash).is_some()
    {
        return true;
    }

    for (method, lookup) in lookups(key) {
        if method != tried_method
            && is_found(relay.relay(&lookup, &NodeSelection::Pool, seen).await).await
        {
            return true;
        }
    }
    false
}

/// Returns whether any node's pool holds or has dropped a transaction. All nodes are asked, because
/// a transaction that came through another gateway may not have spread yet.
pub(super) async fn is_in_any_pool(relay: &Relay, key: LookupHash, seen: &HeadMark) -> bool {
    // A follower has only the pool of its upstream, which `is_known` has asked.
    if matches!(key, LookupHash::Block(_)) || relay.local_node.is_some() {
        return false;
    }

    sleep(FAN_OUT_DELAY).await;
    let answers = FuturesUnordered::new();
    for node in relay.nodes.callable() {
        answers.push(is_known_at(relay, node, key, seen));
    }
    answers.any(ready).await
}

async fn is_known_at(relay: &Relay, node: Arc<Node>, key: LookupHash, seen: &HeadMark) -> bool {
    for (_, lookup) in lookups(key) {
        if let Ok(reply) = relay.call(&node, &lookup, seen).await
            && is_found(reply).await
        {
            return true;
        }
    }
    false
}
