//! The older blocks, and the nodes that must run on to serve them.
//!
//! A node that takes over the state of a peer votes before it has the older blocks. When the validators are replaced faster
//! than these are fetched, the last nodes that hold them are those that have just left. Their data is kept
//! (`expiry`), but a stopped node serves nobody: so they are stopped only once enough others hold the blocks.

use axolotl_common::{NodeId, registry_api::NodeState};

use super::full_copies;
use crate::kernel::{nodes::liveness::Verdicts, state::State};

/// Fewest other living nodes that must hold the blocks of a node that goes, however few may lie.
const LEAST_COPIES: usize = 2;

/// Returns how many other living nodes must hold the blocks of a node before it, or its data, goes.
pub(crate) fn copies_needed(state: &State) -> usize {
    let set = state.membership.chain().map(|chain| &chain.validators);
    let liars = set.map_or(0, |set| set.rule().byzantine_faults(set.len()));
    LEAST_COPIES.max(liars + 1)
}

/// Whether a running node holds blocks that others are fetching, and that too few others hold. Nobody waits for nodes that
/// keep fewer blocks by their settings, except a full copy: it runs until enough others are known to hold its blocks.
pub(crate) fn serves_history(state: &State, label: &NodeId, verdicts: &Verdicts) -> bool {
    let Some(own) = state.nodes.all().get(label) else {
        return false;
    };
    let is_full_copy = own.record.full_copy && state.is_trusted(&own.record);
    let origin = state.membership.origin();
    // Nobody has to fetch the genesis block.
    let oldest = match &own.live.beat {
        Some((_, beat)) => beat.oldest.max(origin.first_block()),
        // A registry that has just started has no heartbeats.
        None if is_full_copy => origin.first_block(),
        None => return false,
    };
    let (mut copies, mut are_fetched) = (0, false);
    for (other, node) in state.nodes.all() {
        let verdict = verdicts.get(other);
        let lives = verdict.is_some_and(|verdict| verdict.state == NodeState::Healthy);
        // Another one that leaves may be gone before the blocks have arrived.
        let stays = other != label && node.record.leaving.is_none();
        let has_caught_up = node.live.caught_up_since.is_some();
        let counts = lives && stays && has_caught_up && state.may_validate(&node.record);
        if let Some((_, beat)) = node.live.beat.as_ref().filter(|_| counts) {
            let holds = beat.oldest <= oldest;
            // Standbys and observers may all be removed at once, when nobody needs them.
            let has_seat = state.membership.has_or_gets_seat(&node.record.public_key);
            let may_prune = full_copies::may_prune(state, node);
            let keeps_all = node.record.full_copy && full_copies::stays(state, node);
            copies += usize::from(holds && (keeps_all || has_seat) && !may_prune);
            // A new full copy may not have started to fetch yet.
            are_fetched |= !holds && (beat.catching_up.is_some() || keeps_all);
        }
    }
    // A single validator may be the only successor that there will ever be.
    let chain = state.membership.chain();
    let seats = chain.map_or(0, |chain| chain.validators.len());
    let awaits_successor = is_full_copy && origin.holds_all(oldest) && copies < seats;
    (are_fetched || awaits_successor) && copies < copies_needed(state)
}
