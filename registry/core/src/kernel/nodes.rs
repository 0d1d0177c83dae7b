//! Registered nodes: their records, their latest reports, and their control streams.

pub mod disk;
pub mod liveness;
pub mod tokens;

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use axolotl_common::{
    Height, NodeId, PublicKey,
    registry_api::{DataBudget, Directive, HUNG, Heartbeat, HistoryReport},
};

use self::disk::{DiskContext, DiskTrend};
use crate::{
    Now,
    types::{
        effect::{Effect, Moment, Output},
        node::NodeRecord,
        rate::{Bucket, UNKNOWN_BURST, UNKNOWN_PER_SECOND},
        refusal::CallRefusal,
        stored::Write,
    },
};

/// Most directives that wait for one node; the oldest is dropped first, since the rules repeat their
/// directives.
pub const MAX_DIRECTIVES: usize = 8;

/// Free space that a node can use up between two heartbeats.
const FULL_BELOW_BYTES: u64 = 16 << 20;

impl Node {
    /// Whether the node reports that its data directory has vanished.
    pub fn has_lost_data(&self) -> bool {
        self.live
            .beat
            .as_ref()
            .is_some_and(|(_, beat)| beat.data_lost)
    }

    /// Whether the node last reported that its disk or its consensus thread does not respond.
    pub fn is_hung(&self) -> bool {
        self.live.beat.is_some() && self.live.hung_since.is_some()
    }

    /// Returns the free bytes that the node last reported, if they were too few to run.
    pub(crate) fn full_disk(&self) -> Option<u64> {
        self.live.free_bytes.filter(|free| *free < FULL_BELOW_BYTES)
    }

    /// Returns how the node retains blocks, by its last heartbeat.
    pub(crate) fn history(&self) -> Option<HistoryReport> {
        self.live.beat.as_ref()?.1.history
    }

    /// Returns the size of a full copy's data, as last reported; 0 if it is unknown, or the node is no full copy.
    pub(crate) fn full_copy_bytes(&self) -> u64 {
        let resources = self.live.beat.as_ref().and_then(|(_, beat)| beat.resources);
        match resources {
            Some(resources) if self.record.full_copy => resources.data_bytes,
            _ => self.record.full_copy_bytes,
        }
    }

    /// Returns the size budget that applies to the node, by its last heartbeat.
    pub(crate) fn budget(&self) -> Option<DataBudget> {
        self.history()?.applied_budget()
    }
}

/// The registered nodes.
#[derive(Clone, Debug)]
pub struct Nodes {
    nodes: BTreeMap<NodeId, Node>,
    keys: BTreeMap<PublicKey, NodeId>,
    /// Requests that all unknown keys together may still make.
    unknown: Bucket,
    /// The same for validators' keys and instance tokens, so that strangers cannot keep a replacement from registering.
    instances: Bucket,
}

impl Nodes {
    pub(crate) fn restored(records: impl Iterator<Item = NodeRecord>) -> Self {
        let bucket = Bucket::new(UNKNOWN_PER_SECOND, UNKNOWN_BURST);
        let mut nodes = Self {
            nodes: BTreeMap::new(),
            keys: BTreeMap::new(),
            unknown: bucket.clone(),
            instances: bucket,
        };
        records.for_each(|record| nodes.apply_record(record, None));
        nodes
    }

    /// Returns the nodes by label.
    pub fn all(&self) -> &BTreeMap<NodeId, Node> {
        &self.nodes
    }

    /// Returns the labels by key.
    pub fn labels(&self) -> &BTreeMap<PublicKey, NodeId> {
        &self.keys
    }

    /// Returns the node with this key.
    pub fn by_key(&self, key: &PublicKey) -> Option<&Node> {
        self.nodes.get(self.keys.get(key)?)
    }

    /// Returns the later keys that were started under the same label as this one.
    pub(crate) fn namesakes<'a>(
        &'a self,
        earlier: &'a NodeRecord,
    ) -> impl Iterator<Item = &'a NodeRecord> {
        let is_its = |label: &NodeId| {
            *label == earlier.label || Some(label) == earlier.requested_label.as_ref()
        };
        let records = self.nodes.values().map(|node| &node.record);
        records.filter(move |later| {
            later.number > earlier.number && later.requested_label.as_ref().is_some_and(is_its)
        })
    }

    /// Returns the registered node that a managed instance runs, if it registered.
    pub fn node_run_by(&self, managed: &NodeId) -> Option<&Node> {
        let runs = |node: &&Node| {
            node.record.superseded_by.is_none() && node.record.instance.as_ref() == Some(managed)
        };
        let nodes = self.nodes.values().filter(runs);
        nodes.max_by_key(|node| node.record.number)
    }

    /// Returns the node with this key.
    fn by_key_mut(&mut self, key: &PublicKey) -> Option<&mut Node> {
        self.nodes.get_mut(self.keys.get(key)?)
    }

    /// Applies a durable record. `heard` is when the node registered; `None` when the record was read from
    /// the store.
    pub fn apply_record(&mut self, record: NodeRecord, heard: Option<Now>) {
        self.keys.insert(record.public_key, record.label.clone());
        match self.nodes.get_mut(&record.label) {
            Some(node) => {
                if node.record.incarnation != record.incarnation {
                    node.live.beat = None;
                    node.live.caught_up_since = None;
                    node.live.counter = record.counter;
                }
                if record.leaving.is_none() {
                    // An order that was queued after a drained node had exited would stop its next process.
                    node.live
                        .orders
                        .retain(|order| !matches!(order, Directive::Stop { .. }));
                }
                node.live.counter = node.live.counter.max(record.counter);
                if heard.is_some() {
                    node.live.heard = heard;
                    node.live.heard_ms = record.registered_ms;
                }
                node.record = record;
            }
            None => {
                let live = Live {
                    heard,
                    called_before: false,
                    heard_ms: heard.map_or(0, |_| record.registered_ms),
                    hung_since: None,
                    free_bytes: None,
                    disk_id: None,
                    counter: record.counter,
                    beat: None,
                    head: Height(0),
                    bucket: Bucket::of_key(),
                    refusals: Bucket::of_key(),
                    stream: 0,
                    caught_up_since: None,
                    disk: DiskTrend::restored(record.growth),
                    is_fetching: false,
                    history_ordered: None,
                    orders: VecDeque::new(),
                };
                self.nodes
                    .insert(record.label.clone(), Node { record, live });
            }
        }
    }

    /// Forgets a registered node that was removed.
    pub fn forget(&mut self, label: &NodeId) {
        if let Some(node) = self.nodes.remove(label) {
            self.keys.remove(&node.record.public_key);
        }
    }

    /// Accepts the counter of a signed request: it must be above the last one of the same key and
    /// incarnation.
    ///
    /// # Errors
    /// [`CallRefusal::Replay`] or [`CallRefusal::TooMany`].
    pub fn count(&mut self, now: Now, key: &PublicKey, counter: u64) -> Result<(), CallRefusal> {
        let Some(node) = self.by_key_mut(key) else {
            return self.count_unknown(now, false);
        };
        if counter <= node.live.counter {
            return Err(CallRefusal::Replay {
                what: "counter",
                got: counter,
                last: node.live.counter,
            });
        }
        node.live.counter = counter;
        if node.live.bucket.take(now) {
            Ok(())
        } else {
            Err(CallRefusal::TooMany)
        }
    }

    /// Counts a request of a key that is not on record; `is_own` when the key is a validator's, or came with the token
    /// of an instance.
    ///
    /// # Errors
    /// [`CallRefusal::TooMany`].
    pub fn count_unknown(&mut self, now: Now, is_own: bool) -> Result<(), CallRefusal> {
        let bucket = match is_own {
            true => &mut self.instances,
            false => &mut self.unknown,
        };
        bucket.take(now).then_some(()).ok_or(CallRefusal::TooMany)
    }

    /// Whether `key` may act for `label`.
    ///
    /// # Errors
    /// When the key is unknown, or its label is another.
    pub fn speaks_for(&self, key: &PublicKey, label: &NodeId) -> Result<&Node, CallRefusal> {
        match self.by_key(key) {
            Some(node) if node.record.label == *label => Ok(node),
            Some(node) => Err(CallRefusal::NotYours {
                claimed: label.clone(),
                known_as: Some(node.record.label.clone()),
            }),
            None if self.nodes.contains_key(label) => Err(CallRefusal::NotYours {
                claimed: label.clone(),
                known_as: None,
            }),
            None => Err(CallRefusal::UnknownKey),
        }
    }

    /// Queues a directive for a node, other than those that let it catch up. A directive about a recovery
    /// replaces one that waits.
    pub fn order(&mut self, label: &NodeId, order: Directive) {
        if let Some(node) = self.nodes.get_mut(label) {
            if is_of_recovery(&order) {
                node.live.orders.retain(|waiting| !is_of_recovery(waiting));
            }
            if node.live.orders.len() == MAX_DIRECTIVES {
                node.live.orders.pop_front();
            }
            node.live.orders.push_back(order);
        }
    }

    /// Queues a directive about a node's blocks, unless it got one within `interval`.
    pub(crate) fn order_history(
        &mut self,
        label: &NodeId,
        order: Directive,
        interval: Duration,
        out: &mut Output,
    ) {
        let now = out.at.now;
        // It displaces no other directive, and does not wait for a stream: it would be out of date.
        if let Some(Node { live, .. }) = self.nodes.get_mut(label)
            && live.stream != 0
            && live.orders.len() < MAX_DIRECTIVES
            && live.history_ordered.is_none_or(|at| now >= at + interval)
        {
            live.history_ordered = Some(now);
            live.orders.push_back(order);
            out.push(Effect::NotifyStreams);
        }
    }

    /// Handles a heartbeat without a body: the node is alive, and its state is the one that it reported last.
    pub fn touch(&mut self, now: Now, wall_ms: u64, label: &NodeId) {
        if let Some(node) = self.nodes.get_mut(label) {
            node.live.heard = Some(now);
            node.live.heard_ms = wall_ms;
        }
    }

    /// Stores a changed record.
    pub(crate) fn put(&mut self, record: NodeRecord, out: &mut Output) {
        out.persist(Write::Nodes(vec![record.clone()]));
        self.apply_record(record, None);
    }

    /// Records a heartbeat that was checked.
    pub(crate) fn report(
        &mut self,
        at: Moment,
        beat: Heartbeat,
        is_caught_up: bool,
        mut context: DiskContext,
    ) {
        let Some(Node { live, .. }) = self.nodes.get_mut(&beat.node_id) else {
            return;
        };
        live.heard = Some(at.now);
        live.heard_ms = at.wall_ms;
        live.head = beat.height;
        let since = live
            .hung_since
            .filter(|_| live.beat.is_some())
            .unwrap_or(at.now);
        live.hung_since = beat
            .unfit
            .as_ref()
            .is_some_and(|why| why.code == HUNG)
            .then_some(since);
        // A node of release 0.5 reports no resources in its first second, which must not end the alert about its disk.
        if let Some(found) = beat.resources.filter(|found| found.disk_total_bytes > 0) {
            live.free_bytes = Some(found.disk_free_bytes);
            live.disk_id = Some(found.disk_id).filter(|id| *id != 0);
        }
        live.caught_up_since = is_caught_up.then(|| live.caught_up_since.unwrap_or(at.now));
        let before = live.beat.as_ref().map(|(_, before)| before);
        let was_fetching =
            std::mem::replace(&mut live.is_fetching, disk::is_fetching(before, &beat));
        if let Some(resources) = beat.resources {
            context.is_fetching |= was_fetching || live.is_fetching;
            live.disk.add(at.now, beat.incarnation, resources, context);
        }
        live.beat = Some((at.now, beat));
    }

    /// Drops the reports of an instance that exited: they say nothing about its next process.
    pub(crate) fn exited(&mut self, instance: &NodeId) {
        let key = self
            .node_run_by(instance)
            .map(|node| node.record.public_key);
        if let Some(Node { live, .. }) = key.and_then(|key| self.by_key_mut(&key)) {
            live.called_before |= live.heard.take().is_some();
            live.stream = 0;
            live.beat = None;
            live.caught_up_since = None;
        }
    }

    /// Counts a signed refusal for a second process with this key; returns whether the rate limit allows it.
    pub(crate) fn count_refusal(&mut self, now: Now, key: &PublicKey) -> bool {
        self.by_key_mut(key)
            .is_some_and(|node| node.live.refusals.take(now))
    }

    /// Sets the number of a node's control stream; 0 closes it.
    pub(crate) fn set_stream(&mut self, label: &NodeId, number: u64) {
        if let Some(node) = self.nodes.get_mut(label) {
            node.live.stream = number;
        }
    }

    /// Removes and returns the directives queued for a node.
    pub(crate) fn take_orders(&mut self, label: &NodeId) -> VecDeque<Directive> {
        let node = self.nodes.get_mut(label);
        node.map(|node| std::mem::take(&mut node.live.orders))
            .unwrap_or_default()
    }

    /// Asks every connected node for a heartbeat, unless such a request is queued already.
    pub(crate) fn probe(&mut self, out: &mut Output) {
        for Node { live, .. } in self.nodes.values_mut() {
            if !live.orders.contains(&Directive::Probe) && live.stream != 0 {
                live.orders.push_back(Directive::Probe);
            }
        }
        out.push(Effect::NotifyStreams);
    }

    #[cfg(test)]
    pub(crate) fn all_mut(&mut self) -> &mut BTreeMap<NodeId, Node> {
        &mut self.nodes
    }
}

/// A registered node: the part that is lost with the process.
#[derive(Clone, Debug)]
pub struct Live {
    /// Last registration or heartbeat.
    pub heard: Option<Now>,
    /// Whether an earlier process of the node has called this process of the registry.
    pub called_before: bool,
    /// The same by the wall clock, milliseconds since 1970; 0 if this process has not heard the node.
    pub heard_ms: u64,
    /// Highest request counter of this incarnation.
    pub counter: u64,
    /// Last heartbeat and when it came.
    pub beat: Option<(Now, Heartbeat)>,
    /// Head in the last heartbeat, also of a process that has ended.
    pub head: Height,
    /// Free space on its disk, likewise.
    pub free_bytes: Option<u64>,
    /// The file system of that report.
    pub(crate) disk_id: Option<u32>,
    /// Since when its heartbeats say that it is hung.
    pub hung_since: Option<Now>,
    /// Requests that the node may still make.
    pub bucket: Bucket,
    /// Requests that other processes with the node's key may still make, to be refused.
    pub refusals: Bucket,
    /// Number of the node's newest control stream; 0 when none is open.
    pub stream: u64,
    /// Since when the node reports that it has caught up.
    pub caught_up_since: Option<Now>,
    /// Space left for the node's data.
    pub disk: DiskTrend,
    /// Whether the node was fetching data in bulk at its last heartbeat.
    pub is_fetching: bool,
    /// When the node was last sent a directive about its blocks.
    pub history_ordered: Option<Now>,
    /// Directives other than those that let the node catch up, to be sent once; see [`MAX_DIRECTIVES`].
    pub orders: VecDeque<Directive>,
}

/// A registered node.
#[derive(Clone, Debug)]
pub struct Node {
    /// Durable part.
    pub record: NodeRecord,
    /// Volatile part.
    pub live: Live,
}

fn is_of_recovery(order: &Directive) -> bool {
    matches!(
        order,
        Directive::SealPreview { .. } | Directive::Seal { .. } | Directive::Stage { .. }
    )
}
