//! What a leaving node has that clients rely on, beside its [blocks](super::serving): its pool, and historical state.

use axolotl_common::{
    Height, NodeId,
    registry_api::{Heartbeat, NodeState},
};

use crate::kernel::{
    nodes::{Node, liveness::LivenessVerdicts},
    state::KernelState,
};

/// Nodes prune state at their checkpoints, so with equal settings their oldest states are up to two checkpoints apart.
const PRUNING_SKEW_BLOCKS: u64 = 2 * 1_024;

/// Returns the healthy nodes beside this one, with their heartbeats.
fn others<'a>(
    state: &'a KernelState,
    label: &'a NodeId,
    verdicts: &'a LivenessVerdicts,
) -> impl Iterator<Item = (&'a Node, &'a Heartbeat)> {
    state.nodes.all().iter().filter_map(move |(other, node)| {
        let (_, beat) = node.volatile.last_heartbeat.as_ref()?;
        (other != label && verdicts.get(other)?.state == NodeState::Healthy).then_some((node, beat))
    })
}

/// Whether the validators are still copying the pool of a node that has left them. One copy is enough, so no single validator can
/// keep the node running.
pub(crate) fn serves_pool(
    state: &KernelState,
    label: &NodeId,
    verdicts: &LivenessVerdicts,
) -> bool {
    let Some(chain) = state.membership.chain() else {
        return false;
    };
    let set = &chain.validators;
    let validators =
        others(state, label, verdicts).filter(|(node, _)| set.contains(&node.record.public_key));
    let copied = validators
        .filter_map(|(_, beat)| beat.txpools_copied_up_to_epoch)
        .max();
    copied.is_some_and(|epoch| epoch < set.epoch())
}

/// Returns the first and last block whose state no node but this one holds, apart from others that are leaving.
pub(crate) fn unique_state(
    state: &KernelState,
    label: &NodeId,
    verdicts: &LivenessVerdicts,
) -> Option<[Height; 2]> {
    let (_, beat) = state
        .nodes
        .all()
        .get(label)?
        .volatile
        .last_heartbeat
        .as_ref()?;
    let (oldest, mut held_from) = (beat.state_history?.oldest_readable_state, beat.height);
    for (node, other) in others(state, label, verdicts) {
        if node.record.requested_departure.is_some()
            || node.volatile.caught_up_since.is_none()
            || !state.is_trusted(&node.record)
        {
            continue;
        }
        // A node of an earlier release may hold it.
        let other = other.state_history?;
        if other.initial_state_height <= oldest
            && other.oldest_readable_state.0 <= oldest.0.saturating_add(PRUNING_SKEW_BLOCKS)
        {
            return None;
        }
        held_from = held_from.min(other.oldest_readable_state);
    }
    (oldest < held_from).then(|| [oldest, Height(held_from.0 - 1)])
}

#[cfg(test)]
mod tests;
