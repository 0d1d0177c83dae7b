//! Decides how far the registry's node list is followed.
//!
//! A registry that lost its data lists no nodes, or those of a new chain; one restored from an old backup lists nodes
//! that are gone. Meanwhile the chain runs on, and clients must stay with it.

use axolotl_common::{
    Hash,
    registry_api::{NodeList, Role},
};

use crate::{
    nodes::{MAX_NODES, NodeEndpoints},
    warnings::Warning,
};

/// Updates `known` from the registry's status. `answers` says whether a node can be called.
pub(crate) fn update(
    known: &mut Vec<NodeEndpoints>,
    pinned: Option<Hash>,
    status: &NodeList,
    answers: impl Fn(&NodeEndpoints) -> bool,
) -> Option<Warning> {
    match (pinned, status.genesis_hash) {
        (Some(ours), Some(theirs)) if ours != theirs => {
            return Some(Warning::RegistryOfOtherChain(theirs));
        }
        (Some(_), theirs) if theirs.is_none() || status.nodes.is_empty() => {
            return Some(Warning::RegistryEmpty);
        }
        _ => {}
    }
    let mut earlier = std::mem::replace(known, approved(status));
    if known.iter().any(&answers) {
        return None;
    }
    // What the registry says about a node counts at once, so that a revoked one gets no calls.
    earlier.retain(|place| {
        status
            .nodes
            .values()
            .all(|node| place.peer_id.as_ref() != Some(&node.peer_id))
    });
    let warning = earlier
        .iter()
        .any(answers)
        .then_some(Warning::RegistryStale);
    known.extend(earlier);
    known.truncate(MAX_NODES);
    warning
}

/// Returns the approved nodes. Anybody with the join token could register an address, collect the nodes' token there and
/// forge answers.
fn approved(status: &NodeList) -> Vec<NodeEndpoints> {
    let callable = status
        .nodes
        .values()
        .filter(|node| node.is_approved_for_traffic && !node.rpc_url.is_empty());
    let places = callable.map(|node| {
        let mut urls = vec![node.rpc_url.clone()];
        // Where the gateway is outside of the nodes' own network.
        urls.extend(node.public_rpc_url.clone());
        urls.dedup();
        NodeEndpoints {
            name: node.id.to_string(),
            urls,
            peer_id: Some(node.peer_id.clone()),
            is_observer: node.role == Role::Observer,
        }
    });
    places.take(MAX_NODES).collect()
}
