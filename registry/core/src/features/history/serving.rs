//! Decides which departing nodes must keep running in order to serve old blocks.
//!
//! A node that joins by state sync votes before it has the older blocks. If validators are replaced
//! faster than the new ones backfill, the nodes that have just left are the last to hold these
//! blocks. Their data is retained (see `expiry`), but a stopped node serves no peer. They are
//! therefore stopped only once enough other nodes hold the blocks.

use axolotl_common::{BlockCopies, BlockRanges, NodeId, registry_api::NodeState};

use super::{
    copies::{self, HEAD},
    full_copies,
};
use crate::kernel::{nodes::liveness::LivenessVerdicts, state::KernelState};

/// The minimum number of other live nodes that must hold a departing node's blocks, even if the
/// chain tolerates no Byzantine validator.
const MIN_COPIES: usize = 2;

/// Returns how many other living nodes must hold the blocks of a node before the node is stopped or
/// its data is erased.
pub(crate) fn copies_needed(state: &KernelState) -> usize {
    let set = state
        .membership
        .chain()
        .map(|chain| &chain.validators_in_force);
    let byzantine_faults = set.map_or(0, |set| set.rule().byzantine_faults(set.len()));
    MIN_COPIES.max(byzantine_faults + 1)
}

/// Returns whether a running node holds blocks that others are fetching, and that too few others
/// hold. Nodes that are configured to keep fewer blocks are not waited for. The exception is a full
/// copy (a node that promised to keep every block), which runs until enough others are known to
/// hold its blocks.
pub(crate) fn serves_history(
    state: &KernelState,
    label: &NodeId,
    verdicts: &LivenessVerdicts,
) -> bool {
    let Some(server) = state.nodes.all().get(label) else {
        return false;
    };
    let is_full_copy =
        server.record.is_designated_full_history_node && state.is_trusted(&server.record);
    let origin = state.membership.origin();
    let own_blocks = match &server.volatile.last_heartbeat {
        Some((_, beat)) => copies::claimed(state, beat),
        // A registry that has just started has no heartbeats.
        None if is_full_copy => BlockRanges::of(origin.first_block(), HEAD),
        None => return false,
    };

    let mut other_copies = BlockCopies::default();
    let mut is_being_fetched = false;
    for (other, node) in state.nodes.all() {
        let verdict = verdicts.get(other);
        let is_healthy = verdict.is_some_and(|verdict| verdict.state == NodeState::Healthy);
        // A node that is also leaving may be gone before the blocks have arrived.
        let stays = other != label && node.record.requested_departure.is_none();
        let has_caught_up = node.volatile.caught_up_since.is_some();
        let counts = is_healthy && stays && has_caught_up && state.may_validate(&node.record);
        let Some((_, beat)) = node.volatile.last_heartbeat.as_ref().filter(|_| counts) else {
            continue;
        };

        // A new full copy may not have started to fetch yet.
        let blocks = copies::claimed(state, beat);
        let keeps_all =
            node.record.is_designated_full_history_node && full_copies::stays(state, node);
        let lacks_some = !own_blocks.without(&blocks).is_empty();
        is_being_fetched |= lacks_some && (beat.catch_up_progress.is_some() || keeps_all);

        // Standbys and observers may all be removed at once, when nobody needs them.
        let has_seat = state.membership.has_or_gets_seat(&node.record.public_key);
        if (keeps_all || has_seat) && !full_copies::may_prune(state, node) {
            other_copies.add(other, blocks);
        }
    }
    let copies = other_copies.holders_of_all(&own_blocks).count();

    // A single validator may be the only successor that there will ever be.
    let chain = state.membership.chain();
    let seats = chain.map_or(0, |chain| chain.validators_in_force.len());
    let awaits_successor =
        is_full_copy && own_blocks.contains(origin.first_block()) && copies < seats;
    (is_being_fetched || awaits_successor) && copies < copies_needed(state)
}
