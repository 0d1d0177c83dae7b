//! Decides, when the registry starts, which stopped nodes are to be started again.
//!
//! A SIGTERM does not say whether somebody stopped one node or shut down the whole machine. If a
//! quorum is running, a stopped validator stays stopped and is replaced. Otherwise the start of the
//! registry is taken as a start of the whole chain. Starting a validator is always safe, because
//! its own disk holds its votes and seals.

use std::collections::BTreeSet;

use axolotl_common::NodeId;

use crate::{
    kernel::{fleet::lifecycle::ManagedNode, state::KernelState},
    mutant,
    types::{
        effect::EffectCollector,
        instance::{InstanceExit, InstanceOrigin, ListedInstance},
        reason::DeliberateStop,
    },
};

/// Decides from the runtime's first listing whether the whole chain is being started. If so, lets
/// stopped nodes start again; otherwise records which of the `ended` instances somebody stopped.
pub(super) fn on_first_listing(
    state: &mut KernelState,
    ended: &[ListedInstance],
    nodes_with_data: &BTreeSet<NodeId>,
    out: &mut EffectCollector,
) {
    let is_starting_chain = state.managed_nodes.was_shut_down()
        || state.store_provenance.is_unconfirmed()
        || !state
            .managed_nodes
            .managed()
            .values()
            .any(ManagedNode::is_running)
        || !quorum_may_be_running(state);

    if is_starting_chain {
        for label in nodes_to_revive(state, nodes_with_data) {
            state.managed_nodes.revive(&label, out);
        }
    } else {
        note_unobserved_stops(state, ended, out);
    }
    state.managed_nodes.note_startup(is_starting_chain, out);
}

/// Returns the stopped nodes that are to run again when the whole chain starts: all of them if
/// every node is stopped, and otherwise those that the chain needs.
fn nodes_to_revive(state: &KernelState, nodes_with_data: &BTreeSet<NodeId>) -> Vec<NodeId> {
    let is_needed = |managed: &ManagedNode| {
        let record = &managed.record;
        let has_data = record.created_by == InstanceOrigin::External
            || nodes_with_data.contains(&record.label);
        let is_stopped_without_drain = record
            .deliberate_stop
            .is_some_and(|how| how != DeliberateStop::Drained);

        // A restored or adopted store may not know which nodes have a seat.
        let may_have_seat = state.store_provenance.is_unconfirmed()
            || state.instance_has_or_gets_seat(&record.label);

        // Also start a node that may be a spare (a standby for a seat). If it stayed stopped, it
        // would be removed, and its replacement would have to download the whole state.
        let may_be_spare = state.rules.spare_node_count > 0
            && record.created_by == InstanceOrigin::Registry
            && !record.is_observer;

        has_data
            && (may_have_seat || may_be_spare)
            && is_stopped_without_drain
            && !mutant!(StartKeepsStopped)
    };

    let managed_nodes = state.managed_nodes.managed();
    let are_all_stopped = managed_nodes
        .values()
        .all(|managed| managed.record.deliberate_stop.is_some());
    managed_nodes
        .values()
        .filter(|managed| are_all_stopped || is_needed(managed))
        .map(|managed| managed.record.label.clone())
        .collect()
}

/// Returns whether a quorum may be running. Validators that the registry does not manage count as
/// running, because nothing is known about them yet.
fn quorum_may_be_running(state: &KernelState) -> bool {
    let Some(chain) = state.membership.chain() else {
        return true;
    };

    let running = chain.validators_in_force.members().iter().filter(|member| {
        let managed = match state.nodes.by_key(&member.public_key) {
            Some(node) => state.managed_nodes.managed_of(&node.record),
            None => state.managed_nodes.managed().get(&member.node_id),
        };
        managed.is_none_or(ManagedNode::is_running)
    });
    running.count() >= chain.validators_in_force.quorum()
}

/// Records the nodes that somebody stopped while no registry was running.
fn note_unobserved_stops(
    state: &mut KernelState,
    ended: &[ListedInstance],
    out: &mut EffectCollector,
) {
    for listed in ended {
        let label = &listed.instance.node;
        let is_planned_restart = state
            .planner_requests_from_features
            .restarting_instance
            .as_ref()
            == Some(label);
        if listed.exit != Some(InstanceExit::Clean) || is_planned_restart {
            continue;
        }
        let Some(managed) = state.managed_nodes.managed().get(label) else {
            continue;
        };

        let record = &managed.record;
        let is_exit_explained = record.deliberate_stop.is_some() || record.awaits_stop();
        let was_ever_started = record.spawn_attempts > 0;
        if was_ever_started && !is_exit_explained {
            state.managed_nodes.store_deliberate_stop(
                label,
                DeliberateStop::WhileRegistryDown,
                out,
            );
        }
    }
}
