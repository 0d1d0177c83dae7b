//! Keeps the labels in the store in line with those in the epoch records.
//!
//! Validators discard a record in which two members share a label. But each store assigns labels by
//! itself, so one that was restored or appointed may have given away a label before it learns of
//! the record that names it. The record wins: its member gets the label, and any other node that
//! has the label gets a new one.
//!
//! A node learns its new label when its next heartbeat is refused, and it registers again.

use std::collections::BTreeSet;

use axolotl_common::{Member, NodeId, PublicKey};

use crate::{
    kernel::state::KernelState,
    types::{
        cluster_event::ClusterEvent,
        effect::{Effect, EffectCollector},
    },
};

/// Relabels the nodes whose labels contradict the record in force, or a later one.
pub(crate) fn follow_records(state: &mut KernelState, out: &mut EffectCollector) {
    for member in mislabelled_members(state) {
        let namesake = state
            .nodes
            .all()
            .get(&member.node_id)
            .map(|node| node.record.public_key);
        if let Some(namesake) = namesake {
            let free_label = NodeId::numbered(state.next_node_number());
            relabel(state, &namesake, free_label, out);
        }

        relabel(state, &member.public_key, member.node_id, out);
    }
}

/// Returns the members whose label another key has, or that are registered under another label.
fn mislabelled_members(state: &KernelState) -> Vec<Member> {
    // Records may disagree about a label or a key. Follow only the first, or two nodes would take
    // the label from each other in every turn.
    let mut labels = BTreeSet::new();
    let mut keys = BTreeSet::new();

    let mut mislabelled = Vec::new();
    for member in state.current_and_later_members() {
        if labels.contains(&member.node_id) || !keys.insert(member.public_key) {
            continue;
        }
        labels.insert(&member.node_id);

        let is_mislabelled = match state.nodes.labels().get(&member.public_key) {
            Some(label) => *label != member.node_id,
            None => state.nodes.all().contains_key(&member.node_id),
        };
        if is_mislabelled {
            mislabelled.push(member.clone());
        }
    }
    mislabelled
}

/// Gives a free label to the node with this key, if it has registered.
fn relabel(state: &mut KernelState, key: &PublicKey, label: NodeId, out: &mut EffectCollector) {
    let Some(node) = state.nodes.by_key(key) else {
        return;
    };
    let old_label = node.record.label.clone();

    // The old number must not be assigned again, since logs and directories still carry it.
    let old_number = node.record.node_number;
    state.managed_nodes.reserve_number(old_number, out);
    state.nodes.relabel(&old_label, label.clone(), out);

    out.event(&ClusterEvent::Relabelled {
        node: label,
        old_label,
    });
    out.push(Effect::NotifyStreams);
    out.push(Effect::Replan);
}
