//! The reconciliation loop: plan, start each action of the plan, and advance a recovery.
//!
//! The results of the commands return through [`super::runtime`].

use axolotl_common::{Member, NodeId};

use super::RegistryCore;
use crate::{
    features::{
        history::{expiry, stopped, types::KeptStep},
        maintenance::requests,
    },
    kernel::{
        handlers::{misconduct, records},
        observe::fences,
    },
    types::{
        cluster_event::ClusterEvent,
        effect::{ClockReadings, EffectCollector, InputOutcome},
        instance::RuntimeCommand,
        plan::{Plan, PlanAction, SeatChange},
    },
};

/// The steps of the reconciliation loop. [`RegistryCore::reconciler`] returns this handle.
#[derive(Debug)]
pub struct ReconcilerInputs<'a> {
    pub(super) core: &'a mut RegistryCore,
}

impl ReconcilerInputs<'_> {
    /// Returns the current plan. Each new reason for waiting becomes one event.
    pub fn plan(&mut self, at: ClockReadings) -> InputOutcome<Plan> {
        self.core.turn(at, |core, out| {
            let is_starting = core.cluster.kernel.managed_nodes.was_shut_down();
            core.cluster
                .kernel
                .managed_nodes
                .note_startup(is_starting, out);
            advance_maintenance(core, out);
            expire_stopped_nodes(core, out);

            let plan = core.current_plan(at.monotonic_now);
            if !plan.proposes_record() {
                core.cluster
                    .kernel
                    .disruption_budget_tracker
                    .clear_waiting_members();
            }

            let previous_reasons =
                std::mem::replace(&mut core.last_wait_reasons, plan.wait_reasons.clone());
            for reason in &plan.wait_reasons {
                let is_repeated = previous_reasons.iter().any(|other| reason.repeats(other));
                if !reason.is_transient() && !is_repeated {
                    out.event(&ClusterEvent::Waiting(reason.clone()));
                }
            }
            plan
        })
    }

    /// Starts an action of a plan. Returns the command for the runtime, if there is one.
    pub fn start_action(
        &mut self,
        at: ClockReadings,
        action: PlanAction,
    ) -> InputOutcome<Option<RuntimeCommand>> {
        self.core.turn(at, |core, out| match action {
            PlanAction::Start(label) => start_instance(core, &label, out),
            PlanAction::Stop(label) => {
                let fleet = &mut core.cluster.kernel.managed_nodes;
                fleet.order_stop(&label, out).map(RuntimeCommand::Stop)
            }
            PlanAction::Remove { label, why } => {
                if !fences::may_remove(&core.cluster.kernel, &core.recovery, &label) {
                    return None;
                }
                core.instances(out).remove(&label, why)
            }
            PlanAction::Dismiss(label) => core.instances(out).stop_drained_node(&label),
            PlanAction::Spawn { why } => {
                core.instances(out).add(why);
                None
            }
            PlanAction::Propose { members, why } => {
                if records::ensure_disruption_budget(&mut core.cluster.kernel, &members, out) {
                    misconduct::note_swap(&mut core.cluster.kernel, &why, out);
                    core.records(out).propose(members, why);
                }
                None
            }
            PlanAction::DestroyKey(label) => {
                expiry::dispose(&mut core.cluster, label, KeptStep::DestroyKey, out)
            }
            PlanAction::Erase(label) => {
                expiry::dispose(&mut core.cluster, label, KeptStep::Erase, out)
            }
            PlanAction::Probe => {
                core.cluster.kernel.nodes.probe(out);
                None
            }
            PlanAction::Upgrade(step) => core.upgrader(out).perform(step),
        })
    }

    /// Takes the steps of a recovery that are due.
    pub fn advance_recovery(&mut self, at: ClockReadings) -> InputOutcome<()> {
        self.core.turn(at, |core, out| core.healing(out).recover())
    }

    /// Signs an epoch record with these members, unless a record is pending.
    pub fn propose_members(
        &mut self,
        at: ClockReadings,
        members: Vec<Member>,
        why: SeatChange,
    ) -> InputOutcome<()> {
        self.core
            .turn(at, |core, out| core.records(out).propose(members, why))
    }
}

/// Starts a managed node, with the release that the upgrades assign to it.
fn start_instance(
    core: &mut RegistryCore,
    label: &NodeId,
    out: &mut EffectCollector,
) -> Option<RuntimeCommand> {
    let record = &core
        .cluster
        .kernel
        .managed_nodes
        .managed()
        .get(label)?
        .record;
    let release = core.cluster.upgrades.release_for(record);

    let mut command = core.instances(out).start(label, release);
    if let Some(RuntimeCommand::Spawn(spec)) = &mut command {
        spec.program_path_or_image = core
            .cluster
            .upgrades
            .for_runtime(spec.program_path_or_image.as_deref());
    }
    command
}

/// Expires the records of stopped nodes. This is no action of the plan, because an operator could
/// start such a node between the plan and the action.
fn expire_stopped_nodes(core: &mut RegistryCore, out: &mut EffectCollector) {
    let now = out.input_time.monotonic_now;
    let expired = stopped::expired(&core.cluster, now);
    if expired.is_empty() || !core.may_act(now) {
        return;
    }

    for label in expired {
        core.instances(out).expire(&label);
    }
}

/// Moves the maintenance of a zone to its next stage, once the current stage is complete.
fn advance_maintenance(core: &mut RegistryCore, out: &mut EffectCollector) {
    let Some(reservation) = core.cluster.maintenance.reservation().cloned() else {
        return;
    };
    requests::revive(&mut core.cluster.kernel, &reservation, out);

    let is_complete = core
        .views()
        .zone_check(out.input_time.monotonic_now)
        .is_some_and(|check| requests::is_complete(&check, &reservation));
    if is_complete {
        requests::advance(&mut core.cluster, reservation, out);
    }
}
