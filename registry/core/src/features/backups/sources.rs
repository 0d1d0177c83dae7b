//! The nodes from which a backup may be taken.

use axolotl_common::{
    NodeId, PublicKey,
    registry_api::{BackupSource, NodeState},
};

use crate::{
    Now,
    kernel::state::KernelState,
    types::{node::NodeRecord, rights::SeatApproval},
};

/// Returns the record of the node with this label, if the registry may call the node. The address
/// that an unapproved node registered could point anywhere.
fn callable_node<'a>(state: &'a KernelState, label: &NodeId) -> Option<&'a NodeRecord> {
    let record = &state.nodes.all().get(label)?.record;
    state.may_validate(record).then_some(record)
}

/// Returns the key and the JSON-RPC addresses of a node that the registry may call. The address
/// that the node registered comes first. The address that its runtime published follows, for a
/// registry outside the nodes' network.
pub(crate) fn endpoint(state: &KernelState, label: &NodeId) -> Option<(PublicKey, Vec<String>)> {
    let record = callable_node(state, label)?;
    let managed = state.managed_nodes.managed_of(record);

    let mut urls = vec![record.rpc_url.clone()];
    urls.extend(managed.and_then(|managed| managed.public_rpc_url(&record.rpc_url)));
    urls.dedup();
    Some((record.public_key, urls))
}

/// Returns whether only an owner vouches for a node. Another organisation may then run the node,
/// behind its own firewall and certificate authority.
fn is_foreign(state: &KernelState, label: &NodeId) -> bool {
    let node = state.nodes.all().get(label);
    state.membership.ownership().is_some()
        && node.is_some_and(|node| {
            node.record.seat_approval != SeatApproval::Approved
                && node.record.instance_label.is_none()
        })
}

/// Returns the nodes from which a backup may be taken, the best first.
///
/// Nodes whose work the chain needs least come first: nodes without a seat, then followers, then
/// the leader. Other organisations' nodes come last. Nodes that are behind the head are returned
/// only if all nodes are behind.
pub(crate) fn sources(state: &KernelState, now: Now) -> Vec<BackupSource> {
    let as_source = |label: NodeId| {
        let key = &callable_node(state, &label)?.public_key;
        let node = state.nodes.all().get(&label)?;
        let (_, heartbeat) = node.volatile.last_heartbeat.as_ref()?;
        if state.epoch_certificates.contradiction(key).is_some() {
            return None;
        }

        Some(BackupSource {
            node: label,
            is_validator: state.membership.has_or_gets_seat(key),
            oldest_held_block: heartbeat
                .oldest_held_block
                .max(state.membership.origin().first_block()),
        })
    };

    // Sealed nodes count too, because a chain that has lost its quorum needs a backup most.
    let usable_states = [NodeState::Healthy, NodeState::Sealed, NodeState::Draining];
    let mut sources: Vec<BackupSource> = state
        .liveness_verdicts(now)
        .into_iter()
        .filter(|(_, verdict)| usable_states.contains(&verdict.state))
        .filter_map(|(label, _)| as_source(label))
        .collect();

    // A node without peers does not know that it is behind, and stays healthy. Use the comparison
    // with the head that was made when its heartbeat arrived: a busy chain is ahead of every
    // heartbeat by now.
    let is_caught_up = |source: &BackupSource| {
        let node = state.nodes.all().get(&source.node);
        node.is_some_and(|node| node.volatile.caught_up_since.is_some())
    };
    if sources.iter().any(is_caught_up) {
        sources.retain(is_caught_up);
    }

    let leader = state.validator_conduct.leader();
    sources.sort_by_key(|source| {
        let is_leader = leader == Some(&source.node);
        (
            is_foreign(state, &source.node),
            source.is_validator,
            is_leader,
        )
    });
    sources
}

#[cfg(test)]
mod tests;
