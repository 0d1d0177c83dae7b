//! Turns the planner's actions into commands for the runtime, and applies the changes that the runtime reports.

use axolotl_common::{
    NodeId,
    registry_api::{Directive, StopReason},
};

use crate::{
    MAX_NODE_NUMBER, Now,
    kernel::{
        fleet::{backoff::Urgency, lifecycle::Managed},
        observe::{archives, fences, refusals, snapshot},
        state::KernelState,
    },
    types::{
        cluster_event::ClusterEvent,
        effect::{Effect, Output},
        instance::{
            Exit, Instance, InstanceOrigin, ListedInstance, ManagedRecord, RuntimeChange,
            RuntimeCommand, SpawnSpec,
        },
        plan::Need,
        reason::{Removal, Stop},
    },
};

/// Starts and stops instances, and records how they end.
pub(crate) struct Instances<'a> {
    pub(crate) state: &'a mut KernelState,
    pub(crate) out: &'a mut Output,
}

impl Instances<'_> {
    /// At the very first start, makes the nodes of the genesis desired.
    pub(crate) fn bootstrap(&mut self) {
        let state = &self.state;
        let is_fresh = state.fleet.managed().is_empty() && state.nodes.all().is_empty();
        if !is_fresh || !fences::may_form(state) {
            return;
        }
        let records = (1..=state.rules.genesis_nodes as u64).map(|number| ManagedRecord {
            leader: number == 1,
            ..ManagedRecord::new(number, InstanceOrigin::Registry)
        });
        self.state.fleet.put(records.collect(), self.out);
    }

    fn put(&mut self, record: ManagedRecord) {
        self.state.fleet.put(vec![record], self.out);
    }

    /// Applies a change. An instance that is new here counts as running `since` this time.
    pub(crate) fn changed(&mut self, change: RuntimeChange, since: Now) {
        let fleet = &self.state.fleet;
        match change {
            RuntimeChange::Started(found) => {
                // The report may be late: it does not cancel a stop.
                let current = fleet.current(&found.instance.node, &found.instance.token);
                if !current.is_some_and(Managed::is_stopping) && !fleet.is_stale(&found) {
                    self.runs(found, since);
                }
            }
            RuntimeChange::Signalled { node, token } => {
                if fleet.current(&node, &token).is_some() {
                    self.state.fleet.signalled(&node, self.out.at.now);
                }
            }
            RuntimeChange::Ended { node, token, exit } => {
                // A listing may have found this exit already.
                if fleet
                    .current(&node, &token)
                    .is_some_and(Managed::is_running)
                {
                    self.ended(&node, exit);
                }
            }
            RuntimeChange::Removed { node, token } => self.vanished(&node, &token),
            RuntimeChange::Blocked { node, token, fault } => {
                if fleet.current(&node, &token).is_some() {
                    self.state.fleet.blocked(&node, fault, self.out.at.now);
                }
            }
            RuntimeChange::Look => {}
        }
    }

    /// Prepares the start of a node; returns `None` when the node should no longer run.
    pub(crate) fn start(
        &mut self,
        label: &NodeId,
        release: Option<String>,
    ) -> Option<RuntimeCommand> {
        let managed = self.state.fleet.managed().get(label)?;
        let is_unwanted =
            self.state.fleet.is_shut_down() || fences::other_chain(self.state).is_some();
        if is_unwanted || managed.is_running() || !managed.is_wanted() {
            return None;
        }
        let record = ManagedRecord {
            generation: managed.record.next_generation(),
            release,
            ..managed.record.clone()
        };
        if record.release != managed.record.release {
            self.state.fleet.forget_crashes(label);
        }
        let instance = record.instance.as_ref();
        let home = instance.and_then(|instance| instance.machine.clone());
        let spec = SpawnSpec {
            node: label.clone(),
            number: record.number,
            generation: record.generation,
            leader: record.leader,
            observer: record.observer,
            archive: record.archive,
            zones: match home {
                Some(_) => Vec::new(),
                None => snapshot::zones_for(self.state, label, self.out.at.now),
            },
            home,
            reserved: self
                .state
                .feature_requests
                .cordon
                .as_ref()
                .map(|one| one.zone.clone()),
            release: record.release.clone(),
        };
        self.put(record);
        Some(RuntimeCommand::Spawn(spec))
    }

    /// Adds a node with the next number.
    pub(crate) fn add(&mut self, why: Need) {
        // The runtime was checked once more after the plan was made.
        if why != Need::Genesis && refusals::of_new_nodes(self.state).is_some() {
            return;
        }
        let archive = match &why {
            Need::Failed { node, .. } | Need::Leaving { node } => archives::is_inherited(
                self.state,
                &snapshot::observe(self.state, self.out.at.now, None),
                node,
            ),
            _ => false,
        };
        // A store from an older backup has learned of validators that it never started, and labels must be unique within a set.
        let seated = self
            .state
            .membership
            .chain()
            .map_or(&[][..], |chain| chain.validators.members());
        let mut number = self.state.max_number() + 1;
        while seated
            .iter()
            .any(|member| member.node_id.number() == Some(number))
        {
            number += 1;
        }
        let record = ManagedRecord {
            archive,
            observer: matches!(why, Need::Observers { .. }),
            ..ManagedRecord::new(number, InstanceOrigin::Registry)
        };
        let node = record.label.clone();
        self.put(record);
        self.out.event(&ClusterEvent::NodeAdded { node, why });
    }

    /// Removes a node; its data stays.
    pub(crate) fn remove(&mut self, label: &NodeId, why: Removal) -> Option<RuntimeCommand> {
        let record = self.state.fleet.managed().get(label)?.record.clone();
        let running = self.state.fleet.stop(label);
        if record.removing.is_none() {
            let node = self.state.nodes.node_run_by(label);
            let has_joined = node.is_some_and(|node| node.live.beat.is_some());
            if running.is_some() && !has_joined {
                self.state.fleet.note_join(false, self.out.at.now);
            }
            let node = label.clone();
            self.out.event(&ClusterEvent::RemovalDecided { node, why });
            self.put(ManagedRecord {
                removing: Some(why),
                ..record
            });
        }
        Some(RuntimeCommand::Remove {
            node: label.clone(),
            running,
        })
    }

    /// Forgets a node that was removed. The history feature tracks its remaining data.
    pub(crate) fn removed(&mut self, label: &NodeId) {
        let number = self.state.max_number();
        self.state.fleet.reserve(number, self.out);
        let node = self.state.nodes.node_run_by(label);
        let node = node.map(|node| node.record.label.clone());
        self.state.fleet.forget(label, node.clone(), self.out);
        if let Some(node) = node {
            self.state.nodes.forget(&node);
        }
        self.out.push(Effect::NotifyStreams);
        let node = label.clone();
        self.out.event(&ClusterEvent::Removed { node });
    }

    /// Stops a node for good that left the validators by the operator's decision: through the runtime, or by
    /// a directive to the node.
    pub(crate) fn dismiss(&mut self, label: &NodeId) -> Option<RuntimeCommand> {
        let node = self.state.nodes.all().get(label)?;
        let Some(managed) = self.state.fleet.managed_of(&node.record) else {
            // Repeated at each plan until the node is gone: a directive may be lost with its stream.
            if node.live.orders.is_empty() {
                let reason = StopReason::TakenOut;
                self.state.nodes.order(label, Directive::Stop { reason });
                self.out.push(Effect::NotifyStreams);
            }
            return None;
        };
        let record = managed.record.clone();
        let name = record.label.clone();
        let node = name.clone();
        self.out.event(&ClusterEvent::TakenOut { node });
        self.put(ManagedRecord {
            stopped: Some(Stop::Drained),
            ..record.clone()
        });
        self.state.fleet.stop(&name);
        record.instance.map(RuntimeCommand::Stop)
    }

    /// Records that an instance was removed.
    fn vanished(&mut self, label: &NodeId, token: &str) {
        let Some(managed) = self.state.fleet.current(label, token) else {
            return;
        };
        if managed.record.removing.is_some() || self.state.fleet.is_shut_down() {
            return;
        }
        if managed.is_running() {
            self.ended(label, Exit::Clean);
        }
        self.state.fleet.note_stop(self.out.at.now);
        self.state.fleet.stopped(label, Stop::Removed, self.out);
    }

    fn has_seat(&self, label: &NodeId) -> bool {
        let node = self.state.nodes.node_run_by(label);
        node.is_some_and(|node| {
            self.state
                .membership
                .has_or_gets_seat(&node.record.public_key)
        })
    }

    /// Records that an instance ended, or could not be started.
    pub(crate) fn ended(&mut self, label: &NodeId, exit: Exit) {
        let is_validator = self.has_seat(label) || self.state.membership.chain().is_none();
        // If this store is a copy, the living registry restarts the node, and must be the faster one.
        let is_own = fences::no_contact(self.state).is_none()
            || self
                .state
                .fleet
                .managed()
                .get(label)
                .is_some_and(|managed| managed.has_data);
        let urgency = match is_validator && is_own {
            true => Urgency::Validator,
            false => Urgency::Learner,
        };
        self.state.nodes.exited(label);
        self.state.fleet.exited(label, exit, urgency, self.out);
    }

    /// Puts an instance on record that another tool created.
    pub(crate) fn meet(&mut self, instance: &Instance) {
        let label = instance.node.clone();
        let number = match label.number() {
            Some(number) if number <= MAX_NODE_NUMBER => number,
            _ => self.state.max_number() + 1,
        };
        self.put(ManagedRecord {
            label,
            instance: Some(instance.clone()),
            ..ManagedRecord::new(number, InstanceOrigin::Given)
        });
    }

    /// Records an instance that runs `since` this time, started by this registry or by others.
    pub(crate) fn runs(&mut self, found: ListedInstance, since: Now) {
        let instance = found.instance;
        let label = instance.node.clone();
        if !self.state.fleet.managed().contains_key(&label) {
            if found.origin == InstanceOrigin::Registry {
                return;
            }
            self.meet(&instance);
        }
        if self.state.fleet.seen(instance, since, self.out) && self.has_seat(&label) {
            let mut all = self.state.fleet.managed().iter();
            let are_others_stopped = all.any(|(other, managed)| {
                managed.record.stopped == Some(Stop::ByHand) && self.has_seat(other)
            });
            self.state
                .fleet
                .note_start(self.out.at.now, are_others_stopped);
        }
    }
}
