//! Counts the running copies of each block.
//!
//! Only trusted nodes count, only while they report, and only for the blocks that they hold with their receipts.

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

/// Stands for the head, which heartbeats report at different moments.
pub(crate) const HEAD: Height = Height(u64::MAX);

/// A running node that peers can fetch blocks from.
#[derive(Clone, Debug)]
pub(crate) struct Holder<'a> {
    pub(crate) node: &'a Node,
    pub(crate) beat: &'a Heartbeat,
    /// Its blocks, up to [`HEAD`] unless it is behind.
    pub(crate) blocks: BlockRanges,
}

/// Returns the blocks that a heartbeat claims, up to [`HEAD`] unless the node is behind.
pub(crate) fn claimed(state: &KernelState, beat: &Heartbeat) -> BlockRanges {
    let oldest = beat
        .oldest_block
        .max(state.membership.origin().first_block());
    let held = BlockRanges::of(oldest, if beat.syncing { beat.height } else { HEAD });
    held.without(&gaps(beat))
}

/// Returns the blocks from its oldest on that a node cannot serve. Earlier releases name only the lowest damaged one.
fn gaps(beat: &Heartbeat) -> BlockRanges {
    let damaged = beat
        .block_damage
        .and_then(|damage| damage.lowest_unrepaired_block);
    beat.damaged_block_ranges
        .union(&damaged.into_iter().collect())
}

/// Returns a node with its blocks, if it runs and they count.
pub(crate) fn holder<'a>(state: &KernelState, node: &'a Node, now: Now) -> Option<Holder<'a>> {
    let (at, beat) = node.volatile.last_heartbeat.as_ref()?;
    let key = &node.record.public_key;
    let reports_conflict = beat
        .unfit_reason
        .as_ref()
        .is_some_and(|why| why.code == UNFIT_CONFLICT);
    let is_forked = reports_conflict || state.epoch_certificates.contradiction(key).is_some();

    let counts = now.saturating_sub(*at) < state.rules.timings.unhealthy_after
        && state.is_trusted(&node.record)
        && !(is_forked || beat.is_data_directory_lost || node.is_hung());
    counts.then(|| Holder {
        node,
        beat,
        blocks: claimed(state, beat),
    })
}

/// Returns the running nodes whose blocks count.
pub(crate) fn holders(state: &KernelState, now: Now) -> Vec<Holder<'_>> {
    let nodes = state.nodes.all().values();
    nodes.filter_map(|node| holder(state, node, now)).collect()
}

/// Returns the copies that these holders have.
pub(crate) fn of<'a, 'b: 'a>(
    holders: impl Iterator<Item = &'a Holder<'b>>,
) -> BlockCopies<&'b Node> {
    holders
        .map(|holder| (holder.node, holder.blocks.clone()))
        .collect()
}

/// Returns the damaged blocks of running nodes that no running node can replace.
///
/// It needs no [`Census`], which there is not while the only node has lost its head. Each node
/// counts up to its own height only: a successor that is stuck below the damage may not know that
/// it is behind.
pub(crate) fn unrepairable(state: &KernelState, now: Now) -> BlockRanges {
    let mut damaged = BlockRanges::default();
    let mut intact = BlockCopies::default();
    for Holder { node, beat, blocks } in holders(state, now) {
        let reached = BlockRanges::of(Height(0), beat.height);
        intact.add(node, blocks.intersection(&reached));
        if beat
            .block_damage
            .is_some_and(|damage| damage.lowest_unrepaired_block.is_some())
        {
            damaged = damaged.union(&gaps(beat).intersection(&reached));
        }
    }

    intact.missing(&damaged)
}

/// The running copies at one moment.
#[derive(Clone, Debug)]
pub(crate) struct Census<'a> {
    state: &'a KernelState,
    pub(crate) holders: Vec<Holder<'a>>,
    /// The blocks that the chain is meant to keep.
    wanted: BlockRanges,
    /// Those of them that a running node is configured to keep, and so would fetch.
    pub(crate) fetchable: BlockRanges,
}

impl<'a> Census<'a> {
    /// Counts; `None` while that would mislead, because no node is at the head or a new registry has not heard them all.
    pub(crate) fn of(cluster: &'a Cluster, verdicts: &LivenessVerdicts, now: Now) -> Option<Self> {
        let state = &cluster.kernel;
        state.membership.chain()?;

        let is_awaited = |node: &Node| {
            let verdict = verdicts.get(&node.record.label);
            verdict.is_some_and(|verdict| verdict.state == NodeState::Starting)
                && node.volatile.last_heartbeat.is_none()
                && state.is_trusted(&node.record)
        };
        let is_early =
            now < state.rules.timings.unhealthy_after && state.nodes.all().values().any(is_awaited);
        let holders = holders(state, now);
        if is_early || holders.iter().all(|holder| holder.beat.syncing) {
            return None;
        }

        let at_head = || holders.iter().filter(|holder| !holder.beat.syncing);
        let head = at_head().map(|holder| holder.beat.height).max()?;
        let configured = at_head().map(|holder| floor::configured(state, holder.beat));
        let lowest_configured = configured.min()?;

        // The stored floor also counts the nodes that are down.
        let first = state.membership.origin().first_block();
        let stored = cluster.history_floor.of_chain(first);
        let stored = stored.filter(|_| !mutant!(FloorOfTheLiving));
        let lowest = stored.map_or(lowest_configured, |floor| {
            floor.at(head).min(lowest_configured)
        });

        Some(Self {
            state,
            holders,
            wanted: BlockRanges::of(lowest, HEAD),
            fetchable: BlockRanges::of(lowest_configured, HEAD),
        })
    }

    /// Returns the wanted blocks that no running node holds.
    pub(crate) fn unserved(&self) -> BlockRanges {
        of(self.holders.iter()).missing(&self.wanted)
    }

    /// Returns the unserved blocks that a running node would take from a reader.
    pub(crate) fn awaited(&self) -> BlockRanges {
        self.unserved().intersection(&self.fetchable)
    }

    /// Whether a node runs, and its blocks count.
    pub(crate) fn counts(&self, key: &PublicKey) -> bool {
        let mut holders = self.holders.iter();
        holders.any(|holder| holder.node.record.public_key == *key)
    }

    /// Returns the blocks below the oldest one of every node. Backfill can only add them from the top.
    pub(crate) fn below_all(&self) -> BlockRanges {
        let at_head = self.holders.iter().filter(|holder| !holder.beat.syncing);
        let oldest = at_head.map(|holder| holder.beat.oldest_block).min();
        self.wanted
            .without(&BlockRanges::of(oldest.unwrap_or_default(), HEAD))
    }

    /// Returns the blocks that are being repaired, which have a condition of their own.
    pub(crate) fn damaged(&self) -> BlockRanges {
        let beats = self.holders.iter().map(|holder| holder.beat);
        let damaged = beats.filter(|beat| {
            beat.block_damage
                .is_some_and(|damage| damage.lowest_unrepaired_block.is_some())
        });
        damaged.fold(BlockRanges::default(), |all, beat| all.union(&gaps(beat)))
    }

    /// Returns the served blocks that have too few lasting copies, and how many they should have. Nodes that prune by their
    /// settings, or leave, are no lasting copies; a chain with few others needs only those.
    pub(crate) fn scarce(&self) -> (BlockRanges, usize) {
        let lasts = |holder: &&Holder<'_>| {
            holder.beat.block_retention.is_some()
                && !holder.beat.syncing
                && holder.node.record.requested_departure.is_none()
                && !full_copies::may_prune(self.state, holder.node)
        };
        let lasting: Vec<_> = self.holders.iter().filter(lasts).collect();
        let needed = serving::copies_needed(self.state).min(lasting.len());

        let served = self.wanted.without(&self.unserved());
        (
            of(lasting.into_iter()).under_replicated(&served, needed),
            needed,
        )
    }
}
