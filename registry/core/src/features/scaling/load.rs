//! The observers that run, and the read load that nodes report.

use axolotl_common::registry_api::{NodeState, ObserverStatus};

use super::{
    observers::{Observer, ObserverFleet},
    types::LoadTarget,
};
use crate::{
    Now,
    cluster::Cluster,
    features::history::serving,
    kernel::{
        fleet::lifecycle::ManagedNode,
        nodes::{Node, liveness::LivenessVerdicts},
        state::KernelState,
    },
};

fn reads_per_second_of(node: &Node) -> u32 {
    let beat = node.volatile.last_heartbeat.as_ref();
    let resources = beat.and_then(|(_, beat)| beat.resource_usage);
    let reads = resources.and_then(|resources| resources.read_load);
    reads.map_or(0, |reads| reads.calls_per_second)
}

/// Returns the observers that this registry started, and how many there are to be.
pub(crate) fn observers(cluster: &Cluster, verdicts: &LivenessVerdicts) -> ObserverFleet {
    let managed = cluster.kernel.managed_nodes.managed().values();
    let present = managed.filter(|managed| managed.record.is_observer && managed.should_run());
    let observer = |managed: &ManagedNode| {
        let label = &managed.record.label;
        let node = cluster.kernel.nodes.node_run_by(label);
        let verdict = node.and_then(|node| verdicts.get(&node.record.label));
        Observer {
            label: label.clone(),
            node_number: managed.record.node_number,
            is_ready: verdict.is_some_and(|verdict| verdict.state == NodeState::Healthy),
            is_serving_scarce_blocks: node.is_some_and(|node| {
                serving::serves_history(&cluster.kernel, &node.record.label, verdicts)
            }),
            reads_per_second: node.map_or(0, reads_per_second_of),
        }
    };
    ObserverFleet {
        desired_count: cluster
            .observer_scaling
            .wanted(&cluster.kernel.rules.observers),
        observers: present.map(observer).collect(),
    }
}

/// Returns the nodes whose reports about load count: those that report in time, and are allowed to
/// validate.
fn reporters(state: &KernelState, now: Now) -> impl Iterator<Item = &Node> {
    state.nodes.all().values().filter(move |node| {
        let beat = node.volatile.last_heartbeat.as_ref();
        let is_fresh = beat.is_some_and(|(at, _)| {
            now.saturating_sub(*at) < state.rules.timings.unhealthy_after_silence
        });
        is_fresh && state.may_validate(&node.record)
    })
}

/// Returns the load in the unit of the target; `None` when nobody reports.
pub(crate) fn load(state: &KernelState, target: LoadTarget, now: Now) -> Option<u64> {
    let mut load = None;
    for node in reporters(state, now) {
        let beat = node.volatile.last_heartbeat.as_ref();
        let resources = beat.and_then(|(_, beat)| beat.resource_usage);
        let node_load = match target {
            LoadTarget::ReadsPerSecond(_) => reads_per_second_of(node),
            LoadTarget::CpuPercent(_) if !node.record.is_observer => 0,
            LoadTarget::CpuPercent(_) => resources.map_or(0, |resources| resources.cpu_percent),
        };
        load = Some(load.unwrap_or(0_u64).saturating_add(node_load.into()));
    }
    load
}

/// Returns the observers, as `/status` shows them.
pub(crate) fn observers_shown(
    cluster: &Cluster,
    verdicts: &LivenessVerdicts,
    now: Now,
) -> ObserverStatus {
    let fleet = observers(cluster, verdicts);
    let reads = reporters(&cluster.kernel, now).map(|node| u64::from(reads_per_second_of(node)));
    ObserverStatus {
        min_count: cluster.kernel.rules.observers.min_observers,
        max_count: cluster.kernel.rules.observers.max_observers,
        operator_requested_count: cluster.observer_scaling.requested_observers,
        desired_count: fleet.desired_count,
        healthy_count: fleet
            .observers
            .iter()
            .filter(|observer| observer.is_ready)
            .count(),
        all_nodes_reads_per_second: reads.fold(0, u64::saturating_add),
    }
}
