//! The nodes from which a backup may be taken.

use axolotl_common::{
    Height, NodeId,
    registry_api::{BackupSource, NodeState},
};

use crate::{Now, state::State, types::node::NodeRecord};

/// Returns the node with this label, if the registry may call its address: that of a stranger may lead anywhere.
pub(crate) fn callable<'a>(state: &'a State, label: &NodeId) -> Option<&'a NodeRecord> {
    let record = &state.nodes.all().get(label)?.record;
    state.may_validate(record).then_some(record)
}

/// Returns the nodes that are at the head, those first whose work the chain misses least: nodes without a seat, then
/// followers, then the leader.
pub(crate) fn sources(state: &State, now: Now) -> Vec<BackupSource> {
    let source = |label: NodeId| {
        let key = &callable(state, &label)?.public_key;
        let (_, beat) = state.nodes.all().get(&label)?.live.beat.as_ref()?;
        Some(BackupSource {
            node: label,
            is_validator: state.membership.has_or_gets_seat(key),
            oldest_block: beat.oldest.max(Height(1)),
        })
    };
    // A chain that has lost its quorum needs a backup most.
    let states = [NodeState::Healthy, NodeState::Sealed, NodeState::Draining];
    let verdicts = state.verdicts(now).into_iter();
    let mut sources: Vec<BackupSource> = verdicts
        .filter(|(_, verdict)| states.contains(&verdict.state))
        .filter_map(|(label, _)| source(label))
        .collect();
    let leader = state.conduct.leader();
    sources.sort_by_key(|source| (source.is_validator, leader == Some(&source.node)));
    sources
}
