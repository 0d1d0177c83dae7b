//! A zone's maintenance in `axolotl status`.

use axolotl_common::{
    NodeId,
    registry_api::{MaintenancePhase, MaintenanceStatus},
};

/// Describes the zone under maintenance, its nodes, and whether the zone can be switched off.
pub(super) fn describe(maintenance: &MaintenanceStatus) -> String {
    let MaintenanceStatus {
        zone,
        phase,
        expires_at: until,
        nodes_allowed_down: nodes,
        waiting_reason: waits_for,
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

    let why = waits_for.as_ref().map(|why| format!(": {why}"));
    format!("zone {zone}{nodes} {state}{}", why.unwrap_or_default())
}
