//! Makes a plan by calling the rules of the kernel and of each feature in a fixed order.
//!
//! [`observe`] takes a snapshot of the cluster, and [`decide`] derives the plan from that snapshot
//! and the desired state. Neither changes anything. [`plan`] calls both, and also updates the state
//! that planning tracks over time, such as which spares have stalled.

use axolotl_common::NodeId;

use crate::{
    Now,
    cluster::Cluster,
    features::{
        history::{
            self,
            expiry::{self, KeptInstance},
        },
        maintenance::evacuation,
        scaling::{
            self, load,
            observers::{self, ObserverFleet},
            spare_reports,
            spares::{self, SpareLimits},
        },
        upgrades::{
            rollout, steps,
            turns::{self, Rollout},
        },
    },
    kernel::{
        observe::snapshot,
        planner::{
            self, PlanContext,
            desired::DesiredCluster,
            observed::ObservedCluster,
            permits::{AutomaticOperation, OperationPermits},
        },
    },
    types::{
        plan::{Plan, PlanWaitReason},
        reason::{RegistryFenceReason, RemovalReason},
    },
};

/// The observed state from which a plan is made.
#[derive(Clone, Debug)]
pub(crate) struct PlanInput {
    /// Seats, candidates, instances and inhibitors, as the kernel observes them.
    pub(crate) observed_cluster: ObservedCluster,
    /// Removed nodes whose data is still on disk.
    pub(crate) removed_nodes_with_data: Vec<KeptInstance>,
    /// The observers that the registry has started, and their desired number.
    pub(crate) observers: ObserverFleet,
    /// The upgrade in progress.
    pub(crate) upgrade_rollout: Option<Rollout>,
    /// What limits the addition of spares.
    pub(crate) spare_limits: SpareLimits,
}

/// Returns what the kernel and the features observe.
pub(crate) fn observe(
    cluster: &Cluster,
    now: Now,
    fence: Option<RegistryFenceReason>,
) -> PlanInput {
    let mut kernel = snapshot::observe(&cluster.kernel, now, fence);
    let verdicts = cluster.kernel.liveness_verdicts(now);

    // A node that the operator has removed is not stopped while other nodes still fetch its blocks
    // or its pending transactions.
    let is_needed = |label: &mut NodeId| history::is_needed(&cluster.kernel, label, &verdicts);
    kernel.removed_nodes_serving_history = kernel
        .operator_removed_nodes
        .extract_if(.., is_needed)
        .collect();

    PlanInput {
        removed_nodes_with_data: expiry::kept_instances(cluster, &verdicts, now),
        observers: load::observers(cluster, &verdicts),
        upgrade_rollout: rollout::rollout(cluster, now),
        spare_limits: spare_reports::limits(cluster, &kernel.seats, &verdicts, now),
        observed_cluster: kernel,
    }
}

/// Brings the features up to date, and returns the plan.
pub(crate) fn plan(cluster: &mut Cluster, now: Now, fence: Option<RegistryFenceReason>) -> Plan {
    steps::follow_turn(cluster, now);
    cluster.publish_feature_requests();

    let desired = snapshot::desired(&cluster.kernel);
    let mut input = observe(cluster, now, fence.clone());

    scaling::review_spares(cluster, &desired, &input.observed_cluster, now);
    cluster.publish_feature_requests();

    // The review may have found that a stalled spare makes progress again. Observe once more, or
    // the plan would remove that spare because of the outdated snapshot.
    let shows_stalled_spare = input
        .observed_cluster
        .instances
        .iter()
        .any(|instance| instance.removal_reason == Some(RemovalReason::Stalled));
    if shows_stalled_spare {
        input = observe(cluster, now, fence);
    }

    track_surplus(cluster, &desired, &mut input.observed_cluster, now);
    decide(&desired, &input, now)
}

/// Records which nodes are surplus, and notes in `observed` since when each has been. The planner
/// needs that time, because it removes a surplus node only after a grace period.
fn track_surplus(
    cluster: &mut Cluster,
    desired: &DesiredCluster,
    observed: &mut ObservedCluster,
    now: Now,
) {
    let mut surplus = planner::surplus_candidates(desired, observed);

    // The kernel does not know that a feature may still need a node: as a source of blocks or
    // pending transactions, or to take its seat back after a maintenance.
    let verdicts = cluster.kernel.liveness_verdicts(now);
    surplus.retain(|label| {
        !history::is_needed(&cluster.kernel, label, &verdicts)
            && !cluster.maintenance.expects_back(label)
    });
    cluster.kernel.managed_nodes.set_surplus(surplus, now);

    let surplus_since = cluster.kernel.managed_nodes.surplus();
    for candidate in &mut observed.candidates {
        candidate.not_needed_since = surplus_since.get(&candidate.label).copied();
    }
}

/// Returns the plan, as a pure function of the desired and the observed state.
pub(crate) fn decide(desired: &DesiredCluster, input: &PlanInput, now: Now) -> Plan {
    let observed = &input.observed_cluster;
    let rollout = input.upgrade_rollout.as_ref();
    let permits = &OperationPermits::of(desired, observed, now);
    let view = PlanContext {
        desired,
        observed,
        operation_permits: permits,
        planned_restart: rollout.and_then(Rollout::restart),
        now,
    };

    let mut plan = Plan::default();
    if desired.is_shut_down {
        planner::shut_down(observed, &mut plan);
    } else if let Some(fence) = permits.fence() {
        plan.wait_reasons
            .push(PlanWaitReason::Fenced(fence.clone()));

        // If the validators' release crashes at startup, no heartbeats arrive, and the registry
        // concludes that it is cut off. An upgrade must still be able to replace that release.
        if *fence == RegistryFenceReason::CutOff {
            turns::revive(rollout, &mut plan);
        }

        // Some fences allow nodes to be restarted with their data. The permits decide that.
        planner::start_missing_instances(view, &mut plan);
    } else if let Some(formation) = &observed.genesis_formation {
        planner::form_genesis(view, formation, &mut plan);
    } else {
        // Actions are performed in the order of the plan, so repairs come before routine work.
        turns::revive(rollout, &mut plan);
        planner::heal(view, &mut plan);
        evacuation::evacuate(view, &mut plan);
        spares::maintain(view, input.spare_limits, &mut plan);

        if view.check_permit(AutomaticOperation::Remove, &mut plan) {
            planner::remove_unwanted_instances(view, &mut plan);
            expiry::plan(&input.removed_nodes_with_data, now, &mut plan);
            planner::remove_surplus_candidates(view, &mut plan);
        }

        observers::scale(view, &input.observers, &mut plan);
        turns::roll_out(view, rollout, &mut plan);
    }
    plan
}

#[cfg(test)]
pub(crate) mod tests;
