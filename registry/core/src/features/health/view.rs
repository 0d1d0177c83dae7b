//! Readiness and zones in `/status`.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use axolotl_common::{
    NodeId, Zone,
    registry_api::{
        HealingReadiness, NodeLossForecast, Notice, RecoveryPhase, ZoneLossEffect, ZoneStatus,
        ZonesStatus,
    },
};
use strum::VariantArray;

use super::{
    halt,
    readiness::{Deployment, Outage},
    warnings::Warning,
};
use crate::{
    Now,
    kernel::{
        observe::proposals,
        planner::{
            is_outgoing,
            permits::{AutomaticOperation, Inhibitor},
        },
        state::KernelState,
    },
    types::plan::{Plan, PlanWaitReason},
};

/// Returns the table of permitted actions, and what the loss of validators would cause.
pub(crate) fn readiness(
    state: &KernelState,
    deployment: &Deployment<'_>,
    plan: &Plan,
    now: Now,
) -> HealingReadiness {
    let refused = AutomaticOperation::VARIANTS.iter().filter_map(|operation| {
        let inhibitor = deployment.permits.refusal(*operation)?;
        Some((<&str>::from(operation).to_owned(), Notice::from(inhibitor)))
    });
    HealingReadiness {
        chain_halt: halt::shown(state, deployment, now),
        nodes_behind_on_epoch: proposals::lagging_nodes(state, now),
        healing_blocked_by: blocked(deployment, plan),
        refused_operations: refused.collect(),
        loss_forecasts: losses(deployment),
    }
}

/// Returns why healing is off, or why a healing that is due waits for a person.
fn blocked(deployment: &Deployment<'_>, plan: &Plan) -> Vec<Notice> {
    let inhibitors = deployment.permits.inhibitors().iter();
    // Without a runtime, spares still take seats.
    let inhibitors = inhibitors
        .filter(|inhibitor| !inhibitor.is_transient() && **inhibitor != Inhibitor::NoRuntime);
    let is_due = deployment.observed.seats.iter().any(is_outgoing);
    let stuck = plan.wait_reasons.iter().filter(|waiting| match waiting {
        PlanWaitReason::UnmanagedNodesNeeded { .. }
        | PlanWaitReason::NodeLimit { .. }
        | PlanWaitReason::Contact { .. } => is_due,
        PlanWaitReason::AllStopped => true,
        other => other.is_alert(),
    });
    let mut blocked: Vec<Notice> = inhibitors
        .map(Notice::from)
        .chain(stuck.map(Notice::from))
        .collect();
    if let Some(shown) = deployment.recovery.status()
        && shown.phase == RecoveryPhase::Waiting
        && !blocked.contains(&shown.summary)
    {
        blocked.push(shown.summary.clone());
    }
    blocked
}

fn losses(deployment: &Deployment<'_>) -> Vec<NodeLossForecast> {
    let observed = &deployment.observed;
    let Some(margin) = observed
        .voting_count()
        .checked_sub(observed.current_quorum())
    else {
        return Vec::new();
    };
    let loss_of = |nodes: Vec<NodeId>| {
        let forecast = deployment.without(Outage::Nodes(&nodes));
        NodeLossForecast {
            assumed_lost_nodes: nodes,
            effect_of_loss: forecast.loss,
            operator_needed_reasons: forecast.reasons(),
        }
    };
    let voters = observed
        .seats
        .iter()
        .filter(|seat| seat.condition.is_voting());
    let mut losses: Vec<NodeLossForecast> = voters
        .map(|seat| loss_of(vec![seat.member.node_id.clone()]))
        .collect();
    if margin > 0 {
        // With owners it matters which ones fail: take those that have no spare.
        let mut worst: Vec<&NodeLossForecast> = losses.iter().collect();
        worst.sort_by_key(|one| one.operator_needed_reasons.is_empty());
        let nodes = worst[..=margin]
            .iter()
            .flat_map(|one| one.assumed_lost_nodes.clone());
        losses.push(loss_of(nodes.collect()));
    }
    losses
}

/// Returns what the loss of each zone means; `None` where no validator has a zone.
pub(crate) fn zones(deployment: &Deployment<'_>) -> Option<ZonesStatus> {
    let observed = &deployment.observed;
    let mut seats = BTreeMap::<Option<&Zone>, Vec<NodeId>>::new();
    for seat in &observed.seats {
        seats
            .entry(seat.zone.as_ref())
            .or_default()
            .push(seat.member.node_id.clone());
    }
    if seats.keys().all(Option::is_none) {
        return None;
    }
    let zones = seats.into_iter().map(|(zone, validators)| {
        let forecast = deployment.without(Outage::Zone(zone));
        ZoneStatus {
            zone: zone.cloned(),
            validators,
            voting_validators_elsewhere: forecast.voting,
            effect_of_loss: forecast.loss,
            operator_needed_reasons: forecast.reasons(),
        }
    });
    let zones: Vec<ZoneStatus> = zones.collect();
    let mut left = observed.voting_count();
    let mut largest: Vec<usize> = zones
        .iter()
        .map(|zone| left - zone.voting_validators_elsewhere)
        .collect();
    largest.sort_unstable_by_key(|voting| Reverse(*voting));
    let keeps_quorum = |lost: &usize| {
        left -= lost;
        left >= observed.current_quorum()
    };
    let tolerated = largest.into_iter().take_while(keeps_quorum).count();
    Some(ZonesStatus {
        tolerated_zone_failures: tolerated,
        zones,
    })
}

/// Returns the warnings about zones. A chain in a single zone has made no choice of a place, and one without a quorum has a more
/// urgent problem.
pub(crate) fn zone_warnings(deployment: &Deployment<'_>, zones: &[ZoneStatus]) -> Vec<Warning> {
    let observed = &deployment.observed;
    let (n, quorum) = (observed.seats.len(), observed.current_quorum());
    let of_spares = observed
        .candidates
        .iter()
        .map(|one| &one.zone)
        .filter(|zone| zone.is_some());
    let used: BTreeSet<&Option<Zone>> = zones
        .iter()
        .map(|zone| &zone.zone)
        .chain(of_spares)
        .collect();
    if used.len() < 2 || observed.voting_count() < quorum {
        return Vec::new();
    }
    let fullest = zones
        .iter()
        .min_by_key(|zone| Reverse(zone.validators.len()));
    let full = fullest
        .filter(|zone| zone.validators.len() > n - quorum)
        .map(|zone| Warning::FullZone {
            zone: zone.zone.clone(),
            validators: zone.validators.len(),
            n,
            quorum,
            loss: zone.effect_of_loss,
        });
    let stopping = zones
        .iter()
        .filter(|zone| zone.effect_of_loss == ZoneLossEffect::Stop);
    let at_risk = stopping.filter_map(|zone| {
        Some(Warning::ZoneAtRisk {
            zone: zone.zone.clone(),
            why: zone.operator_needed_reasons.first()?.clone(),
        })
    });
    full.into_iter().chain(at_risk).collect()
}
