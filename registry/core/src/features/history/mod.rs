//! The chain's old blocks, and the disks that hold them.
//!
//! | modules | subject |
//! |---|---|
//! | `floor` | which blocks should exist |
//! | `copies`, [`warnings`] | which nodes hold each block |
//! | `restoration` | how missing blocks are brought back |
//! | `full_copies` | which nodes keep every block |
//! | `serving`, `handover` | which nodes must keep running because others need their data |
//! | [`retention`], `expiry`, `room` | the data of removed nodes |
//! | `stopped` | when the records of stopped nodes expire |
//! | `disks`, `volumes` | disk space |

pub(crate) mod copies;
pub(crate) mod disks;
pub(crate) mod expiry;
pub(crate) mod floor;
pub(crate) mod full_copies;
pub(crate) mod handover;
pub(crate) mod restoration;
pub mod retention;
pub(crate) mod room;
pub(crate) mod serving;
pub(crate) mod stopped;
pub mod types;
pub(crate) mod volumes;
pub mod warnings;

use axolotl_common::{
    NodeId, PublicKey,
    registry_api::{Directive, OldBlocksOffer},
};

use crate::{
    kernel::{
        nodes::liveness::LivenessVerdicts, observe::fences, recovery::Recovery, state::KernelState,
    },
    types::{
        cluster_event::ClusterEvent, disks::DiskEvent, effect::EffectCollector, node::NodeRecord,
    },
};

/// The number of heartbeat intervals between two directives about a node's blocks. Each directive
/// costs a signature and an fsync.
const HEARTBEATS_PER_DIRECTIVE: u32 = 2;
/// The size of a full copy is stored again once it has changed by the stored size divided by this
/// number. That step is smaller than the margin of space that a new full copy must have.
const SIZE_STEP_DIVISOR: u64 = 16;

/// Acts on the heartbeat that a node has just sent: designates missing full copies, and directs the
/// node to keep or prune its blocks. `offers` come from the readers, which serve old blocks from
/// the data of stopped nodes or from the archive.
pub(crate) fn review(
    state: &mut KernelState,
    recovery: &Recovery,
    key: &PublicKey,
    offers: &[OldBlocksOffer],
    out: &mut EffectCollector,
) {
    let Some(label) = state.nodes.labels().get(key).cloned() else {
        return;
    };
    update_node_record(state, &label, out);

    let now = out.input_time.monotonic_now;
    if !full_copies::are_needed(state)
        || state.recovery_in_progress.is_some()
        || state.store_provenance.is_unconfirmed()
        || state.managed_nodes.is_shut_down()
        || fences::fence(state, recovery, now).is_some()
    {
        return;
    }
    let verdicts = state.liveness_verdicts(now);

    // Without a source of the first block, no full copy could ever become complete.
    let first_block = state.membership.origin().first_block();
    let has_source = full_copies::is_first_block_held(state)
        || offers
            .iter()
            .filter_map(|offer| offer.offered_blocks.as_ref())
            .any(|blocks| blocks.contains(first_block));
    while has_source && let Some(node) = full_copies::next_designee(state, &verdicts, now) {
        let record = NodeRecord {
            is_designated_full_history_node: true,
            ..state.nodes.all()[&node].record.clone()
        };
        state.nodes.put(record, out);
        out.event(&ClusterEvent::Disk(DiskEvent::FullCopyDesignated { node }));
    }

    // A node that has already promised to keep every block needs no directive.
    let node = &state.nodes.all()[&label];
    let Some(history) = node.history().filter(|history| !history.keeps_every_block) else {
        return;
    };
    let directive = match history.data_size_budget {
        _ if node.record.is_designated_full_history_node => Some(Directive::KeepHistory),
        Some(budget) if budget.excess_bytes() > 0 => full_copies::permit(state, &verdicts, now),
        _ => None,
    };
    if let Some(directive) = directive {
        let interval = state.rules.timings.heartbeat_interval * HEARTBEATS_PER_DIRECTIVE;
        state
            .nodes
            .queue_history_directive(&label, directive, interval, out);
    }
}

/// Stores what the registry should still know about a trusted node after a restart: the node's
/// promise to keep every block, its size as a full copy, and the growth of its disk usage.
fn update_node_record(state: &mut KernelState, label: &NodeId, out: &mut EffectCollector) {
    let node = &state.nodes.all()[label];
    let stored = &node.record;
    let is_new_promise = !stored.is_designated_full_history_node
        && node
            .history()
            .is_some_and(|history| history.keeps_every_block);

    let growth = node.volatile.disk_trend.growth();
    let is_new_growth = growth.is_some_and(|growth| {
        stored
            .disk_growth
            .is_none_or(|old| growth.differs_from(old))
    });

    let full_copy_bytes = node.full_copy_bytes();
    let is_new_size = full_copy_bytes.abs_diff(stored.full_history_data_bytes)
        > stored.full_history_data_bytes / SIZE_STEP_DIVISOR;

    let has_changed = is_new_promise || is_new_size || is_new_growth;
    if has_changed && state.is_trusted(stored) {
        let record = NodeRecord {
            is_designated_full_history_node: stored.is_designated_full_history_node
                || is_new_promise,
            full_history_data_bytes: full_copy_bytes,
            disk_growth: growth,
            ..stored.clone()
        };
        state.nodes.put(record, out);
    }
}

/// Returns whether a node must keep running, because others still fetch its blocks or its pending
/// transactions.
pub(crate) fn is_needed(state: &KernelState, label: &NodeId, verdicts: &LivenessVerdicts) -> bool {
    serving::serves_history(state, label, verdicts) || handover::serves_pool(state, label, verdicts)
}

#[cfg(test)]
mod tests;
