//! What the gateway knows of the chain's floor, the lowest block that it is meant to keep.
//!
//! A node that lacks blocks above the floor cannot tell that a hash is unknown
//! ([`crate::lookups`]). The registry states the floor. A gateway with `GATEWAY_NODES` has no registry,
//! and a new or adopted store states no floor before its first heartbeat. The floor is then the
//! lowest block that a node was seen to hold. No failure raises the floor: a node that is down keeps
//! its entry, and both the stated and the observed values are saved in the [pin](crate::pin).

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

/// A placeholder node name, under which a floor is kept after the registry has stopped stating it.
/// No real node has this name.
const FORMERLY_STATED: &str = "(registry)";

/// See the [module](self).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KnownFloor {
    /// What the registry last stated.
    #[serde(rename = "stated", default, skip_serializing_if = "Option::is_none")]
    stated_by_registry: Option<HistoryFloor>,
    /// The oldest block of each node, by name. Empty while the registry states the floor.
    #[serde(rename = "seen", default, skip_serializing_if = "BTreeMap::is_empty")]
    oldest_block_by_node: BTreeMap<String, Height>,
}

impl KnownFloor {
    /// Returns the floor; `None` before the registry or a node has answered.
    pub(crate) fn get(&self) -> Option<HistoryFloor> {
        let lowest_seen = self
            .oldest_block_by_node
            .values()
            .min()
            .map(|oldest| HistoryFloor {
                oldest_block: *oldest,
                blocks_kept_below_head: None,
            });
        self.stated_by_registry.or(lowest_seen)
    }

    /// Forgets all but these nodes, which the operator has named to a gateway without a registry.
    pub(crate) fn restrict_to(&mut self, named: &[NodeEndpoints]) {
        self.stated_by_registry = None;
        self.oldest_block_by_node
            .retain(|name, _| named.iter().any(|endpoints| endpoints.name == *name));
    }

    /// Records the floor that the registry of this chain states, or that it states none.
    pub(crate) fn follow_registry(&mut self, stated: Option<HistoryFloor>) {
        let previous = std::mem::replace(&mut self.stated_by_registry, stated);
        let previous_fixed_floor = previous.filter(|floor| floor.blocks_kept_below_head.is_none());

        if stated.is_some() {
            self.oldest_block_by_node.clear();
        } else if let Some(floor) = previous_fixed_floor {
            // The registry was rolled back. Keep its floor, because the node with the full history
            // may be down.
            self.oldest_block_by_node
                .insert(FORMERLY_STATED.to_owned(), floor.oldest_block);
        }
    }

    /// Records the oldest blocks of the nodes that answer, unless the registry states the floor.
    pub(crate) async fn follow_nodes(&mut self, relay: &Relay) {
        let Some(origin) = relay
            .client
            .origin()
            .filter(|_| self.stated_by_registry.is_none())
        else {
            return;
        };

        let seen = &self.oldest_block_by_node;
        let reads = relay.nodes.callable().into_iter().map(|node| async move {
            let oldest = node.oldest();
            let has_risen = seen
                .get(&node.endpoints.name)
                .is_some_and(|previous| oldest > *previous);

            // Only pruning may raise a node's entry. A loss of blocks must not raise the floor.
            let may_record = !has_risen || has_pruned(relay, &node).await;
            may_record.then(|| (node.endpoints.name.clone(), oldest))
        });
        let oldest_blocks = join_all(reads).await;
        self.oldest_block_by_node
            .extend(oldest_blocks.into_iter().flatten());

        self.forget_unlisted(&relay.nodes.all(), origin);
    }

    /// Forgets the nodes that have left the registry's list. An unlisted node with the whole chain
    /// is kept until a listed node has the whole chain too.
    fn forget_unlisted(&mut self, nodes: &[Arc<Node>], origin: Origin) {
        let is_listed = |name: &str| nodes.iter().any(|node| node.endpoints.name == name);
        let lists_full_node = self
            .oldest_block_by_node
            .iter()
            .any(|(name, oldest)| is_listed(name) && origin.is_history_complete(*oldest));

        self.oldest_block_by_node.retain(|name, oldest| {
            is_listed(name) || (origin.is_history_complete(*oldest) && !lists_full_node)
        });
    }
}

/// Returns whether a node has pruned its older blocks on purpose. The test is a lookup of an
/// unknown hash, which a node refuses if it has lost blocks and is backfilling them.
async fn has_pruned(relay: &Relay, node: &Arc<Node>) -> bool {
    let lookup = request("1", "eth_getTransactionByHash", &json!([B256::ZERO]));
    let any_head = HeadMark::default();
    let Ok(Ok(reply)) = timeout(STATUS_TIMEOUT, relay.call(node, &lookup, &any_head)).await else {
        return false;
    };

    let reply = reply.prefetch().await;
    let is_backfilling = reply
        .refusal()
        .is_some_and(|refusal| refusal.reason() == BLOCK_NOT_HELD);
    reply.status.is_success() && !is_backfilling
}
