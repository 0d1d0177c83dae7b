//! Makes sure that an archive node, which keeps the state of every block, is replaced by another.
//!
//! State sync cannot restore old state, so the replacement replays the chain from the genesis.

use axolotl_common::NodeId;

use crate::kernel::{
    planner::{
        is_outgoing,
        observed::{Candidate, ObservedCluster},
    },
    state::KernelState,
};

/// Returns whether a node has registered as an archive node, or is to be started as one.
fn is_archive_node(state: &KernelState, label: &NodeId) -> bool {
    let node = state.nodes.all().get(label);
    let managed = state.managed_nodes.managed().get(label);
    node.is_some_and(|node| node.record.is_archive_node)
        || managed.is_some_and(|managed| managed.record.is_archive_node)
}

/// Returns whether the replacement of the validator `replaced` is to be an archive node.
pub(crate) fn needs_archive_replacement(
    state: &KernelState,
    observed: &ObservedCluster,
    replaced: &NodeId,
) -> bool {
    if !is_archive_node(state, replaced) {
        return false;
    }

    // A new archive node must replay every block, and a halted chain must not wait that long.
    let is_chain_live =
        observed.recovery.is_none() && observed.voting_count() >= observed.current_quorum();
    if !is_chain_live {
        return false;
    }

    // The replay needs a voting validator that still has every block.
    observed
        .seats
        .iter()
        .filter(|seat| seat.condition.is_voting())
        .filter_map(|seat| state.nodes.by_key(&seat.member.public_key))
        .filter_map(|node| node.volatile.last_heartbeat.as_ref())
        .any(|(_, beat)| {
            state
                .membership
                .origin()
                .is_history_complete(beat.oldest_held_block)
        })
}

/// Drops all candidates but archive nodes, if the only outgoing seat is that of an archive node and
/// another archive node exists or can be started. Otherwise a standby would take that seat.
pub(crate) fn reserve_seat_for_archive_node(state: &KernelState, observed: &mut ObservedCluster) {
    let mut outgoing = observed.seats.iter().filter(|seat| is_outgoing(seat));
    let Some(seat) = outgoing.next() else {
        return;
    };
    if outgoing.next().is_some() {
        return;
    }

    let should_reserve = needs_archive_replacement(state, observed, &seat.member.node_id)
        && !observed.runtime_refuses_new_nodes()
        && observed.owners.is_none();
    if !should_reserve {
        return;
    }

    // A replacement may exceed the limit on living nodes by one.
    let can_add_node = observed.runtime_starts_nodes
        && observed.living_non_observer_count <= observed.rules.max_live_nodes();
    let is_archive_candidate = |candidate: &Candidate| is_archive_node(state, &candidate.label);
    let has_archive_candidate = observed
        .candidates
        .iter()
        .any(|candidate| is_archive_candidate(candidate) && !candidate.is_obstructed());
    if can_add_node || has_archive_candidate {
        observed.candidates.retain(is_archive_candidate);
    }
}
