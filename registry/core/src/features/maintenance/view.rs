//! A maintenance in `/status`, and the warnings that it explains.

use axolotl_common::registry_api::{MaintenancePhase, MaintenanceStatus, Notice};

use super::{
    checks::{ZoneCheck, store_members},
    types::{Reservation, ReservationStage},
};
use crate::{
    Now,
    cluster::Cluster,
    features::{
        health::{deployment::zone_at, warnings::OperatorWarning},
        history::disks::DiskWarning,
    },
    kernel::{
        observe::{
            candidates,
            cordon::{excused_nodes, excused_spares},
        },
        planner::observed::CandidateStage,
        state::KernelState,
    },
    types::{replicas::ControlPlane, text::rfc3339},
};

/// Returns the progress of a maintenance.
pub(crate) fn shown(check: &ZoneCheck<'_>, reservation: &Reservation) -> MaintenanceStatus {
    let (phase, waiting) = match reservation.stage {
        ReservationStage::Held if reservation.is_expired => (MaintenancePhase::Expired, None),
        ReservationStage::Held => match check.departure_blocker(reservation) {
            Some(why) => (MaintenancePhase::Preparing, Some(why)),
            None => (MaintenancePhase::Ready, None),
        },
        ReservationStage::Returning | ReservationStage::Rebalancing => {
            let wait = check.end_blocker(reservation);
            (MaintenancePhase::Ending, wait.as_ref().map(Notice::from))
        }
    };
    MaintenanceStatus {
        zone: reservation.zone.clone(),
        phase,
        expires_at: rfc3339(reservation.expires_at_unix_ms),
        nodes_allowed_down: excused_nodes(&check.cluster.kernel)
            .map(|node| node.record.label.clone())
            .collect(),
        waiting_reason: waiting,
    }
}

/// Returns whether the reserved zone alone accounts for a warning.
pub(crate) fn explains(
    cluster: &Cluster,
    control: &ControlPlane,
    warning: &OperatorWarning,
    now: Now,
) -> bool {
    let Some(reservation) = cluster.maintenance.in_force() else {
        return false;
    };
    match warning {
        OperatorWarning::FullZone { .. } | OperatorWarning::ZoneAtRisk { .. } => true,
        OperatorWarning::NoStandby => reservation.registry_replicas_at_start == 2,
        OperatorWarning::StoreDegraded { member, .. } => {
            let mut down = store_members(&cluster.kernel, control, &reservation.zone);
            down.retain(|etcd_member| etcd_member.is_down());

            // A member whose zone is unknown is excused only if no other such member is down.
            let is_placed = |url: &str| zone_at(&cluster.kernel, url).is_some();
            down.iter().any(|etcd_member| {
                etcd_member.name == *member && (down.len() == 1 || is_placed(&etcd_member.peer_url))
            })
        }
        OperatorWarning::SparesMissing { wanted, .. } => {
            let all = candidates::candidates(
                &cluster.kernel,
                &cluster.kernel.liveness_verdicts(now),
                now,
            );
            let ready_elsewhere = all.iter().filter(|candidate| {
                candidate.readiness_stage == CandidateStage::Ready
                    && !cluster.kernel.is_cordoned(&candidate.label)
            });
            ready_elsewhere.count() + excused_spares(&cluster.kernel).count() >= *wanted
        }
        _ => false,
    }
}

/// Returns whether the reserved zone alone accounts for a warning about disks.
pub(crate) fn explains_disk(state: &KernelState, warning: &DiskWarning) -> bool {
    let DiskWarning::FullCopiesMissing { have, wanted, .. } = warning else {
        return false;
    };
    let reserved = excused_nodes(state)
        .filter(|node| node.record.is_designated_full_history_node)
        .count();
    reserved > 0 && have + reserved >= *wanted
}
