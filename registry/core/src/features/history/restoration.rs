//! Brings back the blocks that no running node holds, from the data of stopped nodes and from the archive.
//!
//! The runtime starts a *reader* beside such data, and the archiver is one. Readers offer their blocks, heartbeats are answered with
//! the offers, and the nodes backfill. The registry only relays: nodes verify every block, so a wrong offer costs nothing but time.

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
    copies::{self, Census, HEAD},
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

/// Readers that the runtime runs at a time: one serves, while the next is probed or stands by.
const MANAGED_READERS: usize = 2;
/// Most offers that are held.
const MAX_OFFERS: usize = 16;
/// Most ranges of an offer.
const MAX_OFFER_RANGES: usize = 64;
/// An offer ends when its reader has not repeated it for this long.
const OFFER_TTL: Duration = Duration::from_secs(10);
/// Data counts as unreadable when its reader has made no offer in this time, and is tried again after [`UNREADABLE_TTL`].
const START_TIMEOUT: Duration = Duration::from_secs(60);
const UNREADABLE_TTL: Duration = Duration::from_secs(120);
/// A backfill that has added no block for this long has stalled.
const STALL_TIMEOUT: Duration = Duration::from_secs(180);

/// What is known of the data of a node that does not run.
#[derive(Clone, Debug, Default)]
struct Disk {
    /// What its reader last found there.
    holds: Option<BlockRanges>,
    /// Since when a reader is wanted and has made no offer.
    awaited: Option<Now>,
    /// When the last reader failed, and why.
    failed: Option<(Now, Notice)>,
}

/// See the [module](self).
#[derive(Clone, Debug, Default)]
pub(crate) struct Restoration {
    accepted: AcceptedLoss,
    offers: BTreeMap<ProcessId, (Now, OldBlocksOffer)>,
    disks: BTreeMap<NodeId, Disk>,
    /// For each node that lacks old blocks: how many, and when that last fell.
    backfills: BTreeMap<PublicKey, (u64, Now)>,
    /// When a reader last offered blocks that it had not offered before, or was busy reading.
    last_news: Now,
}

impl Restoration {
    pub(crate) fn restored(accepted: AcceptedLoss) -> Self {
        Self {
            accepted,
            ..Self::default()
        }
    }

    /// Returns the blocks whose loss is no condition.
    pub(crate) fn accepted(&self) -> &BlockRanges {
        &self.accepted.blocks
    }

    /// Returns the blocks that a reader has found in the data of a node.
    pub(crate) fn found_in(&self, node: &NodeId) -> Option<&BlockRanges> {
        self.disks.get(node)?.holds.as_ref()
    }

    /// Returns the current offers.
    pub(crate) fn offers(&self, now: Now) -> impl Iterator<Item = &OldBlocksOffer> {
        let current = self
            .offers
            .values()
            .filter(move |(at, _)| now < *at + OFFER_TTL);
        current.map(|(_, offer)| offer)
    }

    /// Returns why the data of a node could not be read lately.
    pub(crate) fn failure(&self, node: &NodeId) -> Option<&Notice> {
        Some(&self.disks.get(node)?.failed.as_ref()?.1)
    }

    /// Whether some node has lately added old blocks, or has only just started to.
    pub(crate) fn is_progressing(&self, now: Now) -> bool {
        let latest = self.backfills.values().map(|(_, at)| *at).max();
        latest.is_some_and(|at| now < at + STALL_TIMEOUT)
    }

    /// Whether readers offer blocks, and no node takes them.
    pub(crate) fn has_stalled(&self, now: Now) -> bool {
        !self.is_progressing(now)
            && self.offers(now).next().is_some()
            && now >= self.last_news + STALL_TIMEOUT
    }

    /// Notes that the runtime could not start the reader of a node's data.
    pub(crate) fn reader_failed(&mut self, node: NodeId, fault: Notice, now: Now) {
        let disk = self.disks.entry(node).or_default();
        (disk.awaited, disk.failed) = (None, Some((now, fault)));
    }

    fn note_backfill(&mut self, state: &KernelState, key: PublicKey, beat: &Heartbeat, now: Now) {
        let floor = beat
            .configured_oldest_block
            .unwrap_or_default()
            .max(state.membership.origin().first_block());
        let lacking = beat
            .oldest_block
            .0
            .saturating_sub(floor.0)
            .saturating_add(beat.damaged_block_ranges.count());
        let since = match self.backfills.remove(&key) {
            Some((before, since)) if lacking >= before && !beat.syncing => since,
            _ => now,
        };
        // An earlier release has no floor, but says whether it backfills.
        if lacking > 0
            && (beat.configured_oldest_block.is_some() || beat.catch_up_progress.is_some())
        {
            self.backfills.insert(key, (lacking, since));
        }
        self.backfills
            .retain(|key, _| state.nodes.by_key(key).is_some());
    }

    fn accept(&mut self, accepted: AcceptedLoss, out: &mut EffectCollector) {
        if accepted != self.accepted {
            out.persist(StoreWrite::AcceptedLoss(accepted.clone()));
            self.accepted = accepted;
        }
    }
}

/// What can be done about the blocks that no running node holds.
#[derive(Clone, Debug, Default)]
pub(crate) struct Outlook {
    /// Blocks that a reader offers, or may offer once it has opened its data.
    pub(crate) restorable: BlockRanges,
    /// The others.
    pub(crate) lost: BlockRanges,
    /// The nodes whose data the runtime is to read.
    pub(crate) readers: Vec<NodeId>,
}

/// Returns the nodes without a seat whose data the runtime has and no process uses, the oldest first.
fn idle_data(cluster: &Cluster) -> Vec<NodeId> {
    let state = &cluster.kernel;
    let kept = cluster.retention.all().values().map(|kept| &kept.data);
    let kept = kept.filter(|data| !data.is_doomed()).map(|data| &data.node);
    let stopped = state.fleet.managed().iter().filter(|(label, managed)| {
        let has_seat = state
            .nodes
            .node_run_by(label)
            .is_some_and(|node| state.membership.has_or_gets_seat(&node.record.public_key));
        // Others are about to be started again, and a reader could hold their volume on another machine.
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
pub(crate) fn outlook(cluster: &Cluster, census: &Census<'_>, now: Now) -> Outlook {
    let unserved = census.unserved();
    if unserved.is_empty() {
        return Outlook::default();
    }
    let (own, any) = (&cluster.restoration, BlockRanges::of(Height(0), HEAD));
    let mut disks = idle_data(cluster);
    disks.retain(|node| own.failure(node).is_none());
    let in_disk = |node: &NodeId| own.found_in(node).unwrap_or(&any);
    let offered = own
        .offers(now)
        .map(|offer| offer.offered_blocks.as_ref().unwrap_or(&any));
    let available = offered.chain(disks.iter().map(in_disk));
    let stored: BlockRanges = available.cloned().collect();
    let mut restorable = stored.intersection(&census.awaited());
    // A block is proven by the one above it, so nothing below a lost block can be added.
    if let Some(broken) = census.below_all().without(&restorable).last() {
        restorable = restorable.without(&BlockRanges::of(Height(0), broken));
    }
    disks.retain(|node| !in_disk(node).intersection(&restorable).is_empty());
    disks.sort_by_key(|node| {
        restorable
            .last()
            .is_none_or(|top| !in_disk(node).contains(top))
    });
    disks.truncate(MANAGED_READERS);
    Outlook {
        lost: unserved.without(&restorable),
        restorable,
        readers: disks,
    }
}

/// Returns the nodes whose data the runtime is to read now, and gives up on readers that never made an offer.
pub(crate) fn wanted_readers(cluster: &mut Cluster, now: Now) -> Vec<NodeId> {
    let idle = idle_data(cluster);
    cluster
        .restoration
        .disks
        .retain(|node, _| idle.contains(node));
    for disk in cluster.restoration.disks.values_mut() {
        if disk
            .awaited
            .is_some_and(|since| now >= since + START_TIMEOUT)
        {
            let fault = Notice::new("reader_silent", "its reader has not called the registry");
            (disk.awaited, disk.failed) = (None, Some((now, fault)));
        }
    }
    let verdicts = cluster.kernel.liveness_verdicts(now);
    let Some(census) = Census::of(cluster, &verdicts, now) else {
        return Vec::new();
    };
    let mut wanted = outlook(cluster, &census, now).readers;
    let awaited = census.awaited();
    // Unreadable data is tried again without counting as a source, so that its condition does not flap.
    let is_due = |disk: &Disk| {
        !awaited.is_empty()
            && disk
                .failed
                .as_ref()
                .is_some_and(|(at, _)| now >= *at + UNREADABLE_TTL)
    };
    let disks = cluster.restoration.disks.iter();
    wanted.extend(
        disks
            .filter(|(_, disk)| is_due(disk))
            .map(|(node, _)| node.clone())
            .take(1),
    );
    if !wanted.is_empty() {
        // On Kubernetes the pod that destroys a key needs the volume too.
        let places = expiry::kept_places(cluster, &verdicts, now);
        let has_key_due = |node: &NodeId| {
            places
                .iter()
                .any(|place| place.label == *node && place.step == Some(KeptStep::DestroyKey))
        };
        wanted.retain(|node| !has_key_due(node));
    }
    for node in &wanted {
        cluster.restoration.disks.entry(node.clone()).or_default();
    }
    for (node, disk) in &mut cluster.restoration.disks {
        disk.awaited = wanted.contains(node).then(|| disk.awaited.unwrap_or(now));
    }
    wanted
}

/// Whether some blocks are missing, and no reader offers any.
pub(crate) fn lacks_reader(cluster: &Cluster, now: Now) -> bool {
    let (state, own) = (&cluster.kernel, &cluster.restoration);
    let verdicts = state.liveness_verdicts(now);
    let missing = Census::of(cluster, &verdicts, now).map(|census| census.awaited());
    let missing = missing.unwrap_or_default().without(own.accepted());
    !missing.is_empty() && own.offers(now).next().is_none()
}

/// Takes the offer of a reader, which `is_managed` if the runtime started it. Returns the answer without a request; `None` while
/// the registry cannot tell what is missing.
pub(crate) fn offer(
    cluster: &mut Cluster,
    mut offer: OldBlocksOffer,
    is_managed: bool,
    now: Now,
) -> Option<OldBlocksOfferResponse> {
    let own = &mut cluster.restoration;
    // Only the runtime knows whose data a reader has.
    let node = offer.data_source_node.clone().filter(|_| is_managed);
    let disk = node.as_ref().and_then(|node| own.disks.get_mut(node));
    let is_wanted = !is_managed || disk.as_ref().is_some_and(|disk| disk.awaited.is_some());
    offer.offered_blocks = offer
        .offered_blocks
        .map(|holds| holds.coarsened(MAX_OFFER_RANGES));
    if let (Some(disk), Some(holds)) = (disk, &offer.offered_blocks) {
        (disk.holds, disk.failed) = (Some(holds.clone()), None);
        disk.awaited = disk.awaited.map(|_| now);
    }
    let state = &cluster.kernel;
    let damaged = copies::unrepairable(state, now);
    let awaited = match Census::of(cluster, &state.liveness_verdicts(now), now) {
        Some(census) => census.awaited().union(&damaged),
        None if damaged.is_empty() => return None,
        None => damaged,
    };
    let missing = if is_wanted {
        awaited
    } else {
        BlockRanges::default()
    };

    let own = &mut cluster.restoration;
    own.offers.retain(|_, (at, _)| now < *at + OFFER_TTL);
    let before = own.offers.remove(&offer.serving_process_id);
    // An offer without blocks counts only from a reader that has shown some, and is now busy reading them.
    let is_void = match &offer.offered_blocks {
        Some(holds) => missing.intersection(holds).is_empty(),
        None => missing.is_empty() || before.is_none(),
    };
    if !is_void && own.offers.len() < MAX_OFFERS {
        if before.is_none_or(|(_, before)| before.offered_blocks.is_none()) {
            own.last_news = now;
        }
        own.offers.insert(offer.serving_process_id, (now, offer));
    }
    Some(OldBlocksOfferResponse {
        genesis_hash: state.membership.chain()?.genesis_document.hash(),
        genesis_height: state.membership.origin(),
        missing_blocks: missing,
        relayed_block_request: None,
    })
}

/// Returns the blocks that the archiver last reported the archive to have.
pub(crate) fn archived(cluster: &Cluster, now: Now) -> BlockRanges {
    let archive = cluster.archive_lag.shown(now);
    let bounds =
        archive.and_then(|archive| archive.oldest_block.zip(archive.newest_restorable_height));
    bounds.map_or_else(BlockRanges::default, |(oldest, newest)| {
        BlockRanges::of(oldest, newest)
    })
}

/// Returns the epoch of a restart after `after` that began with this node, once the node has
/// reached it.
fn restart_with(
    state: &KernelState,
    key: &PublicKey,
    beat: &Heartbeat,
    after: Epoch,
) -> Option<Epoch> {
    let chain = state.membership.chain()?;
    let mut later = chain.epoch_records.range((Excluded(after), Unbounded));
    let (epoch, signed) = later.rfind(|(_, signed)| signed.record.kind == RecordKind::Restart)?;

    let mut members = signed.record.members.iter();
    let is_member = members.any(|member| member.public_key == *key);
    (is_member && beat.epoch >= *epoch).then_some(*epoch)
}

/// Updates the accepted loss by the heartbeat of a trusted node at the head.
fn review_loss(cluster: &mut Cluster, key: &PublicKey, out: &mut EffectCollector) {
    let state = &cluster.kernel;
    let Some((_, beat)) = state
        .nodes
        .by_key(key)
        .and_then(|node| node.volatile.last_heartbeat.as_ref())
    else {
        return;
    };
    let claimed = copies::claimed(state, beat);
    let mut accepted = cluster.restoration.accepted.clone();

    // No plan says what this restart had. Its validators began with all of it, unless another node
    // or the archive claims more.
    if let Some(restart) = restart_with(state, key, beat, accepted.restart) {
        let chain = BlockRanges::of(state.membership.origin().first_block(), HEAD);
        let absent = chain.without(&BlockRanges::of(beat.oldest_block, HEAD));
        accepted = AcceptedLoss {
            blocks: accepted
                .blocks
                .union(&absent)
                .union(&beat.damaged_block_ranges),
            restart,
        };
        cluster.history_floor.set_loss_presumed(true, out);
    }
    if cluster.history_floor.is_loss_presumed() {
        accepted.blocks = accepted
            .blocks
            .without(&archived(cluster, out.input_time.now));
    }

    // Blocks that have returned are guarded again.
    accepted.blocks = accepted.blocks.without(&claimed);
    cluster.restoration.accept(accepted, out);
}

/// Acts on a node's heartbeat. Returns the offers for that node, the data of nodes before backups.
pub(crate) fn heard(
    cluster: &mut Cluster,
    key: &PublicKey,
    out: &mut EffectCollector,
) -> Vec<OldBlocksOffer> {
    let state = &cluster.kernel;
    let now = out.input_time.now;
    let node = state
        .nodes
        .by_key(key)
        .filter(|node| state.is_trusted(&node.record));
    let Some((_, beat)) = node.and_then(|node| node.volatile.last_heartbeat.as_ref()) else {
        return Vec::new();
    };

    cluster.history_floor.heard(state, key, out);
    cluster.restoration.note_backfill(state, *key, beat, now);
    if !beat.syncing {
        review_loss(cluster, key, out);
    }

    let offers = cluster.restoration.offers(now);
    let mut offers: Vec<_> = offers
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
    let now = out.input_time.now;
    let verdicts = cluster.kernel.liveness_verdicts(now);
    let census = Census::of(cluster, &verdicts, now).ok_or(CallRefusal::NothingMissing)?;
    let blocks = census.unserved().intersection(blocks);
    if blocks.is_empty() {
        return Err(CallRefusal::NothingMissing);
    }

    let accepted = AcceptedLoss {
        blocks: cluster.restoration.accepted().union(&blocks),
        ..cluster.restoration.accepted
    };

    // The nodes that kept these blocks are given up with them. Otherwise each block that the others
    // prune would be missed again.
    let of_absent_nodes = census.unserved().without(&census.fetchable);
    let gives_up_nodes =
        !of_absent_nodes.is_empty() && of_absent_nodes.without(&accepted.blocks).is_empty();
    let running = census.holders.iter();
    let running: Vec<PublicKey> = running
        .map(|holder| holder.node.record.public_key)
        .collect();

    cluster.history_floor.set_loss_presumed(false, out);
    cluster.restoration.accept(accepted, out);
    if gives_up_nodes {
        cluster
            .history_floor
            .release(|key| !running.contains(key), out);
    }

    let event = ClusterEvent::Disk(DiskEvent::HistoryLossAccepted { blocks });
    out.event(&event);
    Ok((&event).into())
}
