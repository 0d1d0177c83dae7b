//! Turns the planner's actions into commands for the runtime, and applies the changes that the
//! runtime reports.
//!
//! An *instance* is the process or container that runs a managed node. Its *token* identifies it to
//! the runtime, and tells reports about the current instance from those about earlier ones.

use axolotl_common::{
    NodeId,
    registry_api::{Directive, StopReason},
    sim_assert,
};

use crate::{
    MAX_NODE_NUMBER, Now,
    kernel::{
        fleet::{backoff::RestartUrgency, lifecycle::ManagedNode},
        observe::{access, archives, fences, refusals, snapshot},
        state::KernelState,
    },
    types::{
        cluster_event::ClusterEvent,
        effect::{Effect, EffectCollector},
        instance::{
            Instance, InstanceExit, InstanceOrigin, ListedInstance, RuntimeChange, RuntimeCommand,
            SpawnSpec, StoredManagedNode,
        },
        node::NodeRecord,
        plan::SpawnReason,
        reason::{DeliberateStop, RemovalReason},
        stored::StoreWrite,
    },
};

/// Starts and stops instances, and records their exits.
pub(crate) struct InstanceHandler<'a> {
    pub(crate) state: &'a mut KernelState,
    pub(crate) out: &'a mut EffectCollector,
}

impl InstanceHandler<'_> {
    /// Records the nodes of the genesis as managed, so that the planner starts them. Does nothing
    /// unless the store is new, and there is no sign of an existing chain.
    pub(crate) fn bootstrap(&mut self) {
        let state = &self.state;
        let is_store_empty =
            state.managed_nodes.managed().is_empty() && state.nodes.all().is_empty();
        if !is_store_empty || !fences::may_form(state) {
            return;
        }

        let records = (1..=state.rules.genesis_node_count as u64).map(|number| StoredManagedNode {
            is_first_genesis_validator: number == 1,
            ..StoredManagedNode::new(number, InstanceOrigin::Registry)
        });
        self.state.managed_nodes.put(records.collect(), self.out);
    }

    fn store_record(&mut self, record: StoredManagedNode) {
        self.state.managed_nodes.put(vec![record], self.out);
    }

    /// Applies a change that the runtime reports. An instance that has started counts as running
    /// from `running_since`.
    pub(crate) fn on_runtime_change(&mut self, change: RuntimeChange, running_since: Now) {
        let fleet = &self.state.managed_nodes;
        match change {
            RuntimeChange::Started(listed) => {
                // The report of a start may arrive late, and must not cancel a stop in progress.
                let is_stopping = fleet
                    .managed_with_token(&listed.instance.node, &listed.instance.runtime_handle)
                    .is_some_and(ManagedNode::is_stopping);
                if !is_stopping && !fleet.is_stale(&listed) {
                    self.on_running(listed, running_since);
                }
            }
            RuntimeChange::Signalled {
                node,
                runtime_handle: token,
            } => {
                if fleet.managed_with_token(&node, &token).is_some() {
                    self.state
                        .managed_nodes
                        .note_signalled(&node, self.out.input_time.monotonic_now);
                }
            }
            RuntimeChange::Ended {
                node,
                runtime_handle: token,
                exit,
            } => {
                // Do not count the exit twice if a listing has already shown it.
                let is_running = fleet
                    .managed_with_token(&node, &token)
                    .is_some_and(ManagedNode::is_running);
                if is_running {
                    self.on_exit(&node, exit);
                }
            }
            RuntimeChange::Removed {
                node,
                runtime_handle: token,
            } => self.on_instance_deleted(&node, &token),
            RuntimeChange::Blocked {
                node,
                runtime_handle: token,
                fault,
            } => {
                if fleet.managed_with_token(&node, &token).is_some() {
                    self.state.managed_nodes.note_blocked(
                        &node,
                        fault,
                        self.out.input_time.monotonic_now,
                    );
                }
            }
            RuntimeChange::Relist => {}
        }
    }

    /// Stores the next start of a node, and returns the command for it. Returns `None` if the node
    /// is already running, or should no longer run.
    pub(crate) fn start(
        &mut self,
        label: &NodeId,
        release: Option<String>,
    ) -> Option<RuntimeCommand> {
        let managed = self.state.managed_nodes.managed().get(label)?;
        let are_starts_forbidden =
            self.state.managed_nodes.is_shut_down() || fences::existing_chain(self.state).is_some();
        if are_starts_forbidden || managed.is_running() || !managed.should_run() {
            return None;
        }

        let record = StoredManagedNode {
            spawn_attempts: managed.record.next_generation(),
            last_started_release: release,
            ..managed.record.clone()
        };
        if record.last_started_release != managed.record.last_started_release {
            self.state.managed_nodes.forget_crashes(label);
        }

        // A node that has run before must return to the machine with its data. Preferred zones are
        // computed only for a node that has no such machine.
        let last_instance = record.instance.as_ref();
        let home_machine = last_instance.and_then(|instance| instance.machine.clone());
        let zones = if home_machine.is_some() {
            Vec::new()
        } else {
            snapshot::zones_for_first_start(self.state, label, self.out.input_time.monotonic_now)
        };
        let cordon = self
            .state
            .planner_requests_from_features
            .zone_cordon
            .as_ref();

        let spec = SpawnSpec {
            node: label.clone(),
            node_number: record.node_number,
            spawn_attempt: record.spawn_attempts,
            is_first_genesis_validator: record.is_first_genesis_validator,
            is_observer: record.is_observer,
            is_archive_node: record.is_archive_node,
            preferred_zones: zones,
            machine_with_node_data: home_machine,
            zone_under_maintenance: cordon.map(|cordon| cordon.zone.clone()),
            program_path_or_image: record.last_started_release.clone(),
        };
        self.store_record(record);
        Some(RuntimeCommand::Spawn(spec))
    }

    /// Adds a managed node with the next unused number. A later plan starts it.
    pub(crate) fn add(&mut self, need: SpawnReason) {
        // The runtime's check of whether it can start new nodes may have failed since the plan was
        // made. Add no node then, unless it is for the genesis.
        if need != SpawnReason::Genesis && refusals::new_node_refusal(self.state).is_some() {
            return;
        }

        // The replacement of an archive node may have to be an archive node too.
        let archive = match &need {
            SpawnReason::Failed { node, .. } | SpawnReason::Leaving { node } => {
                let observed =
                    snapshot::observe(self.state, self.out.input_time.monotonic_now, None);
                archives::needs_archive_replacement(self.state, &observed, node)
            }
            _ => false,
        };

        let record = StoredManagedNode {
            is_archive_node: archive,
            is_observer: matches!(need, SpawnReason::Observers { .. }),
            ..StoredManagedNode::new(self.state.next_node_number(), InstanceOrigin::Registry)
        };
        let node = record.label.clone();
        self.store_record(record);
        self.out.event(&ClusterEvent::NodeAdded { node, why: need });
    }

    /// Stores the decision to remove a node, and returns the command for it. The node's data stays.
    pub(crate) fn remove(
        &mut self,
        label: &NodeId,
        reason: RemovalReason,
    ) -> Option<RuntimeCommand> {
        let record = self
            .state
            .managed_nodes
            .managed()
            .get(label)?
            .record
            .clone();
        let running = self.state.managed_nodes.mark_stopping(label);

        // If the decision is already stored, only the command is repeated.
        if record.removal_reason.is_none() {
            // A node that runs but has sent no heartbeat has failed to join. Record that failure,
            // so that the registry waits before it adds another node.
            let node = self.state.nodes.node_run_by(label);
            let has_joined = node.is_some_and(|node| node.volatile.last_heartbeat.is_some());
            if running.is_some() && !has_joined {
                self.state
                    .managed_nodes
                    .note_join(false, self.out.input_time.monotonic_now);
            }

            self.out.event(&ClusterEvent::RemovalDecided {
                node: label.clone(),
                why: reason,
            });
            self.store_record(StoredManagedNode {
                removal_reason: Some(reason),
                ..record
            });
        }

        Some(RuntimeCommand::Remove {
            node: label.clone(),
            instance_to_stop: running,
        })
    }

    /// Forgets a node whose removal is complete. The history feature tracks its remaining data.
    pub(crate) fn on_removal_complete(&mut self, label: &NodeId) {
        // Store the highest number before the node's records are deleted, so that no number is
        // assigned twice.
        let highest_number = self.state.highest_node_number();
        self.state
            .managed_nodes
            .reserve_number(highest_number, self.out);

        // Detach a record that must outlive the instance, in case a copy of its key turns up.
        if let Some(node) = self.state.nodes.node_run_by(label)
            && access::is_kept_out_by_record(self.state, &node.record)
        {
            let record = NodeRecord {
                instance_label: None,
                ..node.record.clone()
            };
            self.state.nodes.put(record, self.out);
        }

        // The node's label may differ from `label`, which names its instance: after a wipe of its
        // data, a node registers with a new key and gets a new label.
        let node_label = self
            .state
            .nodes
            .node_run_by(label)
            .map(|node| node.record.label.clone());
        self.state
            .managed_nodes
            .forget(label, node_label.clone(), self.out);
        if let Some(node_label) = node_label {
            self.state.nodes.forget(&node_label);
        }

        self.out.push(Effect::NotifyStreams);
        self.out.event(&ClusterEvent::Removed {
            node: label.clone(),
        });
    }

    /// Drops the record of a stopped node. If the node is managed, only decides on the removal of
    /// its instance, which the next plan carries out.
    pub(crate) fn expire(&mut self, label: &NodeId) {
        let Some(node) = self.state.nodes.all().get(label) else {
            return;
        };
        sim_assert!(
            !self
                .state
                .membership
                .has_or_gets_seat(&node.record.public_key),
            "no validator expires"
        );

        if let Some(managed) = self.state.managed_nodes.managed_of(&node.record) {
            let instance = managed.record.label.clone();
            self.remove(&instance, RemovalReason::Stopped(DeliberateStop::Drained));
            return;
        }

        let number = node.record.node_number;
        self.state.managed_nodes.reserve_number(number, self.out);
        self.out.persist(StoreWrite::ExpireNode(label.clone()));
        self.state.nodes.forget(label);

        self.out.push(Effect::NotifyStreams);
        self.out.event(&ClusterEvent::Removed {
            node: label.clone(),
        });
    }

    /// Stops a node that the operator has taken out of the validator set. A managed node is stopped
    /// through the runtime and not restarted. Any other node gets a directive to stop.
    pub(crate) fn stop_drained_node(&mut self, label: &NodeId) -> Option<RuntimeCommand> {
        let node = self.state.nodes.all().get(label)?;
        let Some(managed) = self.state.managed_nodes.managed_of(&node.record) else {
            // The planner calls this again until the node is gone. Queue the directive each time,
            // unless the queue is still occupied, because a broken stream loses directives.
            if node.volatile.queued_directives.is_empty() {
                let reason = StopReason::TakenOut;
                self.state
                    .nodes
                    .queue_directive(label, Directive::Stop { reason });
                self.out.push(Effect::NotifyStreams);
            }
            return None;
        };

        let record = managed.record.clone();
        self.out.event(&ClusterEvent::TakenOut {
            node: record.label.clone(),
        });
        self.store_record(StoredManagedNode {
            deliberate_stop: Some(DeliberateStop::Drained),
            ..record.clone()
        });
        self.state.managed_nodes.mark_stopping(&record.label);
        record.instance.map(RuntimeCommand::Stop)
    }

    /// Handles the deletion of an instance. Unless the registry is removing the node or shutting
    /// down, the deletion counts as a deliberate stop by an operator.
    fn on_instance_deleted(&mut self, label: &NodeId, token: &str) {
        let Some(managed) = self.state.managed_nodes.managed_with_token(label, token) else {
            return;
        };
        if managed.record.removal_reason.is_some() || self.state.managed_nodes.is_shut_down() {
            return;
        }

        if managed.is_running() {
            self.on_exit(label, InstanceExit::Clean);
        }
        self.state
            .managed_nodes
            .note_stop(self.out.input_time.monotonic_now);
        self.state
            .managed_nodes
            .store_deliberate_stop(label, DeliberateStop::Removed, self.out);
    }

    /// Returns whether the node that an instance runs has a seat, or gets one by a signed record.
    fn has_seat(&self, instance: &NodeId) -> bool {
        let node = self.state.nodes.node_run_by(instance);
        node.is_some_and(|node| {
            self.state
                .membership
                .has_or_gets_seat(&node.record.public_key)
        })
    }

    /// Records that an instance exited, or could not be started.
    pub(crate) fn on_exit(&mut self, label: &NodeId, exit: InstanceExit) {
        let is_validator = self.has_seat(label) || self.state.membership.chain().is_none();

        // If too few validators call this registry and the node's data is not known to be here,
        // this store may be a copy of another registry's. Use the slower back-off then, so that the
        // other registry restarts its node first.
        let managed = self.state.managed_nodes.managed().get(label);
        let has_data = managed.is_some_and(|managed| managed.has_data);
        let is_own_node = fences::missing_contact(self.state).is_none() || has_data;
        let urgency = if is_validator && is_own_node {
            RestartUrgency::Validator
        } else {
            RestartUrgency::Learner
        };

        self.state.nodes.note_exit(label);
        self.state
            .managed_nodes
            .note_exit(label, exit, urgency, self.out);
    }

    /// Starts to manage an instance that another tool created.
    pub(crate) fn manage_external_instance(&mut self, instance: &Instance) {
        sim_assert!(
            !self
                .state
                .managed_nodes
                .managed()
                .contains_key(&instance.node),
            "a new managed record overwrites no existing one"
        );

        let label = instance.node.clone();
        let number = match label.number() {
            Some(number) if number <= MAX_NODE_NUMBER => number,
            _ => self.state.next_node_number(),
        };
        self.store_record(StoredManagedNode {
            label,
            instance: Some(instance.clone()),
            ..StoredManagedNode::new(number, InstanceOrigin::External)
        });
    }

    /// Records that an instance is running, whether or not this registry started it.
    pub(crate) fn on_running(&mut self, listed: ListedInstance, running_since: Now) {
        let instance = listed.instance;
        let label = instance.node.clone();

        if !self.state.managed_nodes.managed().contains_key(&label) {
            // The store has no record of this instance. If a registry created it, leave it to the
            // next full listing of the runtime's instances, which decides whether to keep it.
            if listed.created_by == InstanceOrigin::Registry {
                return;
            }
            self.manage_external_instance(&instance);
        }

        // An operator who starts one stopped validator may be about to start the others, so pause
        // replacements.
        let was_started_by_hand =
            self.state
                .managed_nodes
                .note_running(instance, running_since, self.out);
        if was_started_by_hand && self.has_seat(&label) {
            let are_others_stopped =
                self.state
                    .managed_nodes
                    .managed()
                    .iter()
                    .any(|(other, managed)| {
                        managed.record.deliberate_stop == Some(DeliberateStop::ByHand)
                            && self.has_seat(other)
                    });
            self.state
                .managed_nodes
                .note_start(self.out.input_time.monotonic_now, are_others_stopped);
        }
    }
}
