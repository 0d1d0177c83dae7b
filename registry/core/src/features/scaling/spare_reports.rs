//! What the planner and `/status` need to know about spares.

use axolotl_common::registry_api::CatchUpProgress;

use super::{spares::SpareLimits, stalls::SpareReport};
use crate::{
    Now,
    cluster::Cluster,
    kernel::{
        nodes::liveness::{LivenessVerdicts, ProcessStatus},
        observe::candidates,
        planner::observed::{Candidate, CandidateStage, Seat},
        state::KernelState,
    },
    types::reason::NodeStateReason,
};

/// Returns the limits at this moment.
pub(crate) fn limits(
    cluster: &Cluster,
    seats: &[Seat],
    verdicts: &LivenessVerdicts,
    now: Now,
) -> SpareLimits {
    SpareLimits {
        spares_that_fit_on_disk: disk_room(
            &cluster.kernel,
            seats,
            &candidates::candidates(&cluster.kernel, verdicts, now),
        ),
        is_upgrading: cluster.upgrades.last().is_some_and(|upgrade| {
            upgrade.phase.is_active() || upgrade.node_being_upgraded.is_some()
        }),
        has_displaced_nodes: cluster.maintenance.has_displaced_nodes(),
    }
}

/// Returns how many more spares fit on a shared disk, by the report of the validator with the
/// median data size. The space of one more node stays free: a spare that filled the disk would stop
/// every validator.
fn disk_room(state: &KernelState, seats: &[Seat], candidates: &[Candidate]) -> Option<usize> {
    if !state.rules.nodes_share_disk || state.rules.spare_node_count == 0 {
        return None;
    }
    let managed = seats.iter().filter(|seat| seat.instance_label.is_some());
    let reports = managed.filter_map(|seat| {
        let node = state.nodes.by_key(&seat.member.public_key)?;
        node.volatile.last_heartbeat.as_ref()?.1.resource_usage
    });

    // Some file systems report no size at all.
    let mut reports: Vec<_> = reports.filter(|usage| usage.disk_total_bytes > 0).collect();
    reports.sort_by_key(|usage| usage.data_directory_bytes);
    let typical = reports.get(reports.len().saturating_sub(1) / 2)?;
    let nodes_that_fit = typical
        .disk_free_bytes
        .checked_div(typical.data_directory_bytes)?;

    // Candidates that are still joining have yet to fill their share of the disk.
    let joining = candidates
        .iter()
        .filter(|candidate| candidate.readiness_stage != CandidateStage::Ready);
    let nodes_that_fit = usize::try_from(nodes_that_fit).unwrap_or(usize::MAX);
    Some(nodes_that_fit.saturating_sub(1 + joining.count()))
}

/// Returns the progress of the registered candidates.
pub(crate) fn reports(state: &KernelState, candidates: &[Candidate], now: Now) -> Vec<SpareReport> {
    let report = |candidate: &Candidate| {
        let node = state.nodes.all().get(&candidate.label)?;
        let is_crash_looping =
            candidate.readiness_stage == CandidateStage::NotReady(NodeStateReason::CrashLoop);
        let beat = node
            .volatile
            .last_heartbeat
            .as_ref()
            .filter(|_| !is_crash_looping);
        let is_syncing_state = beat.is_some_and(|(_, beat)| {
            matches!(beat.catch_up_progress, Some(CatchUpProgress::State { .. }))
        });
        let managed = state.managed_nodes.managed_of(&node.record);
        let awaits_runtime = managed.is_some_and(|managed| {
            managed.start_refusal().is_some()
                || managed.runtime_fact() == ProcessStatus::Down(NodeStateReason::NotStartedYet)
        });

        Some(SpareReport {
            label: candidate.label.clone(),
            is_ready_or_upgrading: candidate.readiness_stage == CandidateStage::Ready
                || state.is_in_planned_restart(&node.record, now),
            was_validator: state.membership.has_named(&node.record.public_key),
            is_stall_excused: is_syncing_state || awaits_runtime,
            height: beat.map(|(_, beat)| beat.height),
        })
    };
    candidates.iter().filter_map(report).collect()
}

/// Returns how many nodes could replace a validator now, and how many more are on their way.
pub(crate) fn count(state: &KernelState, verdicts: &LivenessVerdicts, now: Now) -> (usize, usize) {
    let all = candidates::candidates(state, verdicts, now);
    let ready = all
        .iter()
        .filter(|candidate| candidate.readiness_stage == CandidateStage::Ready)
        .count();
    let unobstructed = all.iter().filter(|candidate| !candidate.is_obstructed());
    (ready, unobstructed.count() - ready)
}

#[cfg(test)]
mod tests;
