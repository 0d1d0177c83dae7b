//! The older blocks, and the nodes that must run on to serve them.
//!
//! A node that takes over the state of a peer votes before it has the older blocks. When the validators are replaced faster
//! than these are fetched, the last nodes that hold them are those that have just left. Their data is kept
//! (`expiry`), but a stopped node serves nobody: so they are stopped only once enough others hold the blocks.

use axolotl_common::{BlockCopies, BlockRanges, NodeId, registry_api::NodeState};

use super::{
    copies::{self, HEAD},
    full_copies,
};
use crate::kernel::{nodes::liveness::LivenessVerdicts, state::KernelState};

/// Fewest other living nodes that must hold the blocks of a node that goes, however few may lie.
const LEAST_COPIES: usize = 2;

/// Returns how many other living nodes must hold the blocks of a node before it, or its data, goes.
pub(crate) fn copies_needed(state: &KernelState) -> usize {
    let set = state.membership.chain().map(|chain| &chain.validators);
    let liars = set.map_or(0, |set| set.rule().byzantine_faults(set.len()));
    LEAST_COPIES.max(liars + 1)
}

/// Whether a running node holds blocks that others are fetching, and that too few others hold. Nobody waits for nodes that
/// keep fewer blocks by their settings, except a full copy: it runs until enough others are known to hold its blocks.
pub(crate) fn serves_history(
    state: &KernelState,
    label: &NodeId,
    verdicts: &LivenessVerdicts,
) -> bool {
    let Some(own) = state.nodes.all().get(label) else {
        return false;
    };
    let is_full_copy = own.record.keeps_all_blocks && state.is_trusted(&own.record);
    let origin = state.membership.origin();
    let own_blocks = match &own.volatile.last_heartbeat {
        Some((_, beat)) => copies::claimed(state, beat),
        // A registry that has just started has no heartbeats.
        None if is_full_copy => BlockRanges::of(origin.first_block(), HEAD),
        None => return false,
    };

    let mut others = BlockCopies::default();
    let mut are_fetched = false;
    for (other, node) in state.nodes.all() {
        let verdict = verdicts.get(other);
        let lives = verdict.is_some_and(|verdict| verdict.state == NodeState::Healthy);
        // Another one that leaves may be gone before the blocks have arrived.
        let stays = other != label && node.record.requested_departure.is_none();
        let has_caught_up = node.volatile.caught_up_since.is_some();
        let counts = lives && stays && has_caught_up && state.may_validate(&node.record);
        let Some((_, beat)) = node.volatile.last_heartbeat.as_ref().filter(|_| counts) else {
            continue;
        };

        // A new full copy may not have started to fetch yet.
        let blocks = copies::claimed(state, beat);
        let keeps_all = node.record.keeps_all_blocks && full_copies::stays(state, node);
        let lacks_some = !own_blocks.without(&blocks).is_empty();
        are_fetched |= lacks_some && (beat.catch_up_progress.is_some() || keeps_all);

        // Standbys and observers may all be removed at once, when nobody needs them.
        let has_seat = state.membership.has_or_gets_seat(&node.record.public_key);
        if (keeps_all || has_seat) && !full_copies::may_prune(state, node) {
            others.add(other, blocks);
        }
    }
    let copies = others.holders_of_all(&own_blocks).count();

    // A single validator may be the only successor that there will ever be.
    let chain = state.membership.chain();
    let seats = chain.map_or(0, |chain| chain.validators.len());
    let awaits_successor =
        is_full_copy && own_blocks.contains(origin.first_block()) && copies < seats;
    (are_fetched || awaits_successor) && copies < copies_needed(state)
}
