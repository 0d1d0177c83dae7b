//! Brings back the blocks that no running node holds, from the data of stopped nodes and from the
//! archive.
//!
//! A *reader* is a process that serves such blocks. The runtime starts one on a stopped node's
//! data, and the archiver acts as one for the archive. Readers offer their blocks, the registry
//! answers heartbeats with the offers, and the nodes backfill. The registry only relays: nodes
//! verify every block, so a wrong offer costs nothing but time.

use std::{
    collections::BTreeMap,
    ops::Bound::{Excluded, Unbounded},
    time::Duration,
};

use axolotl_common::{
    BlockRanges, Epoch, Height, NodeId, ProcessId, PublicKey,
    membership::RecordKind,
    registry_api::{Heartbeat, Notice, OldBlocksOffer, OldBlocksOfferResponse},
};

use super::{
    copies::{self, BlockCensus, HEAD},
    expiry,
    types::{AcceptedLoss, KeptStep},
};
use crate::{
    Now,
    cluster::Cluster,
    kernel::state::KernelState,
    types::{
        cluster_event::ClusterEvent, disks::DiskEvent, effect::EffectCollector,
        refusal::CallRefusal, stored::StoreWrite,
    },
};

/// How many readers the runtime runs at a time: one serves, while the next is probed or stands by.
const MAX_MANAGED_READERS: usize = 2;
/// The largest number of offers that the registry holds.
const MAX_OFFERS: usize = 16;
/// The largest number of block ranges in an offer.
const MAX_OFFER_RANGES: usize = 64;
/// An offer ends when its reader has not repeated it for this long.
const OFFER_TTL: Duration = Duration::from_secs(10);
/// Data counts as unreadable when its reader has made no offer in this time.
const READER_START_TIMEOUT: Duration = Duration::from_secs(60);
/// Unreadable data is tried again after this time.
const UNREADABLE_TTL: Duration = Duration::from_secs(120);
/// A backfill that has added no block for this long has stalled.
const STALL_TIMEOUT: Duration = Duration::from_mins(3);

/// What is known of the data of a node that does not run.
#[derive(Clone, Debug, Default)]
struct StoppedNodeDisk {
    /// The blocks that a reader last found in the data.
    found_blocks: Option<BlockRanges>,
    /// While a reader is wanted: the time since which it has made no offer.
    reader_offer_awaited_since: Option<Now>,
    /// When the last reader failed, and why.
    last_reader_failure: Option<(Now, Notice)>,
}

impl StoppedNodeDisk {
    /// Records that the reader has failed, and stops waiting for its offer.
    fn record_failure(&mut self, fault: Notice, now: Now) {
        self.reader_offer_awaited_since = None;
        self.last_reader_failure = Some((now, fault));
    }
}

/// The readers' offers, the progress of backfills, and the accepted loss. See the [module](self).
#[derive(Clone, Debug, Default)]
pub(crate) struct BlockRestoration {
    accepted_loss: AcceptedLoss,
    /// The last offer of each reader, and when it arrived.
    last_offer_by_reader: BTreeMap<ProcessId, (Now, OldBlocksOffer)>,
    stopped_node_disks: BTreeMap<NodeId, StoppedNodeDisk>,
    /// For each node that lacks old blocks: how many it lacks, and when that number last fell.
    lacking_block_count_since: BTreeMap<PublicKey, (u64, Now)>,
    /// When a reader last offered blocks that it had not offered before, or was busy reading.
    last_new_offer_at: Now,
}

impl BlockRestoration {
    pub(crate) fn restored(accepted: AcceptedLoss) -> Self {
        Self {
            accepted_loss: accepted,
            ..Self::default()
        }
    }

    /// Returns the blocks whose loss was accepted, and so raises no health condition.
    pub(crate) fn accepted(&self) -> &BlockRanges {
        &self.accepted_loss.blocks
    }

    /// Returns the blocks that a reader has found in the data of a node.
    pub(crate) fn found_in(&self, node: &NodeId) -> Option<&BlockRanges> {
        self.stopped_node_disks.get(node)?.found_blocks.as_ref()
    }

    /// Returns the current offers.
    pub(crate) fn offers(&self, now: Now) -> impl Iterator<Item = &OldBlocksOffer> {
        self.last_offer_by_reader
            .values()
            .filter(move |(received_at, _)| now < *received_at + OFFER_TTL)
            .map(|(_, offer)| offer)
    }

    /// Returns why the data of a node could not be read lately.
    pub(crate) fn failure(&self, node: &NodeId) -> Option<&Notice> {
        let (_, fault) = self
            .stopped_node_disks
            .get(node)?
            .last_reader_failure
            .as_ref()?;
        Some(fault)
    }

    /// Returns whether some node has recently added old blocks, or has only just started to.
    pub(crate) fn is_progressing(&self, now: Now) -> bool {
        let latest = self
            .lacking_block_count_since
            .values()
            .map(|(_, at)| *at)
            .max();
        latest.is_some_and(|at| now < at + STALL_TIMEOUT)
    }

    /// Returns whether readers offer blocks, and no node takes them.
    pub(crate) fn has_stalled(&self, now: Now) -> bool {
        !self.is_progressing(now)
            && self.offers(now).next().is_some()
            && now >= self.last_new_offer_at + STALL_TIMEOUT
    }

    /// Notes that the runtime could not start the reader of a node's data.
    pub(crate) fn reader_failed(&mut self, node: NodeId, fault: Notice, now: Now) {
        self.stopped_node_disks
            .entry(node)
            .or_default()
            .record_failure(fault, now);
    }

    /// Records how many old blocks a node still lacks, and when its backfill last made progress.
    fn note_backfill(
        &mut self,
        state: &KernelState,
        key: PublicKey,
        heartbeat: &Heartbeat,
        now: Now,
    ) {
        let floor = heartbeat
            .configured_oldest_block
            .max(state.membership.origin().first_block());
        let lacking = heartbeat
            .oldest_held_block
            .0
            .saturating_sub(floor.0)
            .saturating_add(heartbeat.damaged_block_ranges.count());

        let last_progress_at = match self.lacking_block_count_since.remove(&key) {
            Some((lacked_before, progress_at))
                if lacking >= lacked_before && !heartbeat.is_syncing =>
            {
                progress_at
            }
            _ => now,
        };

        if lacking > 0 {
            self.lacking_block_count_since
                .insert(key, (lacking, last_progress_at));
        }

        self.lacking_block_count_since
            .retain(|key, _| state.nodes.by_key(key).is_some());
    }

    fn accept(&mut self, accepted: AcceptedLoss, out: &mut EffectCollector) {
        if accepted != self.accepted_loss {
            out.persist(StoreWrite::AcceptedLoss(accepted.clone()));
            self.accepted_loss = accepted;
        }
    }
}

/// What can be done about the blocks that no running node holds.
#[derive(Clone, Debug, Default)]
pub(crate) struct RestorationOutlook {
    /// Blocks that a reader offers, or may offer once it has opened its data.
    pub(crate) restorable_blocks: BlockRanges,
    /// The missing blocks that cannot be restored.
    pub(crate) lost_blocks: BlockRanges,
    /// The nodes whose data the runtime is to read.
    pub(crate) nodes_to_read: Vec<NodeId>,
}

/// Returns the nodes without a seat whose data the runtime has and no process uses, the oldest
/// first.
fn nodes_with_idle_data(cluster: &Cluster) -> Vec<NodeId> {
    let state = &cluster.kernel;
    let kept = cluster
        .removed_node_data_retention
        .all()
        .values()
        .map(|kept| &kept.stored)
        .filter(|data| !data.is_doomed())
        .map(|data| &data.node);
    let stopped = state
        .managed_nodes
        .managed()
        .iter()
        .filter(|(label, managed)| {
            let has_seat = state
                .nodes
                .node_run_by(label)
                .is_some_and(|node| state.membership.has_or_gets_seat(&node.record.public_key));
            // Take only nodes that were stopped on purpose. The others are about to be started again,
            // and a reader could keep their volume attached to another machine.
            managed.record.deliberate_stop.is_some() && !managed.is_running() && !has_seat
        });

    let mut nodes: Vec<NodeId> = kept
        .chain(stopped.map(|(label, _)| label))
        .cloned()
        .collect();
    nodes.sort_by_key(|node| (node.number(), node.clone()));
    nodes.dedup();
    nodes
}

/// Returns the outlook for the unserved blocks of a census.
pub(crate) fn outlook(cluster: &Cluster, census: &BlockCensus<'_>, now: Now) -> RestorationOutlook {
    let unserved = census.unserved();
    if unserved.is_empty() {
        return RestorationOutlook::default();
    }

    let restoration = &cluster.block_restoration;
    let mut disks = nodes_with_idle_data(cluster);
    disks.retain(|node| restoration.failure(node).is_none());

    // A source whose blocks are not known yet may hold any block.
    let all_blocks = BlockRanges::of(Height(0), HEAD);
    let blocks_on_disk = |node: &NodeId| restoration.found_in(node).unwrap_or(&all_blocks);
    let available: BlockRanges = restoration
        .offers(now)
        .map(|offer| offer.offered_blocks.as_ref().unwrap_or(&all_blocks))
        .chain(disks.iter().map(blocks_on_disk))
        .cloned()
        .collect();
    let mut restorable = available.intersection(&census.awaited());

    // A block is proven by the block above it, so nothing below a lost block can be added.
    if let Some(highest_lost) = census.below_all().without(&restorable).last() {
        restorable = restorable.without(&BlockRanges::of(Height(0), highest_lost));
    }

    // A backfill works downwards, so the disks with the highest restorable block are read first.
    disks.retain(|node| !blocks_on_disk(node).intersection(&restorable).is_empty());
    disks.sort_by_key(|node| {
        restorable
            .last()
            .is_none_or(|highest| !blocks_on_disk(node).contains(highest))
    });
    disks.truncate(MAX_MANAGED_READERS);

    RestorationOutlook {
        lost_blocks: unserved.without(&restorable),
        restorable_blocks: restorable,
        nodes_to_read: disks,
    }
}

/// Returns the nodes whose data the runtime is to read now, and gives up on readers that never made
/// an offer.
pub(crate) fn wanted_readers(cluster: &mut Cluster, now: Now) -> Vec<NodeId> {
    let idle = nodes_with_idle_data(cluster);
    cluster
        .block_restoration
        .stopped_node_disks
        .retain(|node, _| idle.contains(node));
    for disk in cluster.block_restoration.stopped_node_disks.values_mut() {
        let has_timed_out = disk
            .reader_offer_awaited_since
            .is_some_and(|since| now >= since + READER_START_TIMEOUT);
        if has_timed_out {
            let fault = Notice::new("reader_silent", "its reader has not called the registry");
            disk.record_failure(fault, now);
        }
    }

    let verdicts = cluster.kernel.liveness_verdicts(now);
    let Some(census) = BlockCensus::of(cluster, &verdicts, now) else {
        return Vec::new();
    };
    let mut wanted = outlook(cluster, &census, now).nodes_to_read;
    let awaited = census.awaited();

    // Retry one unreadable disk. It does not count as a source meanwhile, so that its health
    // condition does not flap.
    let is_retry_due = |disk: &StoppedNodeDisk| {
        !awaited.is_empty()
            && disk
                .last_reader_failure
                .as_ref()
                .is_some_and(|(failed_at, _)| now >= *failed_at + UNREADABLE_TTL)
    };
    let node_to_retry = cluster
        .block_restoration
        .stopped_node_disks
        .iter()
        .find(|(_, disk)| is_retry_due(disk))
        .map(|(node, _)| node.clone());
    wanted.extend(node_to_retry);

    if !wanted.is_empty() {
        // Start no reader where a key is about to be destroyed: on Kubernetes, the pod that
        // destroys the key needs the volume too.
        let kept_instances = expiry::kept_instances(cluster, &verdicts, now);
        let is_key_destruction_due = |node: &NodeId| {
            kept_instances
                .iter()
                .any(|kept| kept.label == *node && kept.due_step == Some(KeptStep::DestroyKey))
        };
        wanted.retain(|node| !is_key_destruction_due(node));
    }

    // Start the timeout of each newly wanted reader, and clear it for readers that are not wanted.
    for node in &wanted {
        cluster
            .block_restoration
            .stopped_node_disks
            .entry(node.clone())
            .or_default();
    }
    for (node, disk) in &mut cluster.block_restoration.stopped_node_disks {
        disk.reader_offer_awaited_since = wanted
            .contains(node)
            .then(|| disk.reader_offer_awaited_since.unwrap_or(now));
    }
    wanted
}

/// Returns whether some blocks are missing, and no reader offers any.
pub(crate) fn lacks_reader(cluster: &Cluster, now: Now) -> bool {
    let state = &cluster.kernel;
    let restoration = &cluster.block_restoration;
    let verdicts = state.liveness_verdicts(now);
    let missing = BlockCensus::of(cluster, &verdicts, now)
        .map(|census| census.awaited())
        .unwrap_or_default()
        .without(restoration.accepted());
    !missing.is_empty() && restoration.offers(now).next().is_none()
}

/// Records a reader's offer. `is_managed` says whether the runtime started the reader.
///
/// Returns the response, without a relayed block request, or `None` while the registry cannot tell
/// which blocks are missing.
pub(crate) fn offer(
    cluster: &mut Cluster,
    mut offer: OldBlocksOffer,
    is_managed: bool,
    now: Now,
) -> Option<OldBlocksOfferResponse> {
    let restoration = &mut cluster.block_restoration;

    // Only the runtime knows whose data a reader has, so ignore the claim of any other reader.
    let node = offer.data_source_node.clone().filter(|_| is_managed);
    let disk = node
        .as_ref()
        .and_then(|node| restoration.stopped_node_disks.get_mut(node));
    let is_wanted = !is_managed
        || disk
            .as_ref()
            .is_some_and(|disk| disk.reader_offer_awaited_since.is_some());

    offer.offered_blocks = offer
        .offered_blocks
        .map(|blocks| blocks.coarsened(MAX_OFFER_RANGES));
    if let (Some(disk), Some(blocks)) = (disk, &offer.offered_blocks) {
        disk.found_blocks = Some(blocks.clone());
        disk.last_reader_failure = None;
        disk.reader_offer_awaited_since = disk.reader_offer_awaited_since.map(|_| now);
    }

    let state = &cluster.kernel;
    let damaged = copies::unrepairable(state, now);
    let awaited = match BlockCensus::of(cluster, &state.liveness_verdicts(now), now) {
        Some(census) => census.awaited().union(&damaged),
        None if damaged.is_empty() => return None,
        None => damaged,
    };
    let missing = if is_wanted {
        awaited
    } else {
        BlockRanges::default()
    };

    let restoration = &mut cluster.block_restoration;
    restoration
        .last_offer_by_reader
        .retain(|_, (at, _)| now < *at + OFFER_TTL);
    let previous_offer = restoration
        .last_offer_by_reader
        .remove(&offer.serving_process_id);

    // An offer without blocks counts only from a reader that has offered blocks before, and is busy
    // reading them.
    let is_useless = match &offer.offered_blocks {
        Some(blocks) => missing.intersection(blocks).is_empty(),
        None => missing.is_empty() || previous_offer.is_none(),
    };
    if !is_useless && restoration.last_offer_by_reader.len() < MAX_OFFERS {
        if previous_offer.is_none_or(|(_, previous)| previous.offered_blocks.is_none()) {
            restoration.last_new_offer_at = now;
        }
        restoration
            .last_offer_by_reader
            .insert(offer.serving_process_id, (now, offer));
    }

    Some(OldBlocksOfferResponse {
        genesis_hash: state.membership.chain()?.genesis_document.hash(),
        genesis_height: state.membership.origin(),
        blocks_no_node_holds: missing,
        relayed_block_request: None,
    })
}

/// Returns the blocks that the archiver last reported the archive to have.
pub(crate) fn archived(cluster: &Cluster, now: Now) -> BlockRanges {
    let archive = cluster.archive_lag.shown(now);
    let bounds = archive.and_then(|archive| {
        archive
            .oldest_restorable_height
            .zip(archive.newest_restorable_height)
    });
    bounds.map_or_else(BlockRanges::default, |(oldest, newest)| {
        BlockRanges::of(oldest, newest)
    })
}

/// Returns the epoch of the chain's last restart after the epoch `after`, if this node was one of
/// the restart's validators and has reached that epoch.
fn restart_epoch_of(
    state: &KernelState,
    key: &PublicKey,
    heartbeat: &Heartbeat,
    after: Epoch,
) -> Option<Epoch> {
    let chain = state.membership.chain()?;
    let (epoch, signed) = chain
        .epoch_records
        .range((Excluded(after), Unbounded))
        .rfind(|(_, signed)| signed.record.kind == RecordKind::Restart)?;

    let is_member = signed
        .record
        .members
        .iter()
        .any(|member| member.public_key == *key);
    (is_member && heartbeat.epoch >= *epoch).then_some(*epoch)
}

/// Updates the accepted loss by the heartbeat of a trusted node at the head.
fn update_accepted_loss(cluster: &mut Cluster, key: &PublicKey, out: &mut EffectCollector) {
    let state = &cluster.kernel;
    let Some((_, heartbeat)) = state
        .nodes
        .by_key(key)
        .and_then(|node| node.volatile.last_heartbeat.as_ref())
    else {
        return;
    };
    let claimed = copies::claimed(state, heartbeat);
    let mut accepted = cluster.block_restoration.accepted_loss.clone();

    // No restore plan says which blocks survived this restart. Presume that its validators started
    // with all of them, and that the rest is lost unless another node or the archive holds it.
    if let Some(restart) =
        restart_epoch_of(state, key, heartbeat, accepted.last_included_restore_epoch)
    {
        let chain = BlockRanges::of(state.membership.origin().first_block(), HEAD);
        let absent = chain.without(&BlockRanges::of(heartbeat.oldest_held_block, HEAD));
        accepted = AcceptedLoss {
            blocks: accepted
                .blocks
                .union(&absent)
                .union(&heartbeat.damaged_block_ranges),
            last_included_restore_epoch: restart,
        };
        cluster.history_floor.set_loss_presumed(true, out);
    }
    if cluster.history_floor.is_loss_presumed() {
        accepted.blocks = accepted
            .blocks
            .without(&archived(cluster, out.input_time.monotonic_now));
    }

    // Blocks that have returned leave the accepted loss, so that losing them again is reported.
    accepted.blocks = accepted.blocks.without(&claimed);
    cluster.block_restoration.accept(accepted, out);
}

/// Acts on a node's heartbeat. Returns the offers for that node, with offers from the data of
/// nodes before offers from backups.
pub(crate) fn heard(
    cluster: &mut Cluster,
    key: &PublicKey,
    out: &mut EffectCollector,
) -> Vec<OldBlocksOffer> {
    let state = &cluster.kernel;
    let now = out.input_time.monotonic_now;
    let node = state
        .nodes
        .by_key(key)
        .filter(|node| state.is_trusted(&node.record));
    let Some((_, heartbeat)) = node.and_then(|node| node.volatile.last_heartbeat.as_ref()) else {
        return Vec::new();
    };

    cluster.history_floor.heard(state, key, out);
    cluster
        .block_restoration
        .note_backfill(state, *key, heartbeat, now);
    if !heartbeat.is_syncing {
        update_accepted_loss(cluster, key, out);
    }

    let mut offers: Vec<_> = cluster
        .block_restoration
        .offers(now)
        .filter(|offer| offer.offered_blocks.is_some())
        .cloned()
        .collect();
    offers.sort_by_key(|offer| offer.data_source_node.is_none());
    offers
}

/// Accepts the loss of blocks that no running node holds.
///
/// # Errors
/// When none of them is missing.
pub(crate) fn accept_loss(
    cluster: &mut Cluster,
    blocks: &BlockRanges,
    out: &mut EffectCollector,
) -> Result<Notice, CallRefusal> {
    let now = out.input_time.monotonic_now;
    let verdicts = cluster.kernel.liveness_verdicts(now);
    let census = BlockCensus::of(cluster, &verdicts, now).ok_or(CallRefusal::NothingMissing)?;
    let blocks = census.unserved().intersection(blocks);
    if blocks.is_empty() {
        return Err(CallRefusal::NothingMissing);
    }

    let accepted = AcceptedLoss {
        blocks: cluster.block_restoration.accepted().union(&blocks),
        ..cluster.block_restoration.accepted_loss
    };

    // The nodes that kept these blocks are given up with them. Otherwise each block that the others
    // prune would be missed again.
    let of_absent_nodes = census.unserved().without(&census.fetchable_blocks);
    let gives_up_nodes =
        !of_absent_nodes.is_empty() && of_absent_nodes.without(&accepted.blocks).is_empty();
    let running: Vec<PublicKey> = census
        .holders
        .iter()
        .map(|holder| holder.node.record.public_key)
        .collect();

    cluster.history_floor.set_loss_presumed(false, out);
    cluster.block_restoration.accept(accepted, out);
    if gives_up_nodes {
        cluster
            .history_floor
            .release(|key| !running.contains(key), out);
    }

    let event = ClusterEvent::Disk(DiskEvent::HistoryLossAccepted { blocks });
    out.event(&event);
    Ok((&event).into())
}
