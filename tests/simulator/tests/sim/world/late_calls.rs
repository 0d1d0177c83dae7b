//! Calls to the runtime that a paused registry makes after its successor has gone on, and the invariants of their intents.

use std::collections::BTreeSet;

use axolotl_common::NodeId;
use axolotl_registry_core::{
    features::history::types::KeptStep,
    instance::{Instance, InstanceOrigin, RuntimeCommand, StoredManagedNode},
    stored::StoreWrite,
};

use super::{Event, World, fleet::number};
use crate::sim::{failovers::Cue, faults::Fault, invariants::Violation, net::Micros, node::Reply};

/// What replicas have ordered, and the faults that wait for it.
#[derive(Default)]
pub(super) struct LateCalls {
    pub(super) cues: Vec<(Cue, Vec<(Micros, Fault)>)>,
    /// Nodes whose removal a replica has passed to the runtime, or still may.
    doomed: BTreeSet<NodeId>,
    /// Removed nodes that the predecessor of the active replica has started again.
    pub(super) strays: BTreeSet<usize>,
}

fn cue_of(call: &RuntimeCommand) -> Cue {
    match call {
        RuntimeCommand::Spawn(_) => Cue::Spawn,
        RuntimeCommand::Stop(_) => Cue::Stop,
        RuntimeCommand::Remove { .. } => Cue::Remove,
        RuntimeCommand::DestroyKey(_) => Cue::DestroyKey,
        RuntimeCommand::Erase(_) => Cue::Erase,
    }
}

fn generation(record: &StoredManagedNode) -> Option<u64> {
    record
        .instance
        .as_ref()
        .map(|instance| instance.spawn_attempt)
}

impl World {
    /// Starts the faults that wait for a cue.
    fn give_cue(&mut self, cue: Cue) -> Result<(), Violation> {
        let cues = &mut self.late_calls.cues;
        let place = cues.iter().position(|(awaited, _)| *awaited == cue);
        for (delay, fault) in place.map(|place| cues.remove(place).1).unwrap_or_default() {
            match delay {
                0 => self.fault(fault)?,
                _ => self.after(delay, Event::Fault(fault)),
            }
        }
        Ok(())
    }

    /// Returns whether a process is paused between the check of its guards and this call.
    pub(super) fn is_held_back(
        &mut self,
        which: Reply,
        call: &RuntimeCommand,
    ) -> Result<bool, Violation> {
        self.give_cue(cue_of(call))?;
        Ok(self.hold_call(which, call))
    }

    /// Makes the call of a process that has woken.
    pub(super) fn call_late(
        &mut self,
        which: Reply,
        call: RuntimeCommand,
    ) -> Result<(), Violation> {
        self.count(format!("late call: {:?}", cue_of(&call)));
        if let RuntimeCommand::Spawn(spec) = &call
            && self.takes(which.slot, &call)
            && self.machine.removed.remove(&number(&spec.node))
        {
            // A runtime does not know that the label is used up.
            self.machine.retained.remove(&number(&spec.node));
            if self.lives == which.life + 1 {
                self.late_calls.strays.insert(number(&spec.node));
            }
        }
        self.command(which, call)
    }

    /// Checks that the store holds the intent behind a destructive call.
    pub(super) fn check_call(
        &mut self,
        which: Reply,
        call: &RuntimeCommand,
    ) -> Result<(), Violation> {
        let Some(store) = self.process(which).map(|process| process.store) else {
            return Ok(());
        };
        let stored = &self.stores[store].stored;
        let ordered = |node| {
            stored
                .removed_nodes_kept_data
                .get(node)
                .and_then(|data| data.ordered_step)
        };
        let is_stored = match call {
            RuntimeCommand::Spawn(_) | RuntimeCommand::Stop(_) => true,
            RuntimeCommand::Remove { node, .. } => {
                let doomed = self.setup.plan.replicated.then(|| node.clone());
                self.late_calls.doomed.extend(doomed);
                stored.managed_nodes[node].removal_reason.is_some()
            }
            RuntimeCommand::DestroyKey(node) => ordered(node) == Some(KeptStep::DestroyKey),
            RuntimeCommand::Erase(node) => ordered(node) == Some(KeptStep::Erase),
        };
        match is_stored {
            true => Ok(()),
            false => self.broken("intents", format!("the store does not know of {call:?}")),
        }
    }

    /// Checks a write: data is given up only where it is not needed, no doomed node gets a seat, and no late start undoes a stop.
    pub(super) fn check_intents(
        &mut self,
        which: Reply,
        store: usize,
        write: &StoreWrite,
    ) -> Result<(), Violation> {
        let stored = &self.stores[store].stored;
        match write {
            StoreWrite::RetainedData(data)
                if data.ordered_step
                    > stored
                        .removed_nodes_kept_data
                        .get(&data.node)
                        .and_then(|old| old.ordered_step) =>
            {
                // Data without a key is no survivor, and may make room for the nodes of a recovery.
                if !(self.is_crowded() && (data.is_key_destroyed || !data.was_validator)) {
                    self.check_closed(which, &data.node)?;
                }
                match data.ordered_step {
                    Some(KeptStep::Erase) => self.check_copies(&data.node),
                    _ => Ok(()),
                }
            }
            StoreWrite::Record { signed, .. } | StoreWrite::RecoveryRecord { signed, .. } => {
                let mut members = signed.record.members.iter().map(|member| &member.node_id);
                match members.find(|node| self.late_calls.doomed.contains(*node)) {
                    Some(node) => {
                        self.broken("doomed", format!("{node} is removed, and gets a seat"))
                    }
                    None => Ok(()),
                }
            }
            StoreWrite::ManagedNodes(records) if self.setup.plan.replicated => {
                let is_revived = |new: &&StoredManagedNode| {
                    stored.managed_nodes.get(&new.label).is_some_and(|old| {
                        // Compose containers have no generations: their late start is one by hand.
                        old.created_by == InstanceOrigin::Registry
                            && old.deliberate_stop.is_some()
                            && new.deliberate_stop.is_none()
                            && generation(new) < generation(old)
                    })
                };
                match records.iter().find(is_revived) {
                    Some(record) => {
                        let what = format!("an earlier start undoes the stop of {}", record.label);
                        self.broken("generations", what)
                    }
                    None => Ok(()),
                }
            }
            StoreWrite::Statement(_) if stored.seal_statements.len() == 1 => {
                self.give_cue(Cue::Draft)
            }
            _ => Ok(()),
        }
    }

    /// Checks that an unexpected instance that was stopped leaves no data that nobody knows of.
    pub(super) fn check_double(&mut self, double: &Instance) -> Result<(), Violation> {
        let (node, stored) = (number(&double.node), &self.stores[0].stored);
        // What a person starts there later is no instance of an earlier generation.
        let recorded = stored.managed_nodes.get(&double.node).and_then(generation);
        if let Some((hosted, recorded)) = self.machine.hosted.get_mut(&node).zip(recorded) {
            hosted.generation = hosted.generation.max(recorded);
        }
        let is_known =
            recorded.is_some() || stored.removed_nodes_kept_data.contains_key(&double.node);
        self.count("unexpected instance stopped");
        match self.late_calls.strays.contains(&node) && !is_known {
            true => self.broken("strays", format!("the data of {} stays", double.node)),
            false => Ok(()),
        }
    }
}
