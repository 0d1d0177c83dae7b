//! The *fleet*: the managed nodes, which the registry starts and stops through its runtime.
//!
//! The registry may be killed at any moment, so it stores each intent before it calls the runtime:
//!
//! - A start is stored with its generation, and the running instance afterwards. If the registry is
//!   killed in between, its next process finds the instance by its label.
//! - A removal is stored before anything is removed, and is forgotten afterwards.
//! - A stop stays on record until the exit is seen.
//!
//! A *deliberate* stop is one by an operator, as opposed to a crash or a stop by the registry.
//! After such a stop or start, a *grace period* runs, in which no validator is replaced.

pub mod backoff;
pub mod lifecycle;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use axolotl_common::{NodeId, registry_api::Notice};

use self::{
    backoff::{RestartBackoff, RestartUrgency},
    lifecycle::{InstanceTransition, ManagedNode},
};
use crate::{
    Now, mutant,
    types::{
        cluster_event::ClusterEvent,
        effect::{Effect, EffectCollector, MetricEvent},
        instance::{
            CrashCause, Instance, InstanceEnd, InstanceEndCause, InstanceExit, InstanceOrigin,
            ListedInstance, StoredManagedNode,
        },
        node::NodeRecord,
        reason::DeliberateStop,
        rules::ClusterRules,
        stored::{StoreContents, StoreWrite},
    },
};

/// Grace period in which a node that was stopped on purpose may be started again before it is
/// replaced. It counts from the last stop of any node, so that an operator can stop several nodes
/// in turn.
pub const STOP_GRACE: Duration = Duration::from_millis(1_500);
/// Replaces [`STOP_GRACE`] where spares are kept. A needless replacement costs no state sync there,
/// because the node that returns becomes the spare (`features::scaling::stalls`).
pub const STOP_GRACE_WITH_SPARES: Duration = Duration::from_secs(1);
/// How long a node that an operator is stopping may take to exit: the default timeout of
/// `docker stop`. No validator is replaced meanwhile, because nodes that are stopped together exit
/// seconds apart on a busy machine.
pub const EXIT_TIMEOUT: Duration = Duration::from_secs(10);
/// Grace period after an operator has started a stopped validator.
pub const START_GRACE: Duration = Duration::from_secs(5);
/// Grace period after such a start while other validators are still stopped. Compose starts one
/// container at a time, five seconds apart on a busy machine.
pub const NEXT_START_GRACE: Duration = Duration::from_secs(20);

/// The managed nodes, and the timers that concern all of them.
#[derive(Clone, Debug, Default)]
pub struct Fleet {
    managed_nodes: BTreeMap<NodeId, ManagedNode>,
    /// Highest node number that is reserved, so that it is never assigned again.
    highest_reserved_node_number: u64,
    /// Whether the registry has a runtime that starts and stops nodes.
    runtime_starts_nodes: bool,
    is_shut_down: bool,
    /// Whether the store records a shutdown. It does until the next start has brought every node
    /// back.
    is_shutdown_stored: bool,
    /// End of the grace period. It only ever moves forward.
    no_validator_replacement_until: Option<Now>,
    /// End of [`NEXT_START_GRACE`], which is cancelled once the last stopped validator is started.
    awaits_next_manual_start_until: Option<Now>,
    /// Length of the grace period after a deliberate stop.
    replacement_delay_after_stop: Duration,
    last_stop_at: Option<Now>,
    /// The candidates that are not needed, and since when.
    unneeded_candidates_since: BTreeMap<NodeId, Now>,
    /// Delays the next new node after added nodes have run without ever joining.
    spawn_backoff: RestartBackoff,
    /// Why the runtime's own check says that it cannot start a new node.
    runtime_preflight_fault: Option<Notice>,
    /// Nodes whose data the runtime holds, and that this store did not create.
    nodes_with_orphaned_data: Option<Vec<NodeId>>,
}

impl Fleet {
    /// Returns the fleet of a process that starts on this store.
    pub(crate) fn restored(stored: &StoreContents, rules: &ClusterRules) -> Self {
        let mut managed = BTreeMap::new();
        for (label, stored_record) in &stored.managed_nodes {
            let mut record = stored_record.clone();
            if mutant!(RemovalRevoked) {
                record.removal_reason = None;
            }
            managed.insert(label.clone(), ManagedNode::new(record));
        }

        let stop_grace = if rules.spare_node_count == 0 {
            STOP_GRACE
        } else {
            STOP_GRACE_WITH_SPARES
        };
        Self {
            managed_nodes: managed,
            highest_reserved_node_number: stored.highest_node_number,
            is_shutdown_stored: stored.are_managed_nodes_shut_down,
            replacement_delay_after_stop: stop_grace,
            ..Self::default()
        }
    }

    /// Returns the managed nodes by label.
    pub fn managed(&self) -> &BTreeMap<NodeId, ManagedNode> {
        &self.managed_nodes
    }

    /// Returns the managed node that runs a registered node, if there is one.
    pub fn managed_of(&self, record: &NodeRecord) -> Option<&ManagedNode> {
        if record.superseded_by.is_some() {
            return None;
        }
        self.managed_nodes.get(record.instance_label.as_ref()?)
    }

    /// Returns the managed node `label` if its current instance has this token. Callers use this to
    /// ignore reports about older instances.
    pub(crate) fn managed_with_token(&self, label: &NodeId, token: &str) -> Option<&ManagedNode> {
        let managed = self.managed_nodes.get(label)?;
        (managed.record.instance.as_ref()?.runtime_handle == token).then_some(managed)
    }

    /// Returns whether a listed instance is older than the one on record. Such an instance appears
    /// when an earlier registry process was paused, and its call to start a node arrives late.
    pub(crate) fn is_stale(&self, listed: &ListedInstance) -> bool {
        if listed.created_by != InstanceOrigin::Registry || mutant!(StaleInstanceAdopted) {
            return false;
        }

        self.managed_nodes
            .get(&listed.instance.node)
            .and_then(|managed| managed.record.instance.as_ref())
            .is_some_and(|recorded| {
                listed.instance.spawn_attempt < recorded.spawn_attempt
                    && listed.instance.runtime_handle != recorded.runtime_handle
            })
    }

    /// Returns the highest reserved node number, which covers nodes that are no longer on record.
    pub(crate) fn highest_reserved_number(&self) -> u64 {
        self.highest_reserved_node_number
    }

    /// Returns whether the registry has a runtime that starts and stops nodes.
    pub(crate) fn runs_nodes(&self) -> bool {
        self.runtime_starts_nodes
    }

    /// Returns whether every node is being stopped.
    pub fn is_shut_down(&self) -> bool {
        self.is_shut_down
    }

    /// Returns whether the store records a shutdown from which not every node has returned yet.
    pub(crate) fn was_shut_down(&self) -> bool {
        self.is_shutdown_stored
    }

    /// Returns the end of the grace period. Until then an operator is assumed to be working on the
    /// nodes, and no validator is replaced.
    pub(crate) fn grace_period_until(&self) -> Option<Now> {
        let last_signal_at = self
            .managed_nodes
            .values()
            .filter_map(ManagedNode::signalled_at)
            .max();
        let exits_expected_until = last_signal_at.map(|at| at + EXIT_TIMEOUT);

        self.no_validator_replacement_until
            .max(exits_expected_until)
            .max(self.awaits_next_manual_start_until)
    }

    /// Returns the candidates that are not needed, and since when.
    pub(crate) fn surplus(&self) -> &BTreeMap<NodeId, Now> {
        &self.unneeded_candidates_since
    }

    /// Returns the end of the back-off before another node may be added.
    pub(crate) fn spawn_not_before(&self) -> Option<Now> {
        self.spawn_backoff.next_start_at()
    }

    /// Makes the grace period last for at least `duration` from now.
    pub fn extend_grace_period(&mut self, now: Now, duration: Duration) {
        self.no_validator_replacement_until = self
            .no_validator_replacement_until
            .max(Some(now + duration));
    }

    /// Notes that an operator started a stopped validator, and whether others are left to start.
    pub(crate) fn note_start(&mut self, now: Now, are_others_stopped: bool) {
        self.extend_grace_period(now, START_GRACE);
        self.awaits_next_manual_start_until = are_others_stopped.then(|| now + NEXT_START_GRACE);
    }

    /// Notes that an operator stopped or removed a node, and may start it again.
    pub(crate) fn note_stop(&mut self, now: Now) {
        self.last_stop_at = Some(now);
        self.extend_grace_period(now, self.replacement_delay_after_stop);
    }

    /// Returns when an operator last stopped or removed a node.
    pub(crate) fn last_stop_at(&self) -> Option<Now> {
        self.last_stop_at
    }

    /// Returns the nodes whose data the runtime holds, and that this store did not create. Returns
    /// `None` before the runtime's first listing.
    pub(crate) fn orphans(&self) -> Option<&[NodeId]> {
        self.nodes_with_orphaned_data.as_deref()
    }

    /// Returns why the runtime's own check says that it cannot start a new node.
    pub(crate) fn preflight_fault(&self) -> Option<&Notice> {
        self.runtime_preflight_fault.as_ref()
    }

    /// Records the result of the runtime's check of whether it can start a new node.
    pub(crate) fn note_preflight(&mut self, fault: Option<Notice>, now: Now) {
        // The fault may be why the runtime refused some nodes. Once it is resolved, retry those
        // nodes before any of them is replaced.
        let is_fault_resolved = self.runtime_preflight_fault.is_some() && fault.is_none();
        if is_fault_resolved {
            for managed in self.managed_nodes.values_mut() {
                if managed.start_refusal().is_some() {
                    managed.backoff.allow_retry();
                    managed.apply(InstanceTransition::Retry(now));
                }
            }
        }

        self.runtime_preflight_fault = fault;
    }

    /// Notes that a node was sent a signal to exit.
    pub(crate) fn note_signalled(&mut self, label: &NodeId, now: Now) {
        if let Some(managed) = self.managed_nodes.get_mut(label) {
            managed.apply(InstanceTransition::Signalled(now));
        }
    }

    /// Notes why an existing instance cannot run, or with `None` that it can run again.
    pub(crate) fn note_blocked(&mut self, label: &NodeId, fault: Option<Notice>, now: Now) {
        if let Some(managed) = self.managed_nodes.get_mut(label) {
            managed.apply(InstanceTransition::Blocked(now, fault));
        }
    }

    /// Lifts a deliberate stop and the back-off, so that the next plan starts the node.
    pub(crate) fn revive(&mut self, label: &NodeId, out: &mut EffectCollector) {
        if let Some(managed) = self.managed_nodes.get_mut(label) {
            managed.backoff.allow_retry();
            managed.apply(InstanceTransition::Retry(out.input_time.monotonic_now));
        }
        self.update(label, out, |record| record.deliberate_stop = None);
    }

    /// Clears the crashes of a node that gets another release.
    pub(crate) fn forget_crashes(&mut self, label: &NodeId) {
        if let Some(managed) = self.managed_nodes.get_mut(label) {
            managed.backoff = RestartBackoff::default();
        }
    }

    /// Records that the runtime starts and stops nodes.
    pub(crate) fn enable_runtime(&mut self) {
        self.runtime_starts_nodes = true;
    }

    /// Stores that every node is to be stopped.
    pub(crate) fn shut_down(&mut self, out: &mut EffectCollector) {
        if !self.is_shut_down {
            out.persist(StoreWrite::Shutdown(true));
            self.is_shut_down = true;
            self.is_shutdown_stored = true;
        }
    }

    /// Records whether the whole system is being started.
    ///
    /// The store marks the system as shut down until every node runs. Otherwise, if the registry
    /// restarted meanwhile, it would take the nodes that are still down for deliberately stopped.
    pub(crate) fn note_startup(&mut self, is_starting: bool, out: &mut EffectCollector) {
        let is_down = |managed: &ManagedNode| managed.should_run() && !managed.is_running();
        let is_startup_incomplete = is_starting && self.managed_nodes.values().any(is_down);

        let should_store_shutdown = self.is_shut_down || is_startup_incomplete;
        if self.is_shutdown_stored != should_store_shutdown {
            self.is_shutdown_stored = should_store_shutdown;
            out.persist(StoreWrite::Shutdown(should_store_shutdown));
        }
    }

    /// Makes sure that a node number is never assigned again.
    pub(crate) fn reserve_number(&mut self, number: u64, out: &mut EffectCollector) {
        if number > self.highest_reserved_node_number {
            out.persist(StoreWrite::HighestNumber(number));
            self.highest_reserved_node_number = number;
        }
    }

    /// Sets the candidates that are not needed. One that was already surplus keeps its time.
    pub(crate) fn set_surplus(&mut self, labels: Vec<NodeId>, now: Now) {
        self.unneeded_candidates_since
            .retain(|label, _| labels.contains(label));
        for label in labels {
            self.unneeded_candidates_since.entry(label).or_insert(now);
        }
    }

    /// Records whether an added node joined. If it did not, the next is added after a back-off.
    pub(crate) fn note_join(&mut self, has_joined: bool, now: Now) {
        if has_joined {
            self.spawn_backoff = RestartBackoff::default();
        } else {
            self.spawn_backoff.note_crash(now, RestartUrgency::Learner);
        }
    }

    /// Records a node's health, so that its back-off is reset once it has been healthy for a while.
    pub(crate) fn note_health(&mut self, record: &NodeRecord, is_healthy: bool, now: Now) {
        // Ignore a node whose key was replaced: its instance now runs the new key, so the old key's
        // health says nothing about that instance.
        if record.superseded_by.is_some() {
            return;
        }

        if let Some(label) = &record.instance_label
            && let Some(managed) = self.managed_nodes.get_mut(label)
        {
            managed.backoff.note_health(is_healthy, now);
        }
    }

    /// Adds or replaces the records of managed nodes, and stores them in one write.
    pub(crate) fn put(&mut self, records: Vec<StoredManagedNode>, out: &mut EffectCollector) {
        out.persist(StoreWrite::ManagedNodes(records.clone()));
        for record in records {
            self.managed_nodes
                .entry(record.label.clone())
                .and_modify(|managed| managed.record = record.clone())
                .or_insert_with(|| ManagedNode::new(record));
        }
    }

    /// Changes and stores the record of one node.
    pub(crate) fn update(
        &mut self,
        label: &NodeId,
        out: &mut EffectCollector,
        change: impl FnOnce(&mut StoredManagedNode),
    ) {
        if let Some(managed) = self.managed_nodes.get_mut(label) {
            change(&mut managed.record);
            out.persist(StoreWrite::ManagedNodes(vec![managed.record.clone()]));
        }
    }

    /// Records an instance that the runtime started on the registry's request.
    pub(crate) fn note_spawned(&mut self, instance: Instance, out: &mut EffectCollector) {
        let node = instance.node.clone();
        let runtime = instance.runtime_info.clone();
        let Some(managed) = self.managed_nodes.get_mut(&node) else {
            return;
        };
        let is_first_start = managed.record.created_by == InstanceOrigin::Registry
            && managed.record.spawn_attempts == 1;

        managed.apply(InstanceTransition::Spawned(out.input_time.monotonic_now));
        managed.has_data = true;
        managed.backoff.note_start();
        self.update(&node, out, |record| record.instance = Some(instance));

        if is_first_start {
            out.event(&ClusterEvent::Spawned { node, runtime });
        } else {
            out.push(Effect::RecordMetric(MetricEvent::Restart));
            out.event(&ClusterEvent::Restarted { node, runtime });
        }
    }

    /// Records an instance that the runtime reports as running. Returns whether an operator has
    /// started it after a deliberate stop.
    pub(crate) fn note_running(
        &mut self,
        instance: Instance,
        running_since: Now,
        out: &mut EffectCollector,
    ) -> bool {
        let node = instance.node.clone();
        let runtime = instance.runtime_info.clone();
        let Some(managed) = self.managed_nodes.get_mut(&node) else {
            return false;
        };
        let was_running = managed.is_running();
        let was_stopped = managed.record.deliberate_stop.is_some();

        managed.apply(InstanceTransition::ReportedRunning(running_since));
        let has_instance_changed = managed.record.instance.as_ref() != Some(&instance);
        if has_instance_changed || was_stopped {
            self.update(&node, out, |record| {
                record.instance = Some(instance);
                record.deliberate_stop = None;
            });
        }

        if was_stopped {
            out.event(&ClusterEvent::StartedByHand { node, runtime });
        } else if !was_running {
            tracing::info!(%node, ?runtime, "{node} is running");
        }
        was_stopped
    }

    /// Marks a node as being stopped, so that its next exit is attributed to the registry. Returns
    /// the instance to stop, if one runs.
    pub(crate) fn mark_stopping(&mut self, label: &NodeId) -> Option<Instance> {
        let managed = self.managed_nodes.get_mut(label)?;
        managed.apply(InstanceTransition::StopRequested);
        managed.running_instance().cloned()
    }

    /// Works like [`Self::mark_stopping`], for a node that is to run again. It also stores the
    /// order, so that a later registry process does not mistake the exit for a deliberate stop.
    pub(crate) fn order_stop(
        &mut self,
        label: &NodeId,
        out: &mut EffectCollector,
    ) -> Option<Instance> {
        let instance = self.mark_stopping(label)?;

        let managed = self.managed_nodes.get_mut(label)?;
        if !managed.record.awaits_stop() {
            managed.was_stop_ordered_by_earlier_run = false;
            let token = Some(instance.runtime_handle.clone());
            self.update(label, out, |record| {
                record.stop_ordered_instance_handle = token;
            });
        }
        Some(instance)
    }

    /// Matches an exit with the stop order on record, if there is one. Returns whether the exit was
    /// caused by a late call to the runtime, such as that of an earlier registry process.
    fn settle_stop_order(
        &mut self,
        label: &NodeId,
        exit: &InstanceExit,
        out: &mut EffectCollector,
    ) -> bool {
        let Some(managed) = self.managed_nodes.get(label) else {
            return false;
        };
        if !managed.record.awaits_stop() {
            return false;
        }

        // A stop is on record, but this registry process is not carrying it out. So a clean exit
        // means that the stop call of an earlier registry process has arrived late.
        let is_late_stop =
            *exit == InstanceExit::Clean && !managed.is_stopping() && !mutant!(LateStopObeyed);

        // Keep the order only while the call of an earlier registry process may still arrive.
        let may_call_still_arrive = managed.was_stop_ordered_by_earlier_run && !is_late_stop;
        if !may_call_still_arrive {
            self.update(label, out, |record| {
                record.stop_ordered_instance_handle = None;
            });
        }
        is_late_stop
    }

    /// Stores that a node was stopped on purpose, so that the registry does not start it again.
    pub(crate) fn store_deliberate_stop(
        &mut self,
        label: &NodeId,
        how: DeliberateStop,
        out: &mut EffectCollector,
    ) {
        out.event(&ClusterEvent::Stopped {
            node: label.clone(),
            how,
        });
        self.update(label, out, |record| record.deliberate_stop = Some(how));
    }

    /// Records that an instance exited, or could not be started.
    pub(crate) fn note_exit(
        &mut self,
        label: &NodeId,
        exit: InstanceExit,
        urgency: RestartUrgency,
        out: &mut EffectCollector,
    ) {
        let is_late_stop = self.settle_stop_order(label, &exit, out);
        let Some(managed) = self.managed_nodes.get_mut(label) else {
            return;
        };
        let node = label.clone();
        let now = out.input_time.monotonic_now;

        let cause = if managed.is_stopping() {
            InstanceEndCause::ByRegistry
        } else if is_late_stop {
            // Treat a late stop as a crash, so that the node is restarted and keeps its seat.
            InstanceEndCause::Crash(CrashCause::ExitStatusUnknown)
        } else {
            match exit {
                InstanceExit::Clean => InstanceEndCause::Stopped(DeliberateStop::ByHand),
                InstanceExit::Crash(how) => InstanceEndCause::Crash(how),
            }
        };
        managed.has_data = true;
        managed.apply(InstanceTransition::Exited(InstanceEnd {
            cause: cause.clone(),
            observed_at: now,
        }));

        match cause {
            InstanceEndCause::ByRegistry => out.event(&ClusterEvent::StoppedByRegistry { node }),
            InstanceEndCause::Stopped(how) => {
                self.note_stop(now);
                self.store_deliberate_stop(label, how, out);
            }
            InstanceEndCause::Crash(how) => {
                let delay = match &how {
                    CrashCause::StartFailed { fault } => {
                        managed.backoff.note_refusal(now, urgency, fault.clone())
                    }
                    _ => managed.backoff.note_crash(now, urgency),
                };
                out.event(&ClusterEvent::Exited {
                    node,
                    how,
                    restart_delay_ms: delay.as_millis() as u64,
                    consecutive_crashes: managed.backoff.consecutive_crashes(),
                });
            }
        }
    }

    /// Records a listing of the runtime: which nodes have an instance there, and which have data.
    pub(crate) fn note_listing(
        &mut self,
        with_instance: &BTreeSet<NodeId>,
        with_data: &BTreeSet<NodeId>,
    ) {
        // Data is orphaned if this store did not create its node. Being managed does not prove that
        // it did: the registry also manages running nodes that a lost store created, but records
        // them with an external origin.
        let is_created_by_this_store = |label: &NodeId| {
            self.managed_nodes
                .get(label)
                .is_some_and(|managed| managed.record.created_by == InstanceOrigin::Registry)
        };
        let orphans = with_data
            .iter()
            .filter(|label| !is_created_by_this_store(label) && !mutant!(OrphansIgnored))
            .cloned()
            .collect();
        self.nodes_with_orphaned_data = Some(orphans);

        for (label, managed) in &mut self.managed_nodes {
            managed.apply(InstanceTransition::Listed(with_instance.contains(label)));

            // A running node does not prove that its data is here: a registry on a copy of the
            // store also finds the processes that the active registry has started.
            if !managed.is_running() {
                managed.has_data = with_instance.contains(label) || with_data.contains(label);
            }
        }
    }

    /// Drops a removed instance from the store, together with the registered node that it ran.
    pub(crate) fn forget(
        &mut self,
        label: &NodeId,
        node: Option<NodeId>,
        out: &mut EffectCollector,
    ) {
        out.persist(StoreWrite::ForgetNode {
            managed_node_label: label.clone(),
            node,
        });
        self.managed_nodes.remove(label);
    }
}
