//! Reconciles the runtime's *listing* of all its instances with the managed nodes on record.
//!
//! A listing shows instances that run, that have exited, and that another tool created. It may also
//! show nodes that only a newer store knows, if this store was restored from a backup.

use std::collections::BTreeSet;

use axolotl_common::NodeId;

use super::{instances::InstanceHandler, revival};
use crate::{
    MAX_NODE_NUMBER, Now,
    kernel::{fleet::lifecycle::ManagedNode, observe::fences, state::KernelState},
    mutant,
    types::{
        effect::EffectCollector,
        instance::{
            CrashCause, Instance, InstanceExit, InstanceOrigin, ListedInstance, StoredManagedNode,
        },
        reason::RemovalReason,
    },
};

/// What this process remembers from one listing of the runtime to the next.
#[derive(Clone, Debug)]
pub(crate) struct RuntimeListingMemory {
    /// Whether the runtime has listed its instances at least once.
    pub(crate) has_runtime_listed_instances: bool,
    /// The highest node number that the store had assigned when this process started.
    pub(crate) highest_node_number_at_start: u64,
    /// The nodes that were managed, or whose data was retained, when this process started. A
    /// delayed call of the previous registry process may still start them.
    nodes_known_at_start: BTreeSet<NodeId>,
    /// The nodes that the last listing showed as exited, although the runtime has reported no exit.
    nodes_with_unconfirmed_exit: BTreeSet<NodeId>,
    /// The nodes whose data the runtime holds, with or without an instance.
    pub(crate) nodes_with_data: BTreeSet<NodeId>,
    /// Whether the runtime creates the nodes of the genesis.
    pub(crate) runtime_creates_genesis_nodes: bool,
}

impl RuntimeListingMemory {
    /// Returns the state before the first listing.
    pub(crate) fn new(state: &KernelState) -> Self {
        let managed = state.managed_nodes.managed().keys();
        let removed_with_data = &state
            .planner_requests_from_features
            .removed_instances_with_data;
        Self {
            has_runtime_listed_instances: false,
            highest_node_number_at_start: state.highest_node_number(),
            nodes_known_at_start: managed.chain(removed_with_data).cloned().collect(),
            nodes_with_unconfirmed_exit: BTreeSet::new(),
            nodes_with_data: BTreeSet::new(),
            runtime_creates_genesis_nodes: false,
        }
    }

    /// Returns since when a newly discovered instance counts as running. Before the first listing
    /// it may be older than this process, and counts from the start of the process.
    pub(crate) fn running_since(&self, now: Now) -> Now {
        if self.has_runtime_listed_instances {
            now
        } else {
            Now::ZERO
        }
    }
}

/// Handles listings of the runtime.
pub(crate) struct RuntimeListingHandler<'a> {
    pub(crate) state: &'a mut KernelState,
    pub(crate) memory: &'a mut RuntimeListingMemory,
    pub(crate) out: &'a mut EffectCollector,
}

impl RuntimeListingHandler<'_> {
    fn instances(&mut self) -> InstanceHandler<'_> {
        InstanceHandler {
            state: self.state,
            out: self.out,
        }
    }

    /// Handles a listing of all instances. Returns the duplicates, which must be stopped.
    ///
    /// `missed_changes` says that the runtime may have failed to report changes before the listing.
    pub(crate) fn observe(
        &mut self,
        listing: Vec<ListedInstance>,
        missed_changes: bool,
    ) -> Vec<Instance> {
        let is_first_listing = !self.memory.has_runtime_listed_instances;
        self.memory.has_runtime_listed_instances = true;
        self.manage_nodes_with_data(&listing, is_first_listing);

        let listed_labels: BTreeSet<NodeId> = listing
            .iter()
            .map(|listed| listed.instance.node.clone())
            .collect();
        let (running, ended): (Vec<ListedInstance>, Vec<ListedInstance>) = listing
            .into_iter()
            .partition(|listed| listed.exit.is_none());

        for listed in &running {
            self.repeat_removal_if_restarted(listed);
        }
        let (running_labels, mut duplicates) = self.observe_running(running);

        if is_first_listing {
            revival::on_first_listing(self.state, &ended, &self.memory.nodes_with_data, self.out);
        }

        let exits = self.observe_ended(ended);
        self.apply_exits(exits, &running_labels, missed_changes);

        self.state
            .managed_nodes
            .note_listing(&listed_labels, &self.memory.nodes_with_data);
        if self.memory.runtime_creates_genesis_nodes {
            self.instances().bootstrap();
        }

        // Stop nothing if the store was restored or adopted, or lacks the genesis of an existing
        // chain. The instances that such a store does not know may be the chain's validators.
        if self.state.store_provenance.is_unconfirmed()
            || fences::existing_chain(self.state).is_some()
        {
            duplicates.clear();
        }
        duplicates
    }

    /// Records the running instances. Returns the labels that have a running instance, and the
    /// instances that should not be running.
    fn observe_running(
        &mut self,
        mut running: Vec<ListedInstance>,
    ) -> (BTreeSet<NodeId>, Vec<Instance>) {
        let now = self.out.input_time.monotonic_now;

        // Put the instances that the store has on record at the front, because only the first
        // instance of each node keeps running. A node can have a second instance when a machine
        // that was cut off comes back.
        running.sort_by_key(|listed| {
            let Instance {
                node,
                runtime_handle: token,
                ..
            } = &listed.instance;
            let managed = self.state.managed_nodes.managed().get(node);
            let on_record = managed.and_then(|managed| managed.record.instance.as_ref());
            on_record.is_none_or(|on_record| on_record.runtime_handle != *token)
        });

        let mut running_labels = BTreeSet::new();
        let mut duplicates = Vec::new();
        for listed in running {
            let label = listed.instance.node.clone();
            let is_unrecorded_registry_node = listed.created_by == InstanceOrigin::Registry
                && !self.state.managed_nodes.managed().contains_key(&label);

            if is_unrecorded_registry_node
                && let Some(number) = label.number()
                && number > self.memory.highest_node_number_at_start
            {
                self.observe_node_of_newer_store(listed, number);
                continue;
            }
            if self.state.managed_nodes.is_stale(&listed) {
                duplicates.push(listed.instance);
                continue;
            }

            // An unrecorded instance with a number that this store assigned belongs to a node that
            // was removed, or to a start that was given up. Stop it, like any second instance of a
            // node.
            let is_first_of_node = running_labels.insert(label);
            if is_first_of_node && !is_unrecorded_registry_node {
                self.instances().on_running(listed, now);
            } else {
                duplicates.push(listed.instance);
            }
        }
        (running_labels, duplicates)
    }

    /// Handles the instances that have exited. Returns, for every managed node, the exit that
    /// applies if none of its instances is running.
    fn observe_ended(&mut self, ended: Vec<ListedInstance>) -> Vec<(NodeId, InstanceExit)> {
        let mut exits: Vec<(NodeId, InstanceExit)> = Vec::new();
        for listed in ended {
            let label = listed.instance.node.clone();
            if self.state.managed_nodes.managed().contains_key(&label) {
                exits.extend(listed.exit.map(|exit| (label, exit)));
            } else if listed.created_by == InstanceOrigin::External {
                self.instances().manage_external_instance(&listed.instance);
            } else if self.state.membership.chain().is_some() {
                // The instance is left over from a removed node. An older copy of the store may
                // never have known that node, and must not assign its number again.
                let number = label.number().unwrap_or_default();
                self.state.managed_nodes.reserve_number(number, self.out);
            }
        }

        // The runtime lists no exit of the other managed nodes. Those of them that do not run are gone.
        for label in self.state.managed_nodes.managed().keys() {
            if !exits.iter().any(|(exited, _)| exited == label) {
                exits.push((label.clone(), InstanceExit::Crash(CrashCause::Gone)));
            }
        }
        exits
    }

    /// Records the exits of the nodes that were believed to be running, and are not.
    ///
    /// Unless the runtime has missed changes, it is about to report such an exit with its true
    /// cause. The exit is then recorded only if the next listing shows it too.
    fn apply_exits(
        &mut self,
        exits: Vec<(NodeId, InstanceExit)>,
        running_labels: &BTreeSet<NodeId>,
        missed_changes: bool,
    ) {
        let mut unconfirmed_exits = BTreeSet::new();
        for (label, exit) in exits {
            let managed = self.state.managed_nodes.managed().get(&label);
            let was_running = managed.is_some_and(ManagedNode::is_running);
            if running_labels.contains(&label) || !was_running {
                continue;
            }

            if missed_changes || self.memory.nodes_with_unconfirmed_exit.contains(&label) {
                self.instances().on_exit(&label, exit);
            } else {
                unconfirmed_exits.insert(label);
            }
        }
        self.memory.nodes_with_unconfirmed_exit = unconfirmed_exits;
    }

    /// Repeats the removal of a node that is running although this store removed it.
    ///
    /// A delayed call of the previous registry process may have started the node with a new volume
    /// and a new key. Only stopping the node would leave both behind.
    fn repeat_removal_if_restarted(&mut self, listed: &ListedInstance) {
        let label = &listed.instance.node;
        let is_stray = listed.created_by == InstanceOrigin::Registry
            && !self.state.managed_nodes.managed().contains_key(label)
            && !self.state.store_provenance.is_unconfirmed()
            && !mutant!(StrayDataLeft);

        if is_stray
            && let Some(number) = label.number()
            && self.memory.nodes_known_at_start.remove(label)
        {
            tracing::warn!(node = %label, "{label} was removed and is running again; repeating the removal");
            let record = StoredManagedNode {
                removal_reason: Some(RemovalReason::Surplus),
                spawn_attempts: listed.instance.spawn_attempt,
                ..StoredManagedNode::new(number, InstanceOrigin::Registry)
            };
            self.state.managed_nodes.put(vec![record], self.out);
        }
    }

    /// Starts to manage the nodes that the chain may need, whose data the runtime holds although
    /// the store has no record of managing them.
    fn manage_nodes_with_data(&mut self, listing: &[ListedInstance], is_first_listing: bool) {
        let state = &mut *self.state;
        if state.membership.chain().is_none() {
            return;
        }

        for label in &self.memory.nodes_with_data {
            let Some(number) = label.number() else {
                continue;
            };
            let is_on_record = state.managed_nodes.managed().contains_key(label)
                || state
                    .planner_requests_from_features
                    .removed_instances_with_data
                    .contains(label);
            if is_on_record || number > MAX_NODE_NUMBER {
                continue;
            }
            state.managed_nodes.reserve_number(number, self.out);

            // A number above all that this store has assigned means that a newer copy of the store
            // created the node. If that node is stopped, it may still be a validator: this store
            // learns only later which seats the newer copy assigned.
            let listed = listing.iter().find(|listed| listed.instance.node == *label);
            let is_left_by_newer_store = is_first_listing
                && number > self.memory.highest_node_number_at_start
                && listed.is_none_or(|listed| listed.exit.is_some());
            let may_be_validator = state.instance_has_or_gets_seat(label)
                || state.store_provenance.is_unconfirmed()
                || is_left_by_newer_store;

            if may_be_validator && !mutant!(DisksNotAdopted) {
                tracing::info!(node = %label, "found the data of {label}; the registry now manages this node");
                let record = StoredManagedNode {
                    instance: listed.map(|listed| listed.instance.clone()),
                    spawn_attempts: listed.map_or(1, |listed| listed.instance.spawn_attempt),
                    ..StoredManagedNode::new(number, InstanceOrigin::Registry)
                };
                state.managed_nodes.put(vec![record], self.out);
            }
        }
    }

    /// Handles a running instance whose number this store never assigned, because the store is an
    /// older copy of the one that created the instance.
    ///
    /// Reserves the number. Starts to manage the node if it is a validator, and otherwise leaves it
    /// alone.
    fn observe_node_of_newer_store(&mut self, listed: ListedInstance, number: u64) {
        let now = self.out.input_time.monotonic_now;
        let instance = &listed.instance;
        self.state.managed_nodes.reserve_number(number, self.out);

        let node = self.state.nodes.all().get(&instance.node);
        let has_seat = node.is_some_and(|node| {
            self.state
                .membership
                .has_or_gets_seat(&node.record.public_key)
        });
        if !has_seat {
            tracing::warn!(
                node = %instance.node,
                "{} is running, but this store has no record of creating it: the store is an older copy; leaving the node alone",
                instance.node
            );
            return;
        }

        let record = StoredManagedNode {
            instance: Some(instance.clone()),
            spawn_attempts: instance.spawn_attempt,
            ..StoredManagedNode::new(number, InstanceOrigin::Registry)
        };
        self.state.managed_nodes.put(vec![record], self.out);
        self.instances().on_running(listed, now);
    }
}
