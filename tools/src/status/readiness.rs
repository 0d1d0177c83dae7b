//! Readiness in `axolotl status`: its lines, and the verdict of `--check`.

use axolotl_client::output::Colour;
use axolotl_common::{
    NodeId, Zone,
    registry_api::{
        BLOCKS_DAMAGED, CERTIFICATE_EXPIRING, HALTED, MAINTENANCE_EXPIRED, MaintenancePhase,
        Notice, STORE_DEGRADED, StatusResponse, ZONE_AT_RISK, ZoneLoss,
    },
};

use super::{GatewayStatus, has_target_nodes, maintenance, spares_ready, too_few};

/// Warnings of registry and gateway that fail `--check --strict`.
const RISKS: [&str; 8] = [
    STORE_DEGRADED,
    ZONE_AT_RISK,
    "no_standby",
    CERTIFICATE_EXPIRING,
    "certificate_expired",
    "backup_failed",
    "backup_lagging",
    "backup_overdue",
];

/// Returns why a gateway fails `--check`.
pub(super) fn gateway_faults(gateway: &GatewayStatus, strict: bool) -> Vec<Notice> {
    let unready = (!gateway.is_ready()).then(|| Notice::new("gateway", gateway));
    let risks = gateway
        .warnings
        .iter()
        .filter(|warning| strict && RISKS.contains(&warning.code.as_str()));
    unready.into_iter().chain(risks.cloned()).collect()
}

/// Returns why `--check` fails. `strict` adds the risks that a running, healing chain may have.
pub(super) fn faults(status: &StatusResponse, strict: bool) -> Vec<Notice> {
    let mut faults = Vec::from_iter(
        status
            .readiness
            .halted
            .iter()
            .map(|halt| Notice::new(HALTED, halt)),
    );
    let counted = maintenance::excused(status);
    if !status.consensus_possible {
        faults.push(Notice::new("quorum_lost", too_few(status)));
    } else if !has_target_nodes(&counted) {
        faults.push(Notice::new(
            "nodes_missing",
            format!(
                "fewer nodes than the target of {} are healthy",
                status.target_nodes
            ),
        ));
    }
    faults.extend(
        spares_ready(status)
            .filter(|_| counted.spares.ready < counted.spares.target)
            .map(|text| Notice::new("spares_missing", text)),
    );
    if let Some(reserved) = &status.maintenance {
        // An expired reservation has the phase `ending` once its end is requested.
        let has_expired = reserved.phase == MaintenancePhase::Expired
            || status
                .warnings
                .iter()
                .any(|warning| warning.code == MAINTENANCE_EXPIRED);
        if strict || has_expired {
            faults.push(Notice::new(
                "maintenance",
                format!(
                    "a maintenance has not ended: {}",
                    maintenance::describe(reserved)
                ),
            ));
        }
    }
    faults.extend(
        status
            .readiness
            .blocked
            .iter()
            .map(|why| Notice::new("healing_blocked", format!("healing is blocked: {why}"))),
    );
    let is_risk = |warning: &&Notice| {
        [BLOCKS_DAMAGED, "conflicting_blocks"].contains(&warning.code.as_str())
            || (strict && RISKS.contains(&warning.code.as_str()))
    };
    faults.extend(status.warnings.iter().filter(is_risk).cloned());
    faults
}

/// Returns what blocks healing, and what the loss of validators and of each zone would cause.
pub(super) fn lines(status: &StatusResponse, colours: bool) -> Vec<String> {
    let blocked = status.readiness.blocked.iter();
    let mut lines: Vec<String> = blocked
        .map(|why| Colour::Red.paint(&format!("Healing is blocked: {why}"), colours))
        .collect();
    if status.awaits_heartbeats() {
        return lines;
    }
    let (single, several): (Vec<_>, Vec<_>) = status
        .readiness
        .losses
        .iter()
        .partition(|one| one.nodes.len() == 1);
    if let Some(worst) = single
        .iter()
        .max_by_key(|one| (one.loss, one.reasons.len()))
    {
        let is_any = single
            .iter()
            .all(|one| (one.loss, one.reasons.len()) == (worst.loss, worst.reasons.len()));
        let who = if is_any {
            "a validator".to_owned()
        } else {
            names(&worst.nodes)
        };
        lines.push(format!(
            "If {who} fails, {}",
            outcome(worst.loss, &worst.reasons, colours)
        ));
    }
    for one in several {
        lines.push(format!(
            "If {} validators fail, {}",
            one.nodes.len(),
            outcome(one.loss, &one.reasons, colours)
        ));
    }
    for zone in status.zones.iter().flat_map(|zones| &zones.zones) {
        let name = zone.zone.as_ref().map_or("unknown", Zone::as_str);
        let outcome = outcome(zone.loss, &zone.reasons, colours);
        lines.push(format!(
            "Zone {name}: {}; if it fails, {outcome}",
            names(&zone.validators)
        ));
    }
    lines
}

fn names(nodes: &[NodeId]) -> String {
    Vec::from_iter(nodes.iter().map(NodeId::as_str)).join(", ")
}

fn outcome(loss: ZoneLoss, reasons: &[Notice], colours: bool) -> String {
    let (colour, text) = match loss {
        ZoneLoss::Replacement => (Colour::Green, "the chain stays available"),
        ZoneLoss::Recovery => (Colour::Yellow, "the quorum is lost until it is recovered"),
        ZoneLoss::Stop => (Colour::Red, "the chain stops"),
    };
    let reasons = reasons.iter().map(|why| format!(" ({why})"));
    colour.paint(text, colours) + &reasons.collect::<String>()
}
