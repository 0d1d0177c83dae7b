//! Makes a plan by calling the rules of the kernel and of each feature in a fixed order.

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
            self, View,
            desired::Desired,
            observed::Observed,
            permits::{Operation, Permits},
        },
    },
    types::{
        plan::{Plan, Waiting},
        reason::{Fence, Removal},
    },
};

/// The input of a plan.
#[derive(Clone, Debug)]
pub(crate) struct Snapshot {
    pub(crate) kernel: Observed,
    /// Data of removed nodes.
    pub(crate) kept: Vec<KeptInstance>,
    /// Observers that the registry started, and how many there are to be.
    pub(crate) observers: ObserverFleet,
    /// The upgrade under way.
    pub(crate) rollout: Option<Rollout>,
    pub(crate) spares: SpareLimits,
}

/// Returns what the kernel and the features observe.
pub(crate) fn observe(cluster: &Cluster, now: Now, fence: Option<Fence>) -> Snapshot {
    let (mut kernel, verdicts) = (
        snapshot::observe(&cluster.kernel, now, fence),
        cluster.kernel.verdicts(now),
    );
    let is_needed = |label: &mut NodeId| history::is_needed(&cluster.kernel, label, &verdicts);
    kernel.serving = kernel.dismissed.extract_if(.., is_needed).collect();
    Snapshot {
        kept: expiry::kept_places(cluster, &verdicts, now),
        observers: load::observers(cluster, &verdicts),
        rollout: rollout::rollout(cluster, now),
        spares: spare_reports::limits(cluster, &kernel.seats, &verdicts, now),
        kernel,
    }
}

/// Brings the features up to date, and returns the plan.
pub(crate) fn plan(cluster: &mut Cluster, now: Now, fence: Option<Fence>) -> Plan {
    steps::follow_turn(cluster, now);
    cluster.publish_feature_requests();
    let desired = snapshot::desired(&cluster.kernel);
    let mut seen = observe(cluster, now, fence.clone());
    scaling::review_spares(cluster, &desired, &seen.kernel, now);
    cluster.publish_feature_requests();
    // The review may have cleared a spare that the snapshot still takes for stalled, and would remove.
    if seen
        .kernel
        .places
        .iter()
        .any(|place| place.useless == Some(Removal::Stalled))
    {
        seen = observe(cluster, now, fence);
    }
    let (mut surplus, verdicts) = (
        planner::surplus(&desired, &seen.kernel),
        cluster.kernel.verdicts(now),
    );
    surplus.retain(|label| {
        !history::is_needed(&cluster.kernel, label, &verdicts)
            && !cluster.maintenance.expects_back(label)
    });
    cluster.kernel.fleet.set_surplus(surplus, now);
    for candidate in &mut seen.kernel.candidates {
        candidate.surplus_since = cluster
            .kernel
            .fleet
            .surplus()
            .get(&candidate.label)
            .copied();
    }
    decide(&desired, &seen, now)
}

/// Returns the plan. A pure function of its arguments.
pub(crate) fn decide(desired: &Desired, seen: &Snapshot, now: Now) -> Plan {
    let (observed, rollout, mut plan) = (&seen.kernel, seen.rollout.as_ref(), Plan::default());
    let (permits, restart) = (
        &Permits::of(desired, observed, now),
        rollout.and_then(Rollout::restart),
    );
    let view = View {
        desired,
        observed,
        permits,
        restart,
        now,
    };
    if desired.shutdown {
        planner::shut_down(observed, &mut plan);
    } else if let Some(fence) = permits.fence() {
        plan.waiting.push(Waiting::Fenced(fence.clone()));
        // A release that crashes at startup sends no heartbeats, which looks like a registry that is cut off.
        if *fence == Fence::CutOff {
            turns::revive(rollout, &mut plan);
        }
        planner::start_down(view, &mut plan);
    } else if let Some(forming) = &observed.forming {
        planner::form(view, forming, &mut plan);
    } else {
        turns::revive(rollout, &mut plan);
        planner::heal(view, &mut plan);
        evacuation::evacuate(view, &mut plan);
        spares::maintain(view, seen.spares, &mut plan);
        if view.may(Operation::Remove, &mut plan) {
            planner::remove_useless(view, &mut plan);
            expiry::plan(&seen.kept, now, &mut plan);
            planner::remove_surplus(view, &mut plan);
        }
        observers::scale(view, &seen.observers, &mut plan);
        turns::roll_out(view, rollout, &mut plan);
    }
    plan
}

#[cfg(test)]
pub(crate) mod tests;
