//! The chain's floor: the lowest block that it is meant to keep.
//!
//! The floor follows the node that is configured to keep the most. Each node's setting is stored,
//! so a node that fails, or that the registry replaces, does not take its share of the history out
//! of the checks. Only an operator raises the floor:
//!
//! | by | because then |
//! |---|---|
//! | `HISTORY_BLOCKS` | the node reports less |
//! | `nodes remove` | that node no longer counts |
//! | `recover --accept-lost-history` | the blocks are not missed, and the nodes that are down no longer count |
//! | a restore | the blocks that its plan lacks are not missed |
//!
//! The store holds *depths* (numbers of blocks below the head) instead of heights, so a floor that
//! rises with the head costs no writes.

use axolotl_common::{
    Height, PublicKey,
    registry_api::{Heartbeat, HistoryFloor},
};

use super::{
    copies::{self, BlockHolder},
    types::{Depth, StoredFloor},
};
use crate::{
    cluster::Cluster,
    kernel::state::KernelState,
    mutant,
    types::{
        effect::EffectCollector,
        node::{DepartureKind, NodeRecord},
        rights::SeatApproval,
        stored::StoreWrite,
    },
};

/// A depth is stored again when it is off by more than the depth divided by this number, and by
/// more than [`MIN_TOLERANCE_BLOCKS`]. Heartbeats show the depth only roughly, and on a chain
/// that is shorter than `HISTORY_BLOCKS` the depth seems to grow with every block.
const TOLERANCE_DIVISOR: u64 = 16;
const MIN_TOLERANCE_BLOCKS: u64 = 256;

/// Returns the depth that a node keeps for certain: its stored depth less the tolerance.
fn assured_depth(stored: Depth) -> Depth {
    match stored {
        Depth::All => Depth::All,
        Depth::Blocks(blocks) => {
            let tolerance = (blocks / TOLERANCE_DIVISOR).max(MIN_TOLERANCE_BLOCKS);
            Depth::Blocks(blocks.saturating_sub(tolerance))
        }
    }
}

/// Returns the lowest block that a running node is configured to keep.
///
/// Only `HISTORY_BLOCKS` gives blocks up: a node with a size budget relies on full copies.
pub(crate) fn configured(state: &KernelState, beat: &Heartbeat) -> Height {
    let first = state.membership.origin().first_block();
    match beat.block_retention {
        Some(_) => first,
        None => beat.configured_oldest_block.max(first),
    }
}

/// Returns the depth to have on record for a node after this heartbeat.
fn depth_after(state: &KernelState, beat: &Heartbeat, stored: Option<Depth>) -> Depth {
    if beat.block_retention.is_some() {
        return Depth::All;
    }

    let lowest = configured(state, beat);
    let reported = Depth::Blocks(beat.height.0.saturating_sub(lowest.0));
    let Some(stored @ Depth::Blocks(_)) = stored else {
        return reported;
    };

    // A floor at the first block shows only that the chain is still shorter than the setting.
    let shows_setting = lowest > state.membership.origin().first_block();
    let has_grown = assured_depth(reported) > stored;
    let has_shrunk = shows_setting && reported < assured_depth(stored);
    if has_grown || has_shrunk {
        reported
    } else {
        stored
    }
}

/// Returns whether a node will never report again under this key, although no operator has released
/// it from the floor.
fn is_gone(state: &KernelState, key: &PublicKey) -> bool {
    state.nodes.by_key(key).is_none_or(|node| {
        let record = &node.record;
        record.superseded_by.is_some()
            || record.seat_approval == SeatApproval::Revoked
            || record.requested_departure == Some(DepartureKind::Delete)
    })
}

/// The stored depths that determine the lowest block to keep. See the [module](self).
#[derive(Clone, Debug)]
pub(crate) struct HistoryFloorState {
    stored: StoredFloor,
}

impl HistoryFloorState {
    /// Continues with the stored floor. A store without one starts from the records that claim
    /// every block.
    pub(crate) fn restored<'a>(
        stored: Option<StoredFloor>,
        records: impl Iterator<Item = &'a NodeRecord>,
    ) -> Self {
        let stored = stored.unwrap_or_else(|| {
            let claims_all = |record: &&NodeRecord| {
                (record.is_designated_full_history_node || record.is_archive_node)
                    && record.requested_departure != Some(DepartureKind::Delete)
            };
            let full_nodes = records.filter(claims_all);
            StoredFloor {
                history_depth_by_node: full_nodes
                    .map(|record| (record.public_key, Depth::All))
                    .collect(),
                is_loss_presumed: false,
            }
        });

        Self { stored }
    }

    /// Returns the floor, without regard to an accepted loss; `None` until a node has reported.
    pub(crate) fn of_chain(&self, first: Height) -> Option<HistoryFloor> {
        let history_blocks = match assured_depth(*self.stored.history_depth_by_node.values().max()?)
        {
            Depth::All => None,
            Depth::Blocks(blocks) => Some(blocks),
        };

        Some(HistoryFloor {
            oldest_block: first,
            blocks_kept_below_head: history_blocks,
        })
    }

    /// Returns the depth that a node last reported.
    pub(crate) fn depth_of(&self, key: &PublicKey) -> Option<Depth> {
        self.stored.history_depth_by_node.get(key).copied()
    }

    /// See [`StoredFloor::is_loss_presumed`].
    pub(crate) fn is_loss_presumed(&self) -> bool {
        self.stored.is_loss_presumed
    }

    pub(crate) fn set_loss_presumed(&mut self, is_presumed: bool, out: &mut EffectCollector) {
        self.change(out, |stored| stored.is_loss_presumed = is_presumed);
    }

    /// Records the setting in the heartbeat that a node has just sent.
    pub(crate) fn heard(
        &mut self,
        state: &KernelState,
        key: &PublicKey,
        out: &mut EffectCollector,
    ) {
        let node = state.nodes.by_key(key).filter(|_| !is_gone(state, key));
        let holder =
            node.and_then(|node| copies::holder(state, node, out.input_time.monotonic_now));
        let Some(BlockHolder {
            heartbeat: beat, ..
        }) = holder.filter(|holder| !holder.heartbeat.is_syncing)
        else {
            return;
        };

        let stored_depth = self.depth_of(key);
        let depth = depth_after(state, beat, stored_depth);

        // A "depth" is how many blocks a node keeps. Forget the stored depth of any node that is
        // gone, if this node keeps at least as many. A node that is gone can never report a lower
        // depth, so the chain would otherwise have to keep that many blocks for ever.
        let is_replaced = |other: &PublicKey, other_depth: Depth| {
            assured_depth(other_depth) <= depth && is_gone(state, other)
        };

        // Most heartbeats change nothing, and `change` would copy every depth to find that out.
        let is_depth_unchanged = stored_depth == Some(depth);
        let replaces_a_node = self
            .stored
            .history_depth_by_node
            .iter()
            .any(|(other, other_depth)| is_replaced(other, *other_depth));
        if is_depth_unchanged && !replaces_a_node {
            return;
        }

        self.change(out, |stored| {
            stored.history_depth_by_node.insert(*key, depth);
            stored
                .history_depth_by_node
                .retain(|other, other_depth| !is_replaced(other, *other_depth));
        });
    }

    /// Stops counting these nodes, as an operator has decided. A node that reports again counts
    /// again, unless it was removed.
    pub(crate) fn release(
        &mut self,
        is_released: impl Fn(&PublicKey) -> bool,
        out: &mut EffectCollector,
    ) {
        self.change(out, |stored| {
            stored
                .history_depth_by_node
                .retain(|key, _| !is_released(key));
        });
    }

    /// Applies a change to the floor, and stores the result if it differs.
    fn change(&mut self, out: &mut EffectCollector, change: impl FnOnce(&mut StoredFloor)) {
        let mut next = self.stored.clone();
        change(&mut next);
        if next == self.stored {
            return;
        }

        if !mutant!(FloorNotStored) {
            out.persist(StoreWrite::HistoryFloor(next.clone()));
        }
        self.stored = next;
    }
}

/// Returns the floor as `/status` shows it, and as gateways learn it. It changes only when the
/// store does.
pub(crate) fn shown(cluster: &Cluster) -> Option<HistoryFloor> {
    let first = cluster.kernel.membership.origin().first_block();
    let given_up = cluster.block_restoration.accepted().range_containing(first);
    let oldest = given_up.map_or(first, |blocks| Height(blocks.end().saturating_add(1)));

    cluster.history_floor.of_chain(oldest)
}
