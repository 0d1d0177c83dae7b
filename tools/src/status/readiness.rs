//! Readiness in `axolotl status`: its lines, and the verdict of `--check`.

use axolotl_client::output::Colour;
use axolotl_common::{
    NodeId, Zone,
    registry_api::{Notice, StatusCheckStrictness, StatusResponse, ZoneLossEffect},
};
use axolotl_registry_core::features::health::conditions::{self, ChainFault, raise};

use super::GatewayStatus;

/// Returns why a check fails.
pub(super) fn faults(
    status: &StatusResponse,
    gateway: Option<&GatewayStatus>,
    check: StatusCheckStrictness,
) -> Vec<Notice> {
    let mut found = conditions::of(status);
    if let Some(gateway) = gateway {
        found.extend((!gateway.is_ready()).then(|| {
            raise(&ChainFault::Gateway {
                state: gateway.to_string(),
            })
        }));
        let declared = gateway
            .warnings
            .iter()
            .filter(|warning| conditions::policy(&warning.code).is_some());
        found.extend(declared.cloned().map(raise));
    }
    found
        .into_iter()
        .filter(|one| one.fails(check))
        .map(|one| one.notice())
        .collect()
}

/// Returns what blocks healing, and what the loss of validators and of each zone would cause.
pub(super) fn lines(status: &StatusResponse, colours: bool) -> Vec<String> {
    let blocked = status.healing_readiness.healing_blocked_by.iter();
    let mut lines: Vec<String> = blocked
        .map(|why| Colour::Red.paint(&format!("Healing is blocked: {why}"), colours))
        .collect();
    if status.awaits_heartbeats() {
        return lines;
    }
    let (single, several): (Vec<_>, Vec<_>) = status
        .healing_readiness
        .loss_forecasts
        .iter()
        .partition(|one| one.assumed_lost_nodes.len() == 1);
    if let Some(worst) = single
        .iter()
        .max_by_key(|one| (one.effect_of_loss, one.operator_needed_reasons.len()))
    {
        let is_any = single.iter().all(|one| {
            (one.effect_of_loss, one.operator_needed_reasons.len())
                == (worst.effect_of_loss, worst.operator_needed_reasons.len())
        });
        let who = if is_any {
            "a validator".to_owned()
        } else {
            names(&worst.assumed_lost_nodes)
        };
        lines.push(format!(
            "If {who} fails, {}",
            outcome(
                worst.effect_of_loss,
                &worst.operator_needed_reasons,
                colours
            )
        ));
    }
    for one in several {
        lines.push(format!(
            "If {} validators fail, {}",
            one.assumed_lost_nodes.len(),
            outcome(one.effect_of_loss, &one.operator_needed_reasons, colours)
        ));
    }
    for zone in status.zones.iter().flat_map(|zones| &zones.zones) {
        let name = zone.zone.as_ref().map_or("unknown", Zone::as_str);
        let outcome = outcome(zone.effect_of_loss, &zone.operator_needed_reasons, colours);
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

fn outcome(loss: ZoneLossEffect, reasons: &[Notice], colours: bool) -> String {
    let (colour, text) = match loss {
        ZoneLossEffect::Replacement => (Colour::Green, "the chain stays available"),
        ZoneLossEffect::Recovery => (Colour::Yellow, "the quorum is lost until it is recovered"),
        ZoneLossEffect::Stop => (Colour::Red, "the chain stops"),
    };
    let reasons = reasons.iter().map(|why| format!(" ({why})"));
    colour.paint(text, colours) + &reasons.collect::<String>()
}
