//! The progress of sync, as the rest of the node sees it.

use axolotl_common::Height;
use axolotl_ledger::snapshot::Progress;

use super::machine::IMMEDIATE_FETCH_LAG_BLOCKS;

/// The progress of sync.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SyncStatus {
    /// Height of this node's chain.
    pub own_tip_height: Height,
    /// Highest height that a peer reports, ignoring peers in back-off. Never below `own_tip_height`.
    pub highest_peer_height: Height,
    /// Whether the node is fetching blocks, is running state sync, or still has no state.
    pub is_syncing: bool,
    /// Whether this follower cannot advance: every upstream that is ahead has pruned the next
    /// block, and state sync is not allowed to skip that block.
    pub is_blocked_by_pruning: bool,
    /// Number of peers whose height is known.
    pub peer_count: usize,
    /// Progress of state sync, while it is running.
    pub state_sync_progress: Option<Progress>,
}

impl SyncStatus {
    /// Returns whether the node knows the height of at least one peer and has caught up with all of
    /// them, except for the few blocks that consensus is about to deliver.
    pub fn is_caught_up(&self) -> bool {
        self.peer_count > 0
            && !self.is_syncing
            && self.highest_peer_height.0 - self.own_tip_height.0 < IMMEDIATE_FETCH_LAG_BLOCKS
    }
}
