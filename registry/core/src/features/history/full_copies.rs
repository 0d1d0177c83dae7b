//! Full copies: nodes that keep every block, so that the others may prune to a size budget.
//!
//! | a full copy is | when | then |
//! |---|---|---|
//! | designated | its record says so | it is sent `KeepHistory` |
//! | promised | it reports that its own disk says so | it backfills, and never prunes again |
//! | complete | it is also healthy, undamaged, and holds every block up to its head | it counts for permits |
//!
//! A *permit* is the directive that lets a node prune. Its safety rests on the promises alone: a
//! registry with an old store may designate too many nodes, but cannot release any from a promise.

use std::{cmp::Reverse, time::Duration};

use axolotl_common::{
    BlockCopies, BlockRanges, Height, NodeId,
    registry_api::{Directive, Heartbeat, NodeState},
};

use super::{
    copies::{HEAD, claimed},
    serving,
};
use crate::{
    Now,
    kernel::{
        nodes::{Node, liveness::LivenessVerdicts},
        state::KernelState,
    },
    mutant,
    types::instance::InstanceOrigin,
};

/// Another node is designated when a full copy has been silent for this long. A designation is
/// permanent, so a mere restart must not cause one.
const ABSENCE_TIMEOUT: Duration = Duration::from_mins(10);
/// A new full copy needs room for the data of the largest full copy, plus that size divided by this
/// number.
const SPACE_MARGIN_DIVISOR: u64 = 4;

/// Returns how many full copies there must be. The default is a quorum, so that one is left after
/// any loss from which the chain can recover.
pub(crate) fn wanted(state: &KernelState) -> usize {
    let quorum = state
        .membership
        .chain()
        .map(|chain| chain.validators_in_force.quorum());
    let wanted = state
        .rules
        .full_history_node_count
        .or(quorum)
        .unwrap_or_default();
    wanted.max(serving::copies_needed(state))
}

/// Returns whether any trusted node is near its size budget. Until then no node is designated, so
/// an operator can still add nodes with large disks.
pub(crate) fn are_needed(state: &KernelState) -> bool {
    state.nodes.all().values().any(|node| {
        node.budget()
            .is_some_and(|budget| budget.is_nearly_used_up())
            && state.is_trusted(&node.record)
    })
}

/// Returns whether a node may prune its blocks at any time, so that they cannot be relied on.
pub(crate) fn may_prune(state: &KernelState, node: &Node) -> bool {
    node.budget().is_some() && are_needed(state)
}

/// Returns whether a node is trusted and expected to stay. A node that the registry created stays
/// only with a seat, because the registry removes the others when it has no use for them.
pub(crate) fn stays(state: &KernelState, node: &Node) -> bool {
    let record = &node.record;
    let managed = state
        .managed_nodes
        .managed_of(record)
        .map(|managed| &managed.record);
    let is_removable =
        managed.is_some_and(|managed| managed.created_by == InstanceOrigin::Registry);

    let heartbeat = node
        .volatile
        .last_heartbeat
        .as_ref()
        .map(|(_, heartbeat)| heartbeat);
    let can_keep_blocks = |heartbeat: &Heartbeat| {
        heartbeat.block_retention.is_some()
            && heartbeat.unfit_to_vote_reason.is_none()
            && !heartbeat.is_data_directory_lost
    };

    state.may_validate(record)
        && record.requested_departure.is_none()
        && record.superseded_by.is_none()
        && (state.membership.has_or_gets_seat(&record.public_key) || !is_removable)
        && heartbeat.is_none_or(can_keep_blocks)
}

fn is_designated(node: &Node) -> bool {
    node.record.is_designated_full_history_node
        || node
            .history()
            .is_some_and(|history| history.keeps_every_block)
}

fn is_in_state(verdicts: &LivenessVerdicts, node: &Node, state: NodeState) -> bool {
    let verdict = verdicts.get(&node.record.label);
    verdict.is_some_and(|verdict| verdict.state == state)
}

/// Returns whether a trusted node reports that it holds the first block.
pub(crate) fn is_first_block_held(state: &KernelState) -> bool {
    let origin = state.membership.origin();
    state.nodes.all().values().any(|node| {
        let heartbeat = node.volatile.last_heartbeat.as_ref();
        let holds = heartbeat.is_some_and(|(_, heartbeat)| {
            origin.is_history_complete(heartbeat.oldest_held_block)
                && heartbeat.height > origin.height()
        });
        holds && state.is_trusted(&node.record)
    })
}

/// Returns whether a node's disk can hold every block, judging by the largest full copy. An unknown
/// size does not rule a node out.
fn has_room(state: &KernelState, node: &Node, heartbeat: &Heartbeat, now: Now) -> bool {
    // The size of an archive node includes old states, so it serves as a bound only for a node that
    // has to backfill.
    let backfills = !state
        .membership
        .origin()
        .is_history_complete(heartbeat.oldest_held_block);
    let is_comparable = |copy: &&Node| {
        (!copy.record.is_archive_node || backfills) && state.is_trusted(&copy.record)
    };
    let copies = state.nodes.all().values().filter(is_comparable);
    let largest = copies.map(Node::full_copy_bytes).max().unwrap_or(0);
    let needed = largest.saturating_add(largest / SPACE_MARGIN_DIVISOR);
    if needed == 0 {
        return true;
    }

    match heartbeat.resource_usage {
        Some(resources) => {
            // Some file systems report no size at all.
            let is_size_unknown = resources.disk_total_bytes == 0;
            let usable_bytes = resources
                .disk_free_bytes
                .saturating_add(resources.data_directory_bytes);
            is_size_unknown || usable_bytes > needed
        }
        // The first heartbeats of a process have no sizes yet, so wait a while for them.
        None => {
            let since = node.volatile.caught_up_since;
            since.is_some_and(|since| now >= since + state.rules.timings.unhealthy_after_silence)
        }
    }
}

/// Returns the node to designate next, if there are too few full copies.
pub(crate) fn next_designee(
    state: &KernelState,
    verdicts: &LivenessVerdicts,
    now: Now,
) -> Option<NodeId> {
    let staying = || state.nodes.all().values().filter(|node| stays(state, node));

    // Wait for nodes that are starting: they may report a promise that this store does not know.
    if staying().any(|node| is_in_state(verdicts, node, NodeState::Starting)) {
        return None;
    }

    let is_present = |node: &&Node| {
        let silent = now.saturating_sub(node.volatile.silent_since);
        let key = &node.record.public_key;
        let is_replaced =
            state.membership.has_named(key) && !state.membership.has_or_gets_seat(key);
        let is_down = is_in_state(verdicts, node, NodeState::Failed)
            || is_in_state(verdicts, node, NodeState::Stopped);
        silent < ABSENCE_TIMEOUT && !(is_replaced && is_down)
    };
    let zones_of_copies: Vec<_> = staying()
        .filter(|node| is_designated(node))
        .filter(is_present)
        .map(|node| state.zone_of(&node.record))
        .collect();
    if zones_of_copies.len() >= wanted(state) {
        return None;
    }

    // Prefer, in this order: no size budget, a zone with few full copies, a large disk, a low
    // oldest block, and a low node number.
    let rank = |node: &Node| {
        let (_, heartbeat) = node.volatile.last_heartbeat.as_ref()?;
        let has_budget = heartbeat.block_retention?.data_size_budget.is_some();
        let has_seat = state.membership.has_or_gets_seat(&node.record.public_key);
        let is_eligible = !is_designated(node)
            && is_in_state(verdicts, node, NodeState::Healthy)
            && (has_seat || !has_budget)
            && has_room(state, node, heartbeat, now);

        let zone = state.zone_of(&node.record);
        let copies_in_zone = zones_of_copies
            .iter()
            .filter(|other| **other == zone)
            .count();
        let disk_gib = heartbeat
            .resource_usage
            .map(|resources| resources.disk_total_bytes >> 30);
        is_eligible.then_some((
            has_budget,
            copies_in_zone,
            Reverse(disk_gib),
            heartbeat.oldest_held_block,
            node.record.node_number,
        ))
    };
    let ranked = staying().filter_map(|node| Some((rank(node)?, &node.record.label)));
    ranked.min().map(|(_, label)| label.clone())
}

/// Returns the complete full copies with their heads, the highest first.
pub(crate) fn complete<'a>(
    state: &'a KernelState,
    verdicts: &LivenessVerdicts,
) -> Vec<(&'a Node, Height)> {
    let epoch = state
        .membership
        .chain()
        .map(|chain| chain.validators_in_force.epoch());
    let promised = |node: &'a Node| {
        let (_, heartbeat) = node.volatile.last_heartbeat.as_ref()?;
        let history = heartbeat.block_retention?;
        let is_promised = history.keeps_every_block
            || (node.record.is_designated_full_history_node && mutant!(PromiseNotAwaited));
        let counts = is_promised
            && !history.has_damaged_blocks
            // After a forced recovery, a node of an earlier epoch may hold other blocks.
            && Some(heartbeat.epoch) >= epoch
            && is_in_state(verdicts, node, NodeState::Healthy)
            && stays(state, node);

        // The permit ends at the head of the lowest copy, so a copy that is behind counts too.
        let above_head = BlockRanges::of(heartbeat.height.next(), HEAD);
        counts.then(|| {
            (
                (node, heartbeat.height),
                claimed(state, heartbeat).union(&above_head),
            )
        })
    };
    let promised: BlockCopies<_> = state.nodes.all().values().filter_map(promised).collect();

    let chain = if mutant!(PartialCopyCounts) {
        BlockRanges::default()
    } else {
        BlockRanges::of(state.membership.origin().first_block(), HEAD)
    };
    let mut copies: Vec<_> = promised.holders_of_all(&chain).copied().collect();
    copies.sort_by_key(|(_, head)| Reverse(*head));
    copies
}

/// Returns the permit to prune the blocks that enough full copies hold, or `None` while there are
/// too few full copies.
pub(crate) fn permit(
    state: &KernelState,
    verdicts: &LivenessVerdicts,
    now: Now,
) -> Option<Directive> {
    let complete = complete(state, verdicts);
    let copies = complete.get(..wanted(state))?;

    // The copies are sorted by their heads, so the last one has the lowest.
    let (_, held_up_to) = if mutant!(LaggingCopyCounts) {
        copies.first()?
    } else {
        copies.last()?
    };

    Some(Directive::Prune {
        below: state.head(now).min(*held_up_to),
        full_copy_holders: copies
            .iter()
            .map(|(node, _)| node.record.public_key)
            .collect(),
    })
}
