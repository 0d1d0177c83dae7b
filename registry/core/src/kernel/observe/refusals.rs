//! What follows when the runtime cannot start nodes: a missing program or image, a quota, a full disk.
//!
//! A refusal may concern one node only, such as its own disk or machine, so that node is still replaced. Nothing is added while
//! the runtime's own check fails, or while it refuses a node that never ran.

use axolotl_common::registry_api::Notice;

use crate::{kernel::state::KernelState, mutant};

/// Returns why one more node would not start either.
pub(crate) fn of_new_nodes(state: &KernelState) -> Option<&Notice> {
    let managed = state.fleet.managed().iter();
    let mut new = managed.filter(|(label, managed)| {
        !managed.record.observer
            && state.nodes.node_run_by(label).is_none()
            && !state.is_member(label)
    });
    let fault = state
        .fleet
        .preflight_fault()
        .or_else(|| new.find_map(|(_, managed)| managed.refusal()));
    fault.filter(|_| !mutant!(RefusalIgnored))
}

/// Returns the refusal that an operator should see. A machine under maintenance is expected to refuse.
pub(crate) fn shown(state: &KernelState) -> Option<&Notice> {
    let mut managed = state.fleet.managed().values().filter(|managed| {
        managed.refusal().is_some()
            && state
                .nodes
                .node_run_by(&managed.record.label)
                .is_none_or(|node| !state.is_cordoned(&node.record.label))
    });
    state
        .fleet
        .preflight_fault()
        .or_else(|| managed.find_map(|managed| managed.refusal()))
}
