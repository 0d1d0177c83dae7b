//! Reserves a zone, and takes its maintenance through the stages to its end.

use axolotl_common::{
    NodeId, Zone,
    registry_api::{BeginMaintenance, EndMaintenance, MAX_MAINTENANCE_S},
};

use super::{
    checks::ZoneCheck,
    types::{MaintenanceEvent, Reservation, ReservationStage},
};
use crate::{
    cluster::Cluster,
    kernel::{
        fleet::lifecycle::{ManagedNode, NodeStartResponsibility},
        state::KernelState,
    },
    types::{
        cluster_event::ClusterEvent,
        effect::EffectCollector,
        refusal::{CallRefusal, RequestFieldFault},
    },
};

/// The answer to a call, and the reservation to store; none if the call changes nothing.
pub(crate) type MaintenanceDecision = (MaintenanceEvent, Option<Reservation>);

fn reservation_of<'a>(cluster: &'a Cluster, zone: &Zone) -> Option<&'a Reservation> {
    cluster
        .maintenance
        .reservation()
        .filter(|reservation| reservation.zone == *zone)
}

/// Decides about a new or renewed reservation.
pub(crate) fn begin(
    check: &ZoneCheck<'_>,
    request: &BeginMaintenance,
    wall_ms: u64,
) -> Result<MaintenanceDecision, CallRefusal> {
    if !(1..=MAX_MAINTENANCE_S).contains(&request.duration_s) {
        let max = MAX_MAINTENANCE_S as usize;
        return Err(CallRefusal::Invalid {
            field: "duration_s",
            fault: RequestFieldFault::Count { min: 1, max },
        });
    }

    let zone = request.zone.clone();
    let moves = check.admit(&zone, request.duration_s)?;
    if request.dry_run {
        return Ok((MaintenanceEvent::MaintenancePossible { zone, moves }, None));
    }

    let mut nodes = check.living(&zone);
    let mut replicas = check.control_plane.replicas.len();
    // At a renewal the zone may already be off, so keep what the earlier reservation recorded.
    if let Some(earlier) = reservation_of(check.cluster, &zone) {
        nodes.extend_from_slice(&earlier.nodes_alive_at_start);
        nodes.sort();
        nodes.dedup();
        replicas = replicas.max(earlier.registry_replicas_at_start);
    }

    let reservation = Reservation {
        zone: zone.clone(),
        stage: ReservationStage::Held,
        expires_at_unix_ms: wall_ms + request.duration_s * 1_000,
        is_expired: false,
        nodes_alive_at_start: nodes,
        registry_replicas_at_start: replicas,
    };
    Ok((
        MaintenanceEvent::MaintenanceStarted { zone, moves },
        Some(reservation),
    ))
}

/// Handles a request to end a maintenance. The zone stays reserved until it is back: its nodes may
/// still be starting.
pub(crate) fn end(cluster: &Cluster, request: &EndMaintenance) -> MaintenanceDecision {
    let zone = request.zone.clone();
    let Some(mut reservation) = reservation_of(cluster, &zone).cloned() else {
        return (MaintenanceEvent::NoMaintenance { zone }, None);
    };
    if reservation.stage == ReservationStage::Held {
        reservation.stage = ReservationStage::Returning;
    }
    (
        MaintenanceEvent::MaintenanceEnding { zone },
        (!request.dry_run).then_some(reservation),
    )
}

/// Returns whether a stage that the registry ends by itself is complete.
pub(crate) fn is_complete(check: &ZoneCheck<'_>, reservation: &Reservation) -> bool {
    match reservation.stage {
        ReservationStage::Held => false,
        ReservationStage::Returning => check.release_blocker(reservation).is_none(),
        ReservationStage::Rebalancing => check.end_blocker(reservation).is_none(),
    }
}

/// Leaves a stage that is complete.
pub(crate) fn advance(
    cluster: &mut Cluster,
    mut reservation: Reservation,
    out: &mut EffectCollector,
) {
    if reservation.stage == ReservationStage::Returning {
        reservation.stage = ReservationStage::Rebalancing;
        cluster.maintenance.put(Some(reservation), out);
    } else {
        let zone = reservation.zone;
        cluster.maintenance.put(None, out);
        out.event(&ClusterEvent::Maintenance(
            MaintenanceEvent::MaintenanceEnded { zone },
        ));
    }
}

/// Starts the stopped nodes of a returning zone: to a runtime, the shutdown of a machine looks like
/// a stop by hand.
pub(crate) fn revive(
    state: &mut KernelState,
    reservation: &Reservation,
    out: &mut EffectCollector,
) {
    if reservation.stage != ReservationStage::Returning {
        return;
    }

    let is_stopped = |managed: &&ManagedNode| {
        managed.start_responsibility() == NodeStartResponsibility::Operator && !managed.is_running()
    };
    let stopped: Vec<NodeId> = reservation
        .nodes_alive_at_start
        .iter()
        .filter_map(|label| state.nodes.all().get(label))
        .filter(|node| state.is_expected_back(node))
        .filter_map(|node| state.managed_nodes.managed_of(&node.record))
        .filter(is_stopped)
        .map(|managed| managed.record.label.clone())
        .collect();

    for label in &stopped {
        state.managed_nodes.revive(label, out);
    }
}
