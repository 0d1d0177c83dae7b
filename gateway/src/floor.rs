//! What the gateway knows of the chain's floor, the lowest block that it is meant to keep.
//!
//! A node that lacks blocks above the floor cannot tell that a hash is unknown
//! ([`crate::lookups`]). The registry states the floor. Without one, or with one of a release up to
//! 0.6, it is the lowest block that a node was seen to hold. A node that is down keeps its entry,
//! and both kinds of knowledge are part of the [pin](crate::pin), so no failure raises the floor.

use std::{collections::BTreeMap, sync::Arc};

use alloy_primitives::B256;
use axolotl_common::{Height, Origin, head_mark::HeadMark, registry_api::HistoryFloor};
use axolotl_jsonrpc::reasons::BLOCK_NOT_HELD;
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::timeout;

use crate::{
    call::request,
    client::STATUS_TIMEOUT,
    nodes::{Node, NodeEndpoints},
    relay::Relay,
};

/// Stands for the nodes behind a floor that the registry has stopped stating. No node has this
/// name.
const FORMERLY_STATED: &str = "(registry)";

/// See the [module](self).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KnownFloor {
    /// What the registry last stated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    stated: Option<HistoryFloor>,
    /// The oldest block of each node, by name. Empty while the registry states the floor.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    seen: BTreeMap<String, Height>,
}

impl KnownFloor {
    /// Returns the floor; `None` before the registry or a node has answered.
    pub(crate) fn get(&self) -> Option<HistoryFloor> {
        let lowest_seen = self.seen.values().min().map(|oldest| HistoryFloor {
            oldest_block: *oldest,
            blocks_kept_below_head: None,
        });
        self.stated.or(lowest_seen)
    }

    /// Forgets all but these nodes, which the operator has named to a gateway without a registry.
    pub(crate) fn restrict_to(&mut self, named: &[NodeEndpoints]) {
        self.stated = None;
        self.seen
            .retain(|name, _| named.iter().any(|place| place.name == *name));
    }

    /// Takes what the registry of this chain says.
    pub(crate) fn follow_registry(&mut self, stated: Option<HistoryFloor>) {
        let before = std::mem::replace(&mut self.stated, stated);
        if stated.is_some() {
            self.seen.clear();
        } else if let Some(before) = before.filter(|floor| floor.blocks_kept_below_head.is_none()) {
            // The registry was rolled back, perhaps while the full node is down.
            self.seen
                .insert(FORMERLY_STATED.to_owned(), before.oldest_block);
        }
    }

    /// Records the oldest blocks of the nodes that answer, unless the registry states the floor.
    pub(crate) async fn follow_nodes(&mut self, relay: &Relay) {
        let Some(origin) = relay.client.origin().filter(|_| self.stated.is_none()) else {
            return;
        };

        let seen = &self.seen;
        let read = relay.nodes.callable().into_iter().map(|node| async move {
            let oldest = node.oldest();
            let has_risen = seen
                .get(&node.place.name)
                .is_some_and(|before| oldest > *before);
            let counts = !has_risen || has_pruned(relay, &node).await;
            counts.then(|| (node.place.name.clone(), oldest))
        });
        let found = join_all(read).await;
        self.seen.extend(found.into_iter().flatten());

        self.forget_unlisted(&relay.nodes.all(), origin);
    }

    /// Forgets the nodes that have left the registry's list. The last one with the whole chain
    /// stays until another has it.
    fn forget_unlisted(&mut self, nodes: &[Arc<Node>], origin: Origin) {
        let is_listed = |name: &str| nodes.iter().any(|node| node.place.name == name);
        let mut entries = self.seen.iter();
        let lists_full_node =
            entries.any(|(name, oldest)| is_listed(name) && origin.is_history_complete(*oldest));

        self.seen.retain(|name, oldest| {
            is_listed(name) || (origin.is_history_complete(*oldest) && !lists_full_node)
        });
    }
}

/// Whether a node has dropped its older blocks by its settings. One that has lost them, and
/// backfills, refuses unknown hashes.
async fn has_pruned(relay: &Relay, node: &Arc<Node>) -> bool {
    let lookup = request("1", "eth_getTransactionByHash", &json!([B256::ZERO]));
    let any_head = HeadMark::default();
    let Ok(Ok(reply)) = timeout(STATUS_TIMEOUT, relay.call(node, &lookup, &any_head)).await else {
        return false;
    };

    let reply = reply.prefetch().await;
    let backfills = reply
        .refusal()
        .is_some_and(|refusal| refusal.reason() == BLOCK_NOT_HELD);
    reply.status.is_success() && !backfills
}
