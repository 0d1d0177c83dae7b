//! What the runtime reports: its capabilities, its instances, and the results of commands.
//!
//! The commands themselves come from [`super::reconciler`].

use axolotl_common::{NodeId, registry_api::Notice};

use super::RegistryCore;
use crate::{
    Now,
    features::{
        history::{expiry, volumes},
        upgrades::setting::{self, ReleaseSetting},
    },
    kernel::{
        handlers::inventory::RuntimeListingHandler, membership::disruption::DisruptionBudget,
    },
    types::{
        call::CallError,
        cluster_event::ClusterEvent,
        disks::{DiskEvent, VolumeToExpand},
        effect::{ClockReadings, Effect, InputOutcome},
        instance::{
            CrashCause, Instance, InstanceExit, ListedInstance, RuntimeCapabilities, RuntimeChange,
        },
    },
};

/// The reports of the runtime. [`RegistryCore::runtime`] returns this handle.
#[derive(Debug)]
pub struct RuntimeInputs<'a> {
    pub(super) core: &'a mut RegistryCore,
}

impl RuntimeInputs<'_> {
    /// Records what the runtime can do. The runtime need not have answered a call yet.
    pub fn set_capabilities(
        &mut self,
        at: ClockReadings,
        runtime: RuntimeCapabilities,
    ) -> InputOutcome<()> {
        self.core.turn(at, |core, _| {
            if runtime.starts_nodes {
                core.cluster.kernel.managed_nodes.enable_runtime();
                core.runtime_listing_memory.runtime_creates_genesis_nodes =
                    runtime.creates_genesis_nodes;
            }
        })
    }

    /// Records the fault of the runtime, or that there is none. Only a change of its code is an
    /// event.
    pub fn set_fault(&mut self, at: ClockReadings, fault: Option<Notice>) -> InputOutcome<()> {
        self.core.turn(at, |core, out| {
            let code = fault.as_ref().map(|fault| &fault.code);
            let previous_code = core.runtime_fault.as_ref().map(|fault| &fault.code);
            if code != previous_code {
                out.event(&match fault.clone() {
                    Some(fault) => ClusterEvent::RuntimeFailed { fault },
                    None => ClusterEvent::RuntimeReturned,
                });
            }

            core.runtime_fault = fault;
        })
    }

    /// Records why the runtime could not start a new node now, or that it could.
    pub fn preflight_checked(
        &mut self,
        at: ClockReadings,
        fault: Option<Notice>,
    ) -> InputOutcome<()> {
        self.core.turn(at, |core, _| {
            core.cluster
                .kernel
                .managed_nodes
                .note_preflight(fault, at.monotonic_now);
        })
    }

    /// Records the release that the deployment declares, and starts an upgrade if it has changed.
    pub fn declare_release(
        &mut self,
        at: ClockReadings,
        declared: ReleaseSetting,
    ) -> InputOutcome<()> {
        self.core.turn(at, |core, out| {
            setting::follow(&mut core.upgrader(out), declared);
        })
    }

    /// Records the nodes whose data the runtime holds. The list takes effect with the next
    /// [listing](Self::observe_instances).
    pub fn set_nodes_with_data(&mut self, labels: Vec<NodeId>) {
        self.core.runtime_listing_memory.nodes_with_data = labels.into_iter().collect();
    }

    /// Handles a listing of all instances. Returns the duplicates, which must be stopped.
    ///
    /// If `has_missed_changes` is set, an exit counts as soon as a listing shows it. Otherwise the
    /// runtime will report the exit with its true cause, so it counts only when the next listing
    /// shows it too.
    pub fn observe_instances(
        &mut self,
        at: ClockReadings,
        listing: Vec<ListedInstance>,
        has_missed_changes: bool,
    ) -> InputOutcome<Result<Vec<Instance>, CallError>> {
        self.core.turn(at, |core, out| {
            let mut inventory = RuntimeListingHandler {
                state: &mut core.cluster.kernel,
                memory: &mut core.runtime_listing_memory,
                out,
            };
            let duplicates = inventory.observe(listing, has_missed_changes);

            core.registrar(out).form_genesis_if_ready()?;
            Ok(duplicates)
        })
    }

    /// Handles the change of one instance.
    pub fn instance_changed(
        &mut self,
        at: ClockReadings,
        change: RuntimeChange,
    ) -> InputOutcome<()> {
        self.core.turn(at, |core, out| {
            let since = core.runtime_listing_memory.running_since(at.monotonic_now);
            core.instances(out).on_runtime_change(change, since);
        })
    }

    /// Records that the runtime completed
    /// [`Command::Spawn`](crate::instance::RuntimeCommand::Spawn).
    pub fn spawned(&mut self, at: ClockReadings, instance: Instance) -> InputOutcome<()> {
        self.core.turn(at, |core, out| {
            core.cluster
                .kernel
                .managed_nodes
                .note_spawned(instance, out);
        })
    }

    /// Records that the runtime could not start a node. The start is retried with a growing
    /// back-off.
    pub fn spawn_failed(
        &mut self,
        at: ClockReadings,
        label: &NodeId,
        fault: Notice,
    ) -> InputOutcome<()> {
        self.core.turn(at, |core, out| {
            let crash = CrashCause::StartFailed { fault };
            core.instances(out)
                .on_exit(label, InstanceExit::Crash(crash));
        })
    }

    /// Records that the runtime completed
    /// [`Command::Remove`](crate::instance::RuntimeCommand::Remove). `has_data` says whether data
    /// of the node is left.
    pub fn removed(
        &mut self,
        at: ClockReadings,
        label: &NodeId,
        has_data: bool,
    ) -> InputOutcome<()> {
        self.core.turn(at, |core, out| {
            if has_data {
                expiry::keep(&mut core.cluster, label, out);
            }
            core.instances(out).on_removal_complete(label);
        })
    }

    /// Records that the runtime completed
    /// [`Command::DestroyKey`](crate::instance::RuntimeCommand::DestroyKey).
    pub fn key_destroyed(&mut self, at: ClockReadings, label: &NodeId) -> InputOutcome<()> {
        self.core.turn(at, |core, out| {
            core.cluster
                .removed_node_data_retention
                .key_destroyed(label, out);
        })
    }

    /// Records that the runtime completed
    /// [`Command::Erase`](crate::instance::RuntimeCommand::Erase).
    pub fn erased(&mut self, at: ClockReadings, label: &NodeId) -> InputOutcome<()> {
        self.core.turn(at, |core, out| {
            core.cluster.removed_node_data_retention.erased(label, out);
        })
    }

    /// Records that the runtime could not destroy a node's key or erase its data. The command is
    /// retried later.
    pub fn disposal_failed(&mut self, at: ClockReadings, label: &NodeId) -> InputOutcome<()> {
        self.core.turn(at, |core, out| {
            core.cluster
                .removed_node_data_retention
                .postpone(label, out);
        })
    }

    /// Returns the volumes that the runtime should expand; none while this registry must not act.
    pub fn volumes_to_expand(&self, now: Now) -> Vec<VolumeToExpand> {
        let state = &self.core.cluster.kernel;
        if self.core.may_act(now) {
            volumes::volumes_to_expand(state, now)
        } else {
            Vec::new()
        }
    }

    /// Records that the runtime accepted a request to expand a node's volume to `bytes`.
    pub fn volume_expanding(
        &mut self,
        at: ClockReadings,
        node: NodeId,
        bytes: u64,
    ) -> InputOutcome<()> {
        let event = DiskEvent::VolumeExpanding {
            node,
            requested_size_mib: bytes >> 20,
        };
        self.core
            .turn(at, |_, out| out.event(&ClusterEvent::Disk(event)))
    }

    /// Records the volumes that the runtime failed to expand, and logs each reason once.
    pub fn set_expansion_faults(&mut self, faults: Vec<(NodeId, Notice)>) {
        let known_faults = &self.core.volume_expansion_faults;
        let is_new = |fault: &Notice| {
            known_faults
                .iter()
                .all(|(_, other)| other.code != fault.code)
        };
        if let Some((node, fault)) = faults.iter().find(|(_, fault)| is_new(fault)) {
            tracing::warn!(%node, code = fault.code, "cannot expand the volume of {node}: {fault}");
        }

        self.core.volume_expansion_faults = faults;
    }

    /// Records that the orchestrator enforces this [disruption
    /// budget](super::CoreViews::disruption_budget). From the first call on, each epoch record
    /// waits until the budget that it needs is applied.
    pub fn disruption_budget_applied(
        &mut self,
        at: ClockReadings,
        budget: DisruptionBudget,
    ) -> InputOutcome<()> {
        self.core.turn(at, |core, out| {
            let tracker = &mut core.cluster.kernel.disruption_budget_tracker;
            let needs_replan = tracker.on_budget_applied(budget);
            if needs_replan {
                out.push(Effect::Replan);
            }
        })
    }
}
