//! Compares the instances of the runtime with those on record: instances that run, that ended, and that
//! others created.

use std::collections::BTreeSet;

use axolotl_common::NodeId;

use super::{instances::Instances, revival};
use crate::{
    MAX_NODE_NUMBER, Now,
    kernel::{fleet::lifecycle::Managed, observe::fences, state::KernelState},
    mutant,
    types::{
        effect::Output,
        instance::{Crash, Exit, Instance, InstanceOrigin, ListedInstance, ManagedRecord},
        reason::Removal,
    },
};

/// Results of earlier listings of the runtime.
#[derive(Clone, Debug)]
pub(crate) struct Sightings {
    /// Whether the runtime has listed its instances once.
    pub(crate) looked: bool,
    /// Highest number of a node that the store had assigned when this process started.
    pub(crate) given: u64,
    /// Nodes that were managed or had kept data then: a predecessor may still start them.
    inherited: BTreeSet<NodeId>,
    /// Nodes whose instance had ended at the last listing, without a reported change so far.
    suspects: BTreeSet<NodeId>,
    /// Nodes whose data the runtime holds, with or without an instance.
    pub(crate) data: BTreeSet<NodeId>,
    /// Whether the runtime creates the nodes of the genesis.
    pub(crate) makes_genesis_nodes: bool,
}

impl Sightings {
    /// Returns the state before the first listing.
    pub(crate) fn new(state: &KernelState) -> Self {
        let (managed, kept) = (state.fleet.managed(), &state.feature_requests.removed);
        Self {
            looked: false,
            given: state.max_number(),
            inherited: managed.keys().chain(kept).cloned().collect(),
            suspects: BTreeSet::new(),
            data: BTreeSet::new(),
            makes_genesis_nodes: false,
        }
    }

    /// Returns since when an instance that is found now counts as running; one from before this process
    /// counts from the start of the process.
    pub(crate) fn since(&self, now: Now) -> Now {
        if self.looked { now } else { Now::ZERO }
    }
}

/// Handles listings of the runtime.
pub(crate) struct Inventory<'a> {
    pub(crate) state: &'a mut KernelState,
    pub(crate) sightings: &'a mut Sightings,
    pub(crate) out: &'a mut Output,
}

impl Inventory<'_> {
    fn instances(&mut self) -> Instances<'_> {
        Instances {
            state: self.state,
            out: self.out,
        }
    }

    /// Handles a listing of all instances. Returns the duplicates, which must be stopped.
    ///
    /// An end that was `missed` counts as it is found. Otherwise the runtime will report the change together
    /// with its true cause; the end counts only when the next listing finds it too.
    pub(crate) fn observe(&mut self, found: Vec<ListedInstance>, missed: bool) -> Vec<Instance> {
        let is_first = !std::mem::replace(&mut self.sightings.looked, true);
        let now = self.out.at.now;
        self.take_charge(&found, is_first);
        let there: BTreeSet<NodeId> = found.iter().map(|f| f.instance.node.clone()).collect();
        let (mut running, ended): (Vec<ListedInstance>, Vec<ListedInstance>) =
            found.into_iter().partition(|found| found.ended.is_none());
        running.iter().for_each(|found| self.remove_again(found));
        // Of two instances of a node, the one on record goes on: the other may come back with a machine that was cut off.
        running.sort_by_key(|found| {
            let Instance { node, token, .. } = &found.instance;
            let managed = self.state.fleet.managed().get(node);
            let known = managed.and_then(|managed| managed.record.instance.as_ref());
            known.is_none_or(|known| known.token != *token)
        });
        let (mut doubles, mut runs) = (Vec::new(), BTreeSet::new());
        for found in running {
            let label = found.instance.node.clone();
            let is_known = self.state.fleet.managed().contains_key(&label);
            let number = label
                .number()
                .filter(|_| found.origin == InstanceOrigin::Registry);
            let of_newer = number.filter(|number| !is_known && *number > self.sightings.given);
            // An instance of the registry that is not on record: removed already, or of a start that was
            // given up.
            if let Some(number) = of_newer {
                self.of_newer_store(found, number);
            } else if self.state.fleet.is_stale(&found)
                || !runs.insert(label)
                || (!is_known && found.origin == InstanceOrigin::Registry)
            {
                doubles.push(found.instance);
            } else {
                self.instances().runs(found, now);
            }
        }
        if is_first {
            revival::look_back(self.state, &ended, &self.sightings.data, self.out);
        }
        let mut ends: Vec<(NodeId, Exit)> = Vec::new();
        for found in ended {
            let label = found.instance.node.clone();
            match (self.state.fleet.managed().get(&label), found.ended) {
                (Some(_), Some(exit)) => ends.push((label, exit)),
                (None, _) if found.origin == InstanceOrigin::Given => {
                    self.instances().meet(&found.instance);
                }
                // Data of a removed node, which an older copy of the store knows nothing of.
                (None, _) if self.state.membership.chain().is_some() => {
                    self.state
                        .fleet
                        .reserve(label.number().unwrap_or_default(), self.out);
                }
                _ => {}
            }
        }
        // Instances that ran, and of which nothing is left.
        for label in self.state.fleet.managed().keys() {
            if !ends.iter().any(|(ended, _)| ended == label) {
                let exit = Exit::Crash(Crash::Gone);
                ends.push((label.clone(), exit));
            }
        }
        let mut suspects = BTreeSet::new();
        for (label, exit) in ends {
            let managed = self.state.fleet.managed().get(&label);
            let ran = managed.is_some_and(Managed::is_running);
            if runs.contains(&label) || !ran {
                continue;
            }
            if missed || self.sightings.suspects.contains(&label) {
                self.instances().ended(&label, exit);
            } else {
                suspects.insert(label);
            }
        }
        self.sightings.suspects = suspects;
        self.state.fleet.listed(&there, &self.sightings.data);
        if self.sightings.makes_genesis_nodes {
            self.instances().bootstrap();
        }
        // What such a store does not know may well be the chain.
        if self.state.provenance.is_unconfirmed() || fences::other_chain(self.state).is_some() {
            doubles.clear();
        }
        doubles
    }

    /// Repeats the removal of a node that runs although this store removed it. A predecessor's late start may have given it a new
    /// volume and a new key, which a mere stop would leave behind.
    fn remove_again(&mut self, found: &ListedInstance) {
        let label = &found.instance.node;
        let is_stray = found.origin == InstanceOrigin::Registry
            && !self.state.fleet.managed().contains_key(label)
            && !self.state.provenance.is_unconfirmed()
            && !mutant!(StrayDataLeft);
        if let Some(number) = label.number().filter(|_| is_stray)
            && self.sightings.inherited.remove(label)
        {
            tracing::warn!(node = %label, "{label} was removed and is running again; repeating the removal");
            let record = ManagedRecord {
                removing: Some(Removal::Surplus),
                generation: found.instance.generation,
                ..ManagedRecord::new(number, InstanceOrigin::Registry)
            };
            self.state.fleet.put(vec![record], self.out);
        }
    }

    /// Puts nodes on record whose data is here and that the chain may need, although this store does not manage them.
    fn take_charge(&mut self, found: &[ListedInstance], is_first: bool) {
        let state = &mut *self.state;
        if state.membership.chain().is_none() {
            return;
        }
        for label in &self.sightings.data {
            let is_known = state.fleet.managed().contains_key(label)
                || state.feature_requests.removed.contains(label);
            let Some(number) = label
                .number()
                .filter(|number| !is_known && *number <= MAX_NODE_NUMBER)
            else {
                continue;
            };
            state.fleet.reserve(number, self.out);
            let found = found.iter().find(|found| found.instance.node == *label);
            // A newer store created the node, and nobody has started it since. Which seats that store gave out is learned later.
            let is_left = is_first
                && number > self.sightings.given
                && found.is_none_or(|found| found.ended.is_some());
            if (state.is_member(label) || state.provenance.is_unconfirmed() || is_left)
                && !mutant!(DisksNotAdopted)
            {
                tracing::info!(node = %label, "found the data of {label}; the registry now manages this node");
                let record = ManagedRecord {
                    instance: found.map(|found| found.instance.clone()),
                    generation: found.map_or(1, |found| found.instance.generation),
                    ..ManagedRecord::new(number, InstanceOrigin::Registry)
                };
                state.fleet.put(vec![record], self.out);
            }
        }
    }

    /// Handles an instance whose number this store never assigned: a newer store created it, of which this
    /// one is an older copy. The number is not assigned again. A validator is put on record, others are left
    /// alone.
    fn of_newer_store(&mut self, found: ListedInstance, number: u64) {
        let now = self.out.at.now;
        let instance = &found.instance;
        self.state.fleet.reserve(number, self.out);
        let node = self.state.nodes.all().get(&instance.node);
        let key = node.map(|node| node.record.public_key);
        if key.is_some_and(|key| self.state.membership.has_or_gets_seat(&key)) {
            let record = ManagedRecord {
                instance: Some(instance.clone()),
                generation: instance.generation,
                ..ManagedRecord::new(number, InstanceOrigin::Registry)
            };
            self.state.fleet.put(vec![record], self.out);
            self.instances().runs(found, now);
            return;
        }
        tracing::warn!(
            node = %instance.node,
            "{} is running, but this store has no record of creating it: the store is an older copy; leaving the node alone",
            instance.node
        );
    }
}
