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
    readiness::{HealingDependencies, Outage},
    warnings::OperatorWarning,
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
    deployment: &HealingDependencies<'_>,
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
        healing_blocked_by: healing_blockers(deployment, plan),
        refused_operations: refused.collect(),
        loss_forecasts: loss_forecasts(deployment),
    }
}

/// Returns why healing is off, or why a healing that is due waits for a person.
fn healing_blockers(deployment: &HealingDependencies<'_>, plan: &Plan) -> Vec<Notice> {
    // The lack of a runtime does not block healing, because spares still take seats.
    let lasting_inhibitors = deployment
        .permits
        .inhibitors()
        .iter()
        .filter(|inhibitor| !inhibitor.is_transient() && **inhibitor != Inhibitor::NoRuntime);

    let is_replacement_due = deployment.observed.seats.iter().any(is_outgoing);
    let blocking_waits = plan.wait_reasons.iter().filter(|waiting| match waiting {
        PlanWaitReason::UnmanagedNodesNeeded { .. }
        | PlanWaitReason::NodeLimit { .. }
        | PlanWaitReason::Contact { .. } => is_replacement_due,
        PlanWaitReason::AllStopped => true,
        other => other.is_alert(),
    });

    let mut blockers: Vec<Notice> = lasting_inhibitors
        .map(Notice::from)
        .chain(blocking_waits.map(Notice::from))
        .collect();
    if let Some(recovery) = deployment.recovery.status()
        && recovery.phase == RecoveryPhase::Waiting
        && !blockers.contains(&recovery.summary)
    {
        blockers.push(recovery.summary.clone());
    }
    blockers
}

/// Returns a forecast for the loss of each voting validator. If the quorum survives a single loss,
/// one more forecast covers the smallest group whose loss it would not survive.
fn loss_forecasts(deployment: &HealingDependencies<'_>) -> Vec<NodeLossForecast> {
    let observed = &deployment.observed;
    let Some(margin) = observed
        .voting_count()
        .checked_sub(observed.current_quorum())
    else {
        return Vec::new();
    };

    let loss_of = |nodes: Vec<NodeId>| {
        let forecast = deployment.forecast_outage(Outage::Nodes(&nodes));
        NodeLossForecast {
            assumed_lost_nodes: nodes,
            effect_of_loss: forecast.effect,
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
        // On a chain with owners it matters which validators fail. Assume the worst, and take those
        // that have no spare first.
        let mut worst_first: Vec<&NodeLossForecast> = losses.iter().collect();
        worst_first.sort_by_key(|loss| loss.operator_needed_reasons.is_empty());
        let nodes = worst_first[..=margin]
            .iter()
            .flat_map(|loss| loss.assumed_lost_nodes.clone());
        losses.push(loss_of(nodes.collect()));
    }
    losses
}

/// Returns what the loss of each zone means; `None` where no validator has a zone.
pub(crate) fn zones(deployment: &HealingDependencies<'_>) -> Option<ZonesStatus> {
    let observed = &deployment.observed;
    let mut validators_by_zone = BTreeMap::<Option<&Zone>, Vec<NodeId>>::new();
    for seat in &observed.seats {
        validators_by_zone
            .entry(seat.zone.as_ref())
            .or_default()
            .push(seat.member.node_id.clone());
    }
    if validators_by_zone.keys().all(Option::is_none) {
        return None;
    }

    let zones: Vec<ZoneStatus> = validators_by_zone
        .into_iter()
        .map(|(zone, validators)| {
            let forecast = deployment.forecast_outage(Outage::Zone(zone));
            ZoneStatus {
                zone: zone.cloned(),
                validators,
                voting_validators_elsewhere: forecast.remaining_voters,
                effect_of_loss: forecast.effect,
                operator_needed_reasons: forecast.reasons(),
            }
        })
        .collect();

    // Count how many zones may fail in the worst case, which is that the largest fail first.
    let mut remaining_voters = observed.voting_count();
    let mut voters_per_zone: Vec<usize> = zones
        .iter()
        .map(|zone| remaining_voters - zone.voting_validators_elsewhere)
        .collect();
    voters_per_zone.sort_unstable_by_key(|voters| Reverse(*voters));
    let keeps_quorum = |lost_voters: &usize| {
        remaining_voters -= lost_voters;
        remaining_voters >= observed.current_quorum()
    };
    let tolerated_zone_failures = voters_per_zone.into_iter().take_while(keeps_quorum).count();

    Some(ZonesStatus {
        tolerated_zone_failures,
        zones,
    })
}

/// Returns the warnings about zones.
///
/// A chain in a single zone gets none, because it has no choice of where to place validators.
/// Neither does a chain without a quorum, which has a more urgent problem.
pub(crate) fn zone_warnings(
    deployment: &HealingDependencies<'_>,
    zones: &[ZoneStatus],
) -> Vec<OperatorWarning> {
    let observed = &deployment.observed;
    let seat_count = observed.seats.len();
    let quorum = observed.current_quorum();

    let candidate_zones = observed
        .candidates
        .iter()
        .map(|candidate| &candidate.zone)
        .filter(|zone| zone.is_some());
    let used_zones: BTreeSet<&Option<Zone>> = zones
        .iter()
        .map(|zone| &zone.zone)
        .chain(candidate_zones)
        .collect();
    if used_zones.len() < 2 || observed.voting_count() < quorum {
        return Vec::new();
    }

    let fullest_zone = zones
        .iter()
        .min_by_key(|zone| Reverse(zone.validators.len()));
    let too_full = fullest_zone
        .filter(|zone| zone.validators.len() > seat_count - quorum)
        .map(|zone| OperatorWarning::FullZone {
            zone: zone.zone.clone(),
            validators: zone.validators.len(),
            n: seat_count,
            quorum,
            loss: zone.effect_of_loss,
        });

    let at_risk = zones
        .iter()
        .filter(|zone| zone.effect_of_loss == ZoneLossEffect::Stop)
        .filter_map(|zone| {
            Some(OperatorWarning::ZoneAtRisk {
                zone: zone.zone.clone(),
                why: zone.operator_needed_reasons.first()?.clone(),
            })
        });

    too_full.into_iter().chain(at_risk).collect()
}
