//! The nodes that the registry starts and stops through its runtime.
//!
//! A start is durable, with its generation, before the runtime receives it; the running instance is stored
//! afterwards. If the registry is killed in between, its next process finds the instance by its label. A
//! removal is durable before anything is removed, and is forgotten afterwards. A stop is durable until its exit is seen.

pub mod backoff;
pub mod lifecycle;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use axolotl_common::{NodeId, registry_api::Notice};

use self::{
    backoff::{Backoff, Urgency},
    lifecycle::{Managed, Transition},
};
use crate::{
    Now, mutant,
    types::{
        cluster_event::ClusterEvent,
        effect::{Count, Effect, Output},
        instance::{
            Crash, EndCause, Exit, Instance, InstanceEnd, InstanceOrigin, ListedInstance,
            ManagedRecord,
        },
        node::NodeRecord,
        reason::Stop,
        rules::Rules,
        stored::{Stored, Write},
    },
};

/// Grace period in which a node that was stopped on purpose may be started again before it is replaced. It
/// counts from the last stop of any node, so that an operator can stop several nodes in turn.
pub const STOP_GRACE: Duration = Duration::from_millis(1_500);
/// The same where spares are kept. A replacement by mistake costs no state sync there: the node that returns becomes the
/// spare (`features::scaling::stalls`).
pub const STOP_GRACE_WITH_SPARES: Duration = Duration::from_secs(1);
/// How long a node that somebody is stopping may take to exit: the default timeout of `docker stop`. Nodes that are stopped together
/// exit seconds apart on a busy machine, so nobody is replaced meanwhile.
pub const EXIT_TIMEOUT: Duration = Duration::from_secs(10);
/// Grace period after an operator has started a stopped validator.
pub const START_GRACE: Duration = Duration::from_secs(5);
/// The same while other validators are still stopped. Compose starts one container at a time, five seconds apart on a busy machine.
pub const NEXT_START_GRACE: Duration = Duration::from_secs(20);

/// The managed nodes.
#[derive(Clone, Debug, Default)]
pub struct Fleet {
    managed: BTreeMap<NodeId, Managed>,
    highest_number: u64,
    runs_nodes: bool,
    is_shut_down: bool,
    /// The store records a shutdown until the next start has brought every node back.
    is_shutdown_stored: bool,
    hands_off_until: Option<Now>,
    next_start_until: Option<Now>,
    stop_grace: Duration,
    last_stop: Option<Now>,
    surplus: BTreeMap<NodeId, Now>,
    /// Nodes added in a row that ran and never joined.
    spawns: Backoff,
    preflight_fault: Option<Notice>,
    orphans: Option<Vec<NodeId>>,
}

impl Fleet {
    pub(crate) fn restored(stored: &Stored, rules: &Rules) -> Self {
        let records = stored.managed.iter();
        let restore = |record: &ManagedRecord| {
            Managed::new(ManagedRecord {
                removing: record.removing.filter(|_| !mutant!(RemovalRevoked)),
                ..record.clone()
            })
        };
        Self {
            managed: records
                .map(|(label, record)| (label.clone(), restore(record)))
                .collect(),
            highest_number: stored.highest_number,
            is_shutdown_stored: stored.shutdown,
            stop_grace: match rules.spare_nodes {
                0 => STOP_GRACE,
                _ => STOP_GRACE_WITH_SPARES,
            },
            ..Self::default()
        }
    }

    /// Returns the managed nodes by label.
    pub fn managed(&self) -> &BTreeMap<NodeId, Managed> {
        &self.managed
    }

    /// Returns the managed node that runs a registered node, if there is one.
    pub fn managed_of(&self, record: &NodeRecord) -> Option<&Managed> {
        if record.superseded_by.is_some() {
            return None;
        }
        self.managed.get(record.instance.as_ref()?)
    }

    /// Returns the node whose current instance has this token. Reports about older instances are ignored.
    pub(crate) fn current(&self, label: &NodeId, token: &str) -> Option<&Managed> {
        let managed = self.managed.get(label)?;
        (managed.record.instance.as_ref()?.token == token).then_some(managed)
    }

    /// Whether an instance is older than the one on record, as that of a paused predecessor's late start is.
    pub(crate) fn is_stale(&self, found: &ListedInstance) -> bool {
        let managed = self.managed.get(&found.instance.node);
        let known = managed.and_then(|managed| managed.record.instance.as_ref());
        found.origin == InstanceOrigin::Registry
            && !mutant!(StaleInstanceAdopted)
            && known.is_some_and(|known| {
                found.instance.generation < known.generation && found.instance.token != known.token
            })
    }

    /// Returns the highest number of a node that is no longer on record.
    pub(crate) fn highest_number(&self) -> u64 {
        self.highest_number
    }

    pub(crate) fn runs_nodes(&self) -> bool {
        self.runs_nodes
    }

    /// Whether everything is being stopped.
    pub fn is_shut_down(&self) -> bool {
        self.is_shut_down
    }

    pub(crate) fn was_shut_down(&self) -> bool {
        self.is_shutdown_stored
    }

    /// Returns until when an operator is assumed to be working on the nodes.
    pub(crate) fn hands_off_until(&self) -> Option<Now> {
        let signals = self.managed.values().filter_map(Managed::signalled_at);
        let exits_until = signals.max().map(|at| at + EXIT_TIMEOUT);
        self.hands_off_until
            .max(exits_until)
            .max(self.next_start_until)
    }

    /// Returns the candidates that are not needed, and since when.
    pub(crate) fn surplus(&self) -> &BTreeMap<NodeId, Now> {
        &self.surplus
    }

    pub(crate) fn spawn_not_before(&self) -> Option<Now> {
        self.spawns.next()
    }

    /// Notes that somebody stopped or started a node: nobody is replaced during the pause.
    pub fn hands_off(&mut self, now: Now, pause: std::time::Duration) {
        self.hands_off_until = self.hands_off_until.max(Some(now + pause));
    }

    /// Notes that somebody started a stopped validator, and whether others are left to start.
    pub(crate) fn note_start(&mut self, now: Now, are_others_stopped: bool) {
        self.hands_off(now, START_GRACE);
        self.next_start_until = are_others_stopped.then(|| now + NEXT_START_GRACE);
    }

    /// Notes that somebody stopped or removed a node, and may start it again.
    pub(crate) fn note_stop(&mut self, now: Now) {
        self.last_stop = Some(now);
        self.hands_off(now, self.stop_grace);
    }

    /// Returns when somebody last stopped or removed a node.
    pub(crate) fn last_stop(&self) -> Option<Now> {
        self.last_stop
    }

    /// Returns the nodes whose data the runtime holds, and that this store did not create; `None` before the first listing.
    pub(crate) fn orphans(&self) -> Option<&[NodeId]> {
        self.orphans.as_deref()
    }

    /// Returns why the runtime could not start a new node, by its own check.
    pub(crate) fn preflight_fault(&self) -> Option<&Notice> {
        self.preflight_fault.as_ref()
    }

    /// Records the result of that check. When it passes again, refused nodes are retried before any is replaced.
    pub(crate) fn checked(&mut self, fault: Option<Notice>, now: Now) {
        if self.preflight_fault.is_some() && fault.is_none() {
            for managed in self
                .managed
                .values_mut()
                .filter(|managed| managed.refusal().is_some())
            {
                managed.backoff.retry();
                managed.apply(Transition::Retry(now));
            }
        }
        self.preflight_fault = fault;
    }

    /// Notes that a node was sent a signal to exit.
    pub(crate) fn signalled(&mut self, label: &NodeId, now: Now) {
        if let Some(managed) = self.managed.get_mut(label) {
            managed.apply(Transition::Signalled(now));
        }
    }

    pub(crate) fn blocked(&mut self, label: &NodeId, fault: Option<Notice>, now: Now) {
        if let Some(managed) = self.managed.get_mut(label) {
            managed.apply(Transition::Blocked(now, fault));
        }
    }

    /// Lifts a deliberate stop and the back-off, so that the next plan starts the node.
    pub(crate) fn revive(&mut self, label: &NodeId, out: &mut Output) {
        if let Some(managed) = self.managed.get_mut(label) {
            managed.backoff.retry();
            managed.apply(Transition::Retry(out.at.now));
        }
        self.update(label, out, |record| record.stopped = None);
    }

    /// Clears the crashes of a node that gets another release.
    pub(crate) fn forget_crashes(&mut self, label: &NodeId) {
        if let Some(managed) = self.managed.get_mut(label) {
            managed.backoff = backoff::Backoff::default();
        }
    }

    /// Records that the runtime starts and stops nodes.
    pub(crate) fn enable(&mut self) {
        self.runs_nodes = true;
    }

    pub(crate) fn shut_down(&mut self, out: &mut Output) {
        if !self.is_shut_down {
            out.persist(Write::Shutdown(true));
            (self.is_shut_down, self.is_shutdown_stored) = (true, true);
        }
    }

    /// Records whether the whole system is being started. Until every node runs, the store marks it as shut down, so that a next
    /// process does not mistake the nodes that are still down for stopped on purpose.
    pub(crate) fn note_startup(&mut self, is_starting: bool, out: &mut Output) {
        let is_down = |managed: &Managed| managed.is_wanted() && !managed.is_running();
        let is_marked = self.is_shut_down || (is_starting && self.managed.values().any(is_down));
        if std::mem::replace(&mut self.is_shutdown_stored, is_marked) != is_marked {
            out.persist(Write::Shutdown(is_marked));
        }
    }

    /// Makes sure that a number is never assigned again.
    pub(crate) fn reserve(&mut self, number: u64, out: &mut Output) {
        if number > self.highest_number {
            out.persist(Write::HighestNumber(number));
            self.highest_number = number;
        }
    }

    pub(crate) fn set_surplus(&mut self, labels: Vec<NodeId>, now: Now) {
        self.surplus.retain(|label, _| labels.contains(label));
        for label in labels {
            self.surplus.entry(label).or_insert(now);
        }
    }

    /// Records whether an added node joined. After one that did not, the next is added with a back-off.
    pub(crate) fn note_join(&mut self, has_joined: bool, now: Now) {
        if has_joined {
            self.spawns = Backoff::default();
        } else {
            self.spawns.crashed(now, Urgency::Learner);
        }
    }

    /// Records a node's health: crashes are forgotten after it has been healthy for a while.
    pub(crate) fn note_health(&mut self, record: &NodeRecord, is_healthy: bool, now: Now) {
        let label = record
            .instance
            .as_ref()
            .filter(|_| record.superseded_by.is_none());
        if let Some(managed) = label.and_then(|label| self.managed.get_mut(label)) {
            managed.backoff.healthy(is_healthy, now);
        }
    }

    /// Stores records in one write.
    pub(crate) fn put(&mut self, records: Vec<ManagedRecord>, out: &mut Output) {
        out.persist(Write::Managed(records.clone()));
        for record in records {
            self.managed
                .entry(record.label.clone())
                .and_modify(|managed| managed.record = record.clone())
                .or_insert_with(|| Managed::new(record));
        }
    }

    /// Changes and stores the record of one node.
    pub(crate) fn update(
        &mut self,
        label: &NodeId,
        out: &mut Output,
        change: impl FnOnce(&mut ManagedRecord),
    ) {
        if let Some(managed) = self.managed.get_mut(label) {
            change(&mut managed.record);
            out.persist(Write::Managed(vec![managed.record.clone()]));
        }
    }

    /// Records an instance that the runtime started on the registry's request.
    pub(crate) fn spawned(&mut self, instance: Instance, out: &mut Output) {
        let (node, runtime) = (instance.node.clone(), instance.info.clone());
        let Some(managed) = self.managed.get_mut(&node) else {
            return;
        };
        managed.apply(Transition::Spawned(out.at.now));
        managed.has_data = true;
        managed.backoff.started();
        let is_first =
            managed.record.origin == InstanceOrigin::Registry && managed.record.generation == 1;
        self.update(&node, out, |record| record.instance = Some(instance));
        if is_first {
            out.event(&ClusterEvent::Spawned { node, runtime });
        } else {
            out.push(Effect::Count(Count::Restart));
            out.event(&ClusterEvent::Restarted { node, runtime });
        }
    }

    /// Records an instance that runs. Returns whether somebody started it after a deliberate stop.
    pub(crate) fn seen(&mut self, instance: Instance, since: Now, out: &mut Output) -> bool {
        let (node, runtime) = (instance.node.clone(), instance.info.clone());
        let Some(managed) = self.managed.get_mut(&node) else {
            return false;
        };
        let (was_running, was_stopped) = (managed.is_running(), managed.record.stopped.is_some());
        managed.apply(Transition::Seen(since));
        if managed.record.instance.as_ref() != Some(&instance) || was_stopped {
            self.update(&node, out, |record| {
                record.instance = Some(instance);
                record.stopped = None;
            });
        }
        if was_stopped {
            out.event(&ClusterEvent::StartedByHand { node, runtime });
        } else if !was_running {
            tracing::info!(%node, ?runtime, "{node} is running");
        }
        was_stopped
    }

    /// Returns the running instance of a node, whose next exit then counts as the registry's doing.
    pub(crate) fn stop(&mut self, label: &NodeId) -> Option<Instance> {
        let managed = self.managed.get_mut(label)?;
        managed.apply(Transition::StopRequested);
        managed.running_instance().cloned()
    }

    /// As [`Self::stop`], for a node that is to run again: the order is stored, so that a successor can explain the exit too.
    pub(crate) fn order_stop(&mut self, label: &NodeId, out: &mut Output) -> Option<Instance> {
        let instance = self.stop(label)?;
        let managed = self.managed.get_mut(label)?;
        if !managed.record.awaits_stop() {
            managed.inherits_stop = false;
            let token = Some(instance.token.clone());
            self.update(label, out, |record| record.stop_ordered = token);
        }
        Some(instance)
    }

    /// Returns whether an exit is the late call of a predecessor, and drops an ordered stop whose call is no longer to come.
    fn settle_stop(&mut self, label: &NodeId, exit: &Exit, out: &mut Output) -> bool {
        let managed = self.managed.get(label);
        let Some(managed) = managed.filter(|managed| managed.record.awaits_stop()) else {
            return false;
        };
        let is_late = *exit == Exit::Clean && !managed.is_stopping() && !mutant!(LateStopObeyed);
        if is_late || !managed.inherits_stop {
            self.update(label, out, |record| record.stop_ordered = None);
        }
        is_late
    }

    /// Records that somebody stopped a node on purpose.
    pub(crate) fn stopped(&mut self, label: &NodeId, how: Stop, out: &mut Output) {
        out.event(&ClusterEvent::Stopped {
            node: label.clone(),
            how,
        });
        self.update(label, out, |record| record.stopped = Some(how));
    }

    /// Records that an instance exited, or could not be started.
    pub(crate) fn exited(
        &mut self,
        label: &NodeId,
        exit: Exit,
        urgency: Urgency,
        out: &mut Output,
    ) {
        let is_late_stop = self.settle_stop(label, &exit, out);
        let Some(managed) = self.managed.get_mut(label) else {
            return;
        };
        let (node, at) = (label.clone(), out.at.now);
        let how = match exit {
            _ if managed.is_stopping() => EndCause::ByRegistry,
            // As after a crash, the node is restarted and keeps its seat meanwhile.
            _ if is_late_stop => EndCause::Crash(Crash::Unseen),
            Exit::Clean => EndCause::Stopped(Stop::ByHand),
            Exit::Crash(how) => EndCause::Crash(how),
        };
        managed.has_data = true;
        managed.apply(Transition::Exited(InstanceEnd {
            how: how.clone(),
            at,
        }));
        match how {
            EndCause::ByRegistry => out.event(&ClusterEvent::StoppedByRegistry { node }),
            EndCause::Stopped(how) => {
                self.note_stop(at);
                self.stopped(label, how, out);
            }
            EndCause::Crash(how) => {
                let wait = match &how {
                    Crash::StartFailed { fault } => {
                        managed.backoff.refused(at, urgency, fault.clone())
                    }
                    _ => managed.backoff.crashed(at, urgency),
                };
                out.event(&ClusterEvent::Exited {
                    node,
                    how,
                    wait_ms: wait.as_millis() as u64,
                    crashes: managed.backoff.crashes(),
                });
            }
        }
    }

    /// Records which nodes have an instance in the runtime's listing, and which have `data` there.
    pub(crate) fn listed(&mut self, labels: &BTreeSet<NodeId>, data: &BTreeSet<NodeId>) {
        // A running node of a lost store is managed too, as a given one.
        let is_own = |label: &NodeId| {
            let managed = self.managed.get(label);
            managed.is_some_and(|managed| managed.record.origin == InstanceOrigin::Registry)
        };
        let unknown = data
            .iter()
            .filter(|label| !is_own(label) && !mutant!(OrphansIgnored));
        self.orphans = Some(unknown.cloned().collect());
        for (label, managed) in &mut self.managed {
            managed.apply(Transition::Listed(labels.contains(label)));
            // That a node runs proves nothing: a copy of the store finds the processes of the living registry, too.
            if !managed.is_running() {
                managed.has_data = labels.contains(label) || data.contains(label);
            }
        }
    }

    /// Drops a removed instance from the store, together with the registered node that it ran.
    pub(crate) fn forget(&mut self, label: &NodeId, node: Option<NodeId>, out: &mut Output) {
        out.persist(Write::Forget {
            managed: label.clone(),
            node,
        });
        self.managed.remove(label);
    }
}
