//! Decides when the records of stopped nodes expire, so that years of drains leave no growing list.
//!
//! | a node without a seat that | expires |
//! |---|---|
//! | was drained, removed, or succeeded by another key | after [`DEPARTED_TTL`] |
//! | is not among the [`MAX_STOPPED_NODES`] that stopped last | at once if it was a validator or is managed, and otherwise after [`MIN_SILENCE`] |
//!
//! Nothing expires while a block has no running copy, since a stopped node may have the last one.
//! Expiry deletes no data: that of a managed node passes to [`super::expiry`], and any other stays
//! on its machine. A former validator gets its proofs without a record, and a record that keeps a
//! key out never expires.
//!
//! Times are those of this process, so a wrong clock cannot expire anything. A restart of the
//! registry begins them again, and the limit on the number still holds then.

use std::{cmp::Reverse, time::Duration};

use axolotl_common::{NodeId, registry_api::NodeState};

use super::{copies::BlockCensus, expiry};
use crate::{
    Now,
    cluster::Cluster,
    kernel::{
        nodes::Node,
        observe::{access, fences},
        state::KernelState,
    },
    types::{instance::InstanceOrigin, node::DepartureKind},
};

/// How long a node that has left can simply be started again. It outlasts a repair of its machine.
pub(crate) const DEPARTED_TTL: Duration = Duration::from_hours(7 * 24);
/// How many stopped nodes stay on record. A gateway of release 0.7 reads only 256 nodes, stopped or
/// not, and the largest validator set must fit beside these.
pub(crate) const MAX_STOPPED_NODES: usize = 64;
/// How long a node that would lose its approval may be silent in any case. This also keeps anybody
/// with the join token from using up the node numbers, by registering one key after another.
pub(crate) const MIN_SILENCE: Duration = Duration::from_hours(24);

/// Returns the nodes whose records are to expire now.
pub(crate) fn expired(cluster: &Cluster, now: Now) -> Vec<NodeId> {
    let state = &cluster.kernel;
    let mut due = due_to_expire(state, now);
    if due.is_empty() {
        return Vec::new();
    }

    // To a registry on a copy of the store, or in a shutdown, all nodes seem to have stopped.
    let verdicts = state.liveness_verdicts(now);
    let is_unsettled = fences::missing_contact(state).is_some()
        || state.managed_nodes.is_shut_down()
        || expiry::reason_to_keep_all(cluster, &verdicts, now).is_some();
    if is_unsettled {
        return Vec::new();
    }

    let Some(census) = BlockCensus::of(cluster, &verdicts, now) else {
        return Vec::new();
    };
    let lost_for_good = cluster.block_restoration.accepted();
    if !census.unserved().without(lost_for_good).is_empty() {
        return Vec::new();
    }

    let has_running_archive = census
        .holders
        .iter()
        .any(|holder| holder.node.record.is_archive_node);
    due.retain(|node| {
        let label = &node.record.label;
        let may_be_last_archive = node.record.is_archive_node && !has_running_archive;
        let is_reached_by_peers = verdicts
            .get(label)
            .is_some_and(|verdict| verdict.state == NodeState::Unreachable);
        !may_be_last_archive && !is_reached_by_peers && !state.is_cordoned(label)
    });
    due.iter().map(|node| node.record.label.clone()).collect()
}

/// Returns the stopped nodes that are old enough, or too many, by the table of the module.
fn due_to_expire(state: &KernelState, now: Now) -> Vec<&Node> {
    let mut stopped: Vec<(&Node, Now)> = state
        .nodes
        .all()
        .values()
        .filter_map(|node| Some((node, state.stopped_since(node, now)?)))
        .filter(|(node, _)| can_expire(state, node))
        .collect();
    stopped.sort_by_key(|(node, since)| Reverse((*since, node.record.node_number)));

    let mut due = Vec::new();
    for (stopped_later, (node, since)) in stopped.into_iter().enumerate() {
        let record = &node.record;
        let stopped_for = now.saturating_sub(since);

        let has_left_long_ago = stopped_for >= DEPARTED_TTL
            && (record.requested_departure.is_some()
                || record.superseded_by.is_some()
                || state.has_trusted_successor(record));
        let may_make_room = stopped_for >= MIN_SILENCE
            || state.membership.has_named(&record.public_key)
            || state.managed_nodes.managed_of(record).is_some();

        if has_left_long_ago || (stopped_later >= MAX_STOPPED_NODES && may_make_room) {
            due.push(node);
        }
    }
    due
}

/// Returns whether expiry applies to a stopped node.
fn can_expire(state: &KernelState, node: &Node) -> bool {
    let Some(managed) = state.managed_nodes.managed_of(&node.record) else {
        return !access::is_kept_out_by_record(state, &node.record);
    };

    // The planner removes the registry's other stopped instances. Those of another tool are not the
    // registry's to remove, and that tool bounds their number.
    managed.record.created_by == InstanceOrigin::Registry
        && managed.record.removal_reason.is_none()
        && node.record.requested_departure == Some(DepartureKind::Drain)
}
