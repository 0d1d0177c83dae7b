//! A zone's maintenance in `axolotl status`: its line, and what `--check` excuses.

use axolotl_common::{
    NodeId,
    registry_api::{MaintenancePhase, MaintenanceStatus, Role, StatusResponse},
};

/// Returns the zone, its nodes and whether it can be switched off.
pub(super) fn describe(maintenance: &MaintenanceStatus) -> String {
    let MaintenanceStatus {
        zone,
        phase,
        until,
        nodes,
        waiting,
    } = maintenance;
    let state = match phase {
        MaintenancePhase::Preparing => {
            format!("is reserved until {until}, but the chain still needs it")
        }
        MaintenancePhase::Ready => format!("can be switched off until {until}"),
        MaintenancePhase::Ending => "is returning to service".to_owned(),
        MaintenancePhase::Expired => format!("was reserved until {until}, which has passed"),
    };
    let nodes = match nodes.as_slice() {
        [] => String::new(),
        nodes => format!(
            " ({})",
            Vec::from_iter(nodes.iter().map(NodeId::as_str)).join(", ")
        ),
    };
    let why = waiting.as_ref().map(|why| format!(": {why}"));
    format!("zone {zone}{nodes} {state}{}", why.unwrap_or_default())
}

/// Returns the status with the reserved nodes counted as present, so that only other absences fail the check.
pub(super) fn excused(status: &StatusResponse) -> StatusResponse {
    let mut counted = status.clone();
    for label in status
        .maintenance
        .iter()
        .flat_map(|reserved| &reserved.nodes)
    {
        if let Some(node) = counted.nodes.get_mut(label).filter(|node| !node.is_healthy) {
            let is_spare = node.approved && matches!(node.role, Role::Learner | Role::Standby);
            counted.spares.ready += usize::from(is_spare);
            counted.healthy_nodes += 1;
            node.is_healthy = true;
        }
    }
    counted
}
