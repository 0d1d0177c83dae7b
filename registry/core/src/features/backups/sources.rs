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

/// Returns the node with this label, if the registry may call its address: that of a stranger may lead anywhere.
fn callable<'a>(state: &'a KernelState, label: &NodeId) -> Option<&'a NodeRecord> {
    let record = &state.nodes.all().get(label)?.record;
    state.may_validate(record).then_some(record)
}

/// Returns the key of a callable node and its JSON-RPC addresses: the one that it registered, then the one that its runtime
/// published, for a registry outside the nodes' network.
pub(crate) fn endpoint(state: &KernelState, label: &NodeId) -> Option<(PublicKey, Vec<String>)> {
    let record = callable(state, label)?;
    let managed = state.fleet.managed_of(record);
    let mut urls = vec![record.rpc_url.clone()];
    urls.extend(managed.and_then(|managed| managed.public_rpc_url(&record.rpc_url)));
    urls.dedup();
    Some((record.public_key, urls))
}

/// Whether only an owner vouches for a node. Another organisation may then run it, behind a firewall and a CA of its own.
fn is_foreign(state: &KernelState, label: &NodeId) -> bool {
    let node = state.nodes.all().get(label);
    state.membership.ownership().is_some()
        && node.is_some_and(|node| {
            node.record.approval != SeatApproval::Approved && node.record.instance_label.is_none()
        })
}

/// Returns the nodes that are at the head, those first whose work the chain misses least: nodes without a seat, then
/// followers, then the leader. Other organisations' nodes come last. Nodes that are behind count only if all are.
pub(crate) fn sources(state: &KernelState, now: Now) -> Vec<BackupSource> {
    let source = |label: NodeId| {
        let key = &callable(state, &label)?.public_key;
        let (_, beat) = state
            .nodes
            .all()
            .get(&label)?
            .volatile
            .last_heartbeat
            .as_ref()?;
        state
            .epoch_certificates
            .contradiction(key)
            .is_none()
            .then(|| BackupSource {
                node: label,
                is_validator: state.membership.has_or_gets_seat(key),
                oldest_block: beat
                    .oldest_block
                    .max(state.membership.origin().first_block()),
            })
    };
    // A chain that has lost its quorum needs a backup most.
    let states = [NodeState::Healthy, NodeState::Sealed, NodeState::Draining];
    let verdicts = state.liveness_verdicts(now).into_iter();
    let mut sources: Vec<BackupSource> = verdicts
        .filter(|(_, verdict)| states.contains(&verdict.state))
        .filter_map(|(label, _)| source(label))
        .collect();
    // A node without peers does not know that it is behind, and stays healthy. Its height was compared with the head when its
    // heartbeat arrived: by now a busy chain is ahead of every heartbeat.
    let is_caught_up = |source: &BackupSource| {
        let node = state.nodes.all().get(&source.node);
        node.is_some_and(|node| node.volatile.caught_up_since.is_some())
    };
    if sources.iter().any(is_caught_up) {
        sources.retain(is_caught_up);
    }
    let leader = state.validator_conduct.leader();
    sources.sort_by_key(|source| {
        let leads = leader == Some(&source.node);
        (is_foreign(state, &source.node), source.is_validator, leads)
    });
    sources
}

#[cfg(test)]
mod tests;
