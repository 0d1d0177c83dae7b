//! Interprets *refusals*: starts that the runtime cannot perform, for example because of a missing
//! program or image, a quota or a full disk.
//!
//! A refusal may concern only one node, such as its own disk or machine, so that node is still
//! replaced. But no node is added while the runtime's own check fails, or while the runtime refuses
//! a node that has never run.

use axolotl_common::{NodeId, registry_api::Notice};

use crate::{kernel::state::KernelState, mutant};

/// Returns a refusal which shows that one more node would not start either.
pub(crate) fn new_node_refusal(state: &KernelState) -> Option<&Notice> {
    if mutant!(RefusalIgnored) {
        return None;
    }
    if let Some(fault) = state.managed_nodes.preflight_fault() {
        return Some(fault);
    }

    let is_new = |label: &NodeId| {
        state.nodes.node_run_by(label).is_none() && !state.instance_has_or_gets_seat(label)
    };
    state
        .managed_nodes
        .managed()
        .iter()
        .filter(|(label, managed)| !managed.record.is_observer && is_new(label))
        .find_map(|(_, managed)| managed.start_refusal())
}

/// Returns the refusal that an operator should see, if there is one.
pub(crate) fn refusal_to_show(state: &KernelState) -> Option<&Notice> {
    if let Some(fault) = state.managed_nodes.preflight_fault() {
        return Some(fault);
    }

    state.managed_nodes.managed().values().find_map(|managed| {
        let fault = managed.start_refusal()?;

        // A machine under maintenance is expected to refuse starts.
        let is_cordoned = state
            .nodes
            .node_run_by(&managed.record.label)
            .is_some_and(|node| state.is_cordoned(&node.record.label));
        (!is_cordoned).then_some(fault)
    })
}
