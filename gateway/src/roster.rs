//! Decides how far the gateway trusts the registry's node list.
//!
//! A registry that lost its data lists no nodes, or those of a new chain; one restored from an old
//! backup lists nodes that are gone. Meanwhile the chain runs on, and clients must stay with it.

use axolotl_common::{
    Hash,
    registry_api::{NodeList, Role},
};

use crate::{
    nodes::{MAX_NODES, NodeEndpoints},
    warnings::GatewayWarning,
};

/// Updates `known_nodes` from the registry's status. Returns a warning if its list seems wrong.
pub(crate) fn update(
    known_nodes: &mut Vec<NodeEndpoints>,
    pinned: Option<Hash>,
    status: &NodeList,
    is_callable: impl Fn(&NodeEndpoints) -> bool,
) -> Option<GatewayWarning> {
    match (pinned, status.genesis_hash) {
        (Some(ours), Some(theirs)) if ours != theirs => {
            return Some(GatewayWarning::RegistryOfOtherChain(theirs));
        }
        (Some(_), theirs) if theirs.is_none() || status.nodes.is_empty() => {
            return Some(GatewayWarning::RegistryEmpty);
        }
        _ => {}
    }

    let mut earlier_nodes = std::mem::replace(known_nodes, approved(status));
    if known_nodes.iter().any(&is_callable) {
        return None;
    }

    // No listed node responds, so keep the earlier nodes too, except those that the registry knows.
    // What it says about a node applies at once, so that a revoked node gets no calls.
    earlier_nodes.retain(|endpoints| {
        status
            .nodes
            .values()
            .all(|node| endpoints.peer_id.as_ref() != Some(&node.peer_id))
    });
    let warning = earlier_nodes
        .iter()
        .any(is_callable)
        .then_some(GatewayWarning::RegistryStale);

    known_nodes.extend(earlier_nodes);
    known_nodes.truncate(MAX_NODES);
    warning
}

/// Returns only the approved nodes. Otherwise anybody with the join token could register an
/// address, collect the nodes' token there and forge answers.
fn approved(status: &NodeList) -> Vec<NodeEndpoints> {
    let approved_nodes = status
        .nodes
        .values()
        .filter(|node| node.is_approved_for_traffic && !node.rpc_url.is_empty());
    let endpoints = approved_nodes.map(|node| {
        let mut urls = vec![node.rpc_url.clone()];
        // The public URL serves a gateway that is outside of the nodes' own network.
        urls.extend(node.public_rpc_url.clone());
        urls.dedup();
        NodeEndpoints {
            name: node.id.to_string(),
            urls,
            peer_id: Some(node.peer_id.clone()),
            is_observer: node.role == Role::Observer,
        }
    });
    endpoints.take(MAX_NODES).collect()
}
