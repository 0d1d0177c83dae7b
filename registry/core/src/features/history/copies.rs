//! Counts the running copies of each block.
//!
//! Only trusted nodes count, only while they send heartbeats, and only for the blocks that they
//! hold together with the receipts.

use axolotl_common::{
    BlockCopies, BlockRanges, Height, PublicKey,
    registry_api::{Heartbeat, NodeState, UNFIT_CONFLICT},
};

use super::{floor, full_copies, serving};
use crate::{
    Now,
    cluster::Cluster,
    kernel::{
        nodes::{Node, liveness::LivenessVerdicts},
        state::KernelState,
    },
    mutant,
};

/// Stands for the chain's head in block ranges. Heartbeats are sent at different moments, so the
/// heights that they report for the head differ.
pub(crate) const HEAD: Height = Height(u64::MAX);

/// A running node that peers can fetch blocks from.
#[derive(Clone, Debug)]
pub(crate) struct BlockHolder<'a> {
    pub(crate) node: &'a Node,
    pub(crate) heartbeat: &'a Heartbeat,
    /// Its blocks, up to [`HEAD`] unless it is behind.
    pub(crate) blocks: BlockRanges,
}

/// Returns the blocks that a heartbeat claims, up to [`HEAD`] unless the node is behind.
pub(crate) fn claimed(state: &KernelState, beat: &Heartbeat) -> BlockRanges {
    let oldest = beat
        .oldest_held_block
        .max(state.membership.origin().first_block());
    let held = BlockRanges::of(oldest, if beat.is_syncing { beat.height } else { HEAD });
    held.without(&gaps(beat))
}

/// Returns the blocks that a node cannot serve, from its oldest block on. A block that it has lost
/// from the end of its log is only in the damage report, and not among the damaged ranges.
fn gaps(beat: &Heartbeat) -> BlockRanges {
    let damaged = beat
        .block_damage
        .and_then(|damage| damage.lowest_unrepaired_block);
    beat.damaged_block_ranges
        .union(&damaged.into_iter().collect())
}

/// Returns whether a heartbeat reports damaged blocks that are not repaired yet.
fn has_unrepaired_blocks(beat: &Heartbeat) -> bool {
    beat.block_damage
        .is_some_and(|damage| damage.lowest_unrepaired_block.is_some())
}

/// Returns a node with its blocks, if the node runs and its blocks can be relied on.
pub(crate) fn holder<'a>(state: &KernelState, node: &'a Node, now: Now) -> Option<BlockHolder<'a>> {
    let (received_at, beat) = node.volatile.last_heartbeat.as_ref()?;
    let key = &node.record.public_key;
    let reports_conflict = beat
        .unfit_to_vote_reason
        .as_ref()
        .is_some_and(|why| why.code == UNFIT_CONFLICT);
    let is_forked = reports_conflict || state.epoch_certificates.contradiction(key).is_some();

    let is_reliable = now.saturating_sub(*received_at)
        < state.rules.timings.unhealthy_after_silence
        && state.is_trusted(&node.record)
        && !(is_forked || beat.is_data_directory_lost || node.is_hung());
    is_reliable.then(|| BlockHolder {
        node,
        heartbeat: beat,
        blocks: claimed(state, beat),
    })
}

/// Returns the running nodes whose blocks count.
pub(crate) fn holders(state: &KernelState, now: Now) -> Vec<BlockHolder<'_>> {
    state
        .nodes
        .all()
        .values()
        .filter_map(|node| holder(state, node, now))
        .collect()
}

/// Returns the copies that these holders have.
pub(crate) fn of<'a, 'b: 'a>(
    holders: impl Iterator<Item = &'a BlockHolder<'b>>,
) -> BlockCopies<&'b Node> {
    holders
        .map(|holder| (holder.node, holder.blocks.clone()))
        .collect()
}

/// Returns the damaged blocks of running nodes that no running node can replace.
///
/// This works without a [`BlockCensus`], because there is none while the only node has lost its head.
/// Each node counts only up to its own height: a replacement node that is stuck below the damage
/// may not know that it is behind.
pub(crate) fn unrepairable(state: &KernelState, now: Now) -> BlockRanges {
    let mut damaged = BlockRanges::default();
    let mut intact = BlockCopies::default();
    for BlockHolder {
        node,
        heartbeat: beat,
        blocks,
    } in holders(state, now)
    {
        let reached = BlockRanges::of(Height(0), beat.height);
        intact.add(node, blocks.intersection(&reached));
        if has_unrepaired_blocks(beat) {
            damaged = damaged.union(&gaps(beat).intersection(&reached));
        }
    }

    intact.missing(&damaged)
}

/// Which running nodes hold which blocks at one moment, and which blocks the chain should have.
#[derive(Clone, Debug)]
pub(crate) struct BlockCensus<'a> {
    kernel_state: &'a KernelState,
    pub(crate) holders: Vec<BlockHolder<'a>>,
    /// The blocks that the chain is meant to keep.
    wanted_blocks: BlockRanges,
    /// The wanted blocks that a running node is configured to keep, and so would fetch.
    pub(crate) fetchable_blocks: BlockRanges,
}

impl<'a> BlockCensus<'a> {
    /// Counts the copies. Returns `None` while the result would mislead: when no node is at the
    /// head, or when the registry has just started and has not heard from every node.
    pub(crate) fn of(cluster: &'a Cluster, verdicts: &LivenessVerdicts, now: Now) -> Option<Self> {
        let state = &cluster.kernel;
        state.membership.chain()?;

        let is_awaited = |node: &Node| {
            let verdict = verdicts.get(&node.record.label);
            verdict.is_some_and(|verdict| verdict.state == NodeState::Starting)
                && node.volatile.last_heartbeat.is_none()
                && state.is_trusted(&node.record)
        };
        let awaits_heartbeats = now < state.rules.timings.unhealthy_after_silence
            && state.nodes.all().values().any(is_awaited);
        let holders = holders(state, now);
        if awaits_heartbeats || holders.iter().all(|holder| holder.heartbeat.is_syncing) {
            return None;
        }

        let at_head = || holders.iter().filter(|holder| !holder.heartbeat.is_syncing);
        let head = at_head().map(|holder| holder.heartbeat.height).max()?;
        let configured = at_head().map(|holder| floor::configured(state, holder.heartbeat));
        let lowest_configured = configured.min()?;

        // The stored floor also counts the nodes that are down.
        let first = state.membership.origin().first_block();
        let stored = cluster.history_floor.of_chain(first);
        let stored = stored.filter(|_| !mutant!(FloorOfTheLiving));
        let lowest = stored.map_or(lowest_configured, |floor| {
            floor.at(head).min(lowest_configured)
        });

        Some(Self {
            kernel_state: state,
            holders,
            wanted_blocks: BlockRanges::of(lowest, HEAD),
            fetchable_blocks: BlockRanges::of(lowest_configured, HEAD),
        })
    }

    /// Returns the wanted blocks that no running node holds.
    pub(crate) fn unserved(&self) -> BlockRanges {
        of(self.holders.iter()).missing(&self.wanted_blocks)
    }

    /// Returns the unserved blocks that a running node would fetch if a reader offered them.
    pub(crate) fn awaited(&self) -> BlockRanges {
        self.unserved().intersection(&self.fetchable_blocks)
    }

    /// Returns whether a node runs, and its blocks count.
    pub(crate) fn counts(&self, key: &PublicKey) -> bool {
        self.holders
            .iter()
            .any(|holder| holder.node.record.public_key == *key)
    }

    /// Returns the wanted blocks below the oldest block of every node that is at the head. A
    /// backfill can add them only from the highest down.
    pub(crate) fn below_all(&self) -> BlockRanges {
        let at_head = self
            .holders
            .iter()
            .filter(|holder| !holder.heartbeat.is_syncing);
        let oldest = at_head
            .map(|holder| holder.heartbeat.oldest_held_block)
            .min();
        self.wanted_blocks
            .without(&BlockRanges::of(oldest.unwrap_or_default(), HEAD))
    }

    /// Returns the blocks that are being repaired, which have a condition of their own.
    pub(crate) fn damaged(&self) -> BlockRanges {
        self.holders
            .iter()
            .map(|holder| holder.heartbeat)
            .filter(|beat| has_unrepaired_blocks(beat))
            .fold(BlockRanges::default(), |all, beat| all.union(&gaps(beat)))
    }

    /// Returns the served blocks that have too few lasting copies, and how many they should have.
    ///
    /// A node that prunes because of its settings, or that is leaving, is not a lasting copy. No
    /// more copies are required than there are lasting nodes.
    pub(crate) fn under_replicated(&self) -> (BlockRanges, usize) {
        let is_lasting = |holder: &&BlockHolder<'_>| {
            holder.heartbeat.block_retention.is_some()
                && !holder.heartbeat.is_syncing
                && holder.node.record.requested_departure.is_none()
                && !full_copies::may_prune(self.kernel_state, holder.node)
        };
        let lasting: Vec<_> = self.holders.iter().filter(is_lasting).collect();
        let needed = serving::copies_needed(self.kernel_state).min(lasting.len());

        let served = self.wanted_blocks.without(&self.unserved());
        let under_replicated = of(lasting.into_iter()).under_replicated(&served, needed);
        (under_replicated, needed)
    }
}
