//! What clients need from a leaving node besides its [blocks](super::serving): its txpool, and its
//! historical state.

use axolotl_common::{
    Height, NodeId,
    registry_api::{Heartbeat, NodeState},
};

use crate::kernel::{
    nodes::{Node, liveness::LivenessVerdicts},
    state::KernelState,
};

/// Nodes prune state at their checkpoints, so even with equal settings their oldest states are up
/// to two checkpoints apart.
const PRUNING_SKEW_BLOCKS: u64 = 2 * 1_024;

/// Returns the healthy nodes other than `label`, with their last heartbeats.
fn other_healthy_nodes<'a>(
    state: &'a KernelState,
    label: &'a NodeId,
    verdicts: &'a LivenessVerdicts,
) -> impl Iterator<Item = (&'a Node, &'a Heartbeat)> {
    state.nodes.all().iter().filter_map(move |(other, node)| {
        let (_, heartbeat) = node.volatile.last_heartbeat.as_ref()?;
        let is_other_and_healthy =
            other != label && verdicts.get(other)?.state == NodeState::Healthy;
        is_other_and_healthy.then_some((node, heartbeat))
    })
}

/// Returns whether the validators are still copying the txpool of a node that has left the
/// validator set. One finished copy is enough, so no single validator can keep the node running.
pub(crate) fn serves_pool(
    state: &KernelState,
    label: &NodeId,
    verdicts: &LivenessVerdicts,
) -> bool {
    let Some(chain) = state.membership.chain() else {
        return false;
    };

    let set = &chain.validators_in_force;
    let copied_up_to_epoch = other_healthy_nodes(state, label, verdicts)
        .filter(|(node, _)| set.contains(&node.record.public_key))
        .map(|(_, heartbeat)| heartbeat.txpools_copied_up_to_epoch)
        .max();
    copied_up_to_epoch.is_some_and(|epoch| epoch < set.epoch())
}

/// Returns the first and the last block whose state only this node holds. Other nodes that are
/// leaving do not count as holders.
pub(crate) fn unique_state(
    state: &KernelState,
    label: &NodeId,
    verdicts: &LivenessVerdicts,
) -> Option<[Height; 2]> {
    let leaving_node = state.nodes.all().get(label)?;
    let (_, heartbeat) = leaving_node.volatile.last_heartbeat.as_ref()?;
    let oldest_state = heartbeat.state_history.oldest_readable_state_height;

    let mut held_elsewhere_from = heartbeat.height;
    for (node, other_heartbeat) in other_healthy_nodes(state, label, verdicts) {
        let is_reliable = node.record.requested_departure.is_none()
            && node.volatile.caught_up_since.is_some()
            && state.is_trusted(&node.record);
        if !is_reliable {
            continue;
        }

        let history = other_heartbeat.state_history;
        let holds_as_much = history.initial_state_height <= oldest_state
            && history.oldest_readable_state_height.0
                <= oldest_state.0.saturating_add(PRUNING_SKEW_BLOCKS);
        if holds_as_much {
            return None;
        }
        held_elsewhere_from = held_elsewhere_from.min(history.oldest_readable_state_height);
    }

    (oldest_state < held_elsewhere_from).then(|| [oldest_state, Height(held_elsewhere_from.0 - 1)])
}

#[cfg(test)]
mod tests;
