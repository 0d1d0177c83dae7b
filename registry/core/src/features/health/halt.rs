//! A halt in `/status`, with its most likely cause.

use std::collections::BTreeSet;

use axolotl_common::{
    NodeId, Zone,
    registry_api::{ChainHalt, CodedNotice, NodeState, Notice, OWNERS_MISSING},
};

use super::readiness::Deployment;
use crate::{
    Now,
    kernel::{
        fleet::lifecycle::NodeStartResponsibility,
        planner::{
            observed::{Seat, ValidatorCondition},
            permits::Inhibitor,
        },
        recovery::RecoveryAdvice,
        state::KernelState,
    },
    types::{reason::NodeStateReason, remedy::HaltRemedy},
};

/// Why a validator does not vote, as far as its remedy differs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ailment {
    FullDisk,
    Hung,
    Crashing,
    Stopped,
    Silent,
    Starting,
}

/// Returns the halt, if there is one.
pub(crate) fn shown(
    state: &KernelState,
    deployment: &Deployment<'_>,
    now: Now,
) -> Option<Box<ChainHalt>> {
    let mut halt = state.chain_progress.halt()?;
    halt.advice = Some(advice(state, deployment, now));
    Some(Box::new(halt))
}

fn advice(state: &KernelState, deployment: &Deployment<'_>, now: Now) -> Notice {
    let recovery = deployment.recovery.status();
    let of_recovery = recovery.and_then(|shown| {
        let advice = shown.advice.as_ref()?;
        Some(Notice::new(
            &advice.code,
            format!("{}; {advice}", shown.summary),
        ))
    });
    let missing_owners = recovery
        .and_then(|shown| shown.advice.as_ref())
        .filter(|advice| advice.code == OWNERS_MISSING);

    // These say only that validators are missing, and not why.
    let bring_back = RecoveryAdvice::BringBack {
        platform: state.rules.platform,
    };
    let general_codes = [
        OWNERS_MISSING,
        bring_back.code(),
        RecoveryAdvice::AddNodes.code(),
    ];
    let is_specific = |advice: &Notice| !general_codes.contains(&advice.code.as_str());

    let inhibitor = deployment.permits.inhibitors().iter().find(|inhibitor| {
        matches!(
            inhibitor,
            Inhibitor::ShutDown | Inhibitor::RuntimeDown { .. } | Inhibitor::SignerDown { .. }
        )
    });
    match (remedy(state, deployment, now), of_recovery, inhibitor) {
        (.., Some(inhibitor @ Inhibitor::ShutDown)) => inhibitor.into(),
        (_, Some(advice), _) if is_specific(&advice) => advice,
        (HaltRemedy::CheckNetwork, Some(advice), _) => advice,
        (HaltRemedy::CheckNetwork, _, Some(inhibitor @ Inhibitor::SignerDown { .. }))
            if deployment.observed.recovery.is_some() =>
        {
            inhibitor.into()
        }
        (
            HaltRemedy::StartNodes { .. }
            | HaltRemedy::ChangeRelease { .. }
            | HaltRemedy::AwaitNodes { .. },
            _,
            Some(inhibitor @ Inhibitor::RuntimeDown { .. }),
        ) => inhibitor.into(),
        (remedy, ..) => {
            // The owners may be gone for good, but it is likelier that their nodes can be started.
            let mut advice = Notice::from(&remedy);
            if let Some(missing_owners) = missing_owners {
                advice.message = format!("{}; {missing_owners}", advice.message);
            }
            advice
        }
    }
}

fn remedy(state: &KernelState, deployment: &Deployment<'_>, now: Now) -> HaltRemedy {
    let (observed, verdicts) = (&deployment.observed, state.liveness_verdicts(now));
    let label = |seat: &Seat| {
        state
            .nodes
            .labels()
            .get(&seat.member.public_key)
            .unwrap_or(&seat.member.node_id)
            .clone()
    };
    let with = |wanted: Ailment| -> Option<Vec<&Seat>> {
        let reason = |seat| verdicts.get(&label(seat))?.reason.as_ref();
        let seats = observed
            .seats
            .iter()
            .filter(|seat| ailment(state, seat, reason(*seat)) == Some(wanted));
        Some(Vec::from_iter(seats)).filter(|seats| !seats.is_empty())
    };
    let nodes =
        |wanted| -> Option<Vec<NodeId>> { Some(with(wanted)?.into_iter().map(label).collect()) };
    // A registry that hears no node at all may be at fault itself.
    let hears_any = verdicts
        .values()
        .any(|verdict| !matches!(verdict.state, NodeState::Failed | NodeState::Stopped));
    let is_off = |zone: &Zone| {
        let has_replica = deployment
            .registry
            .zones
            .iter()
            .flatten()
            .any(|own| own == zone);
        hears_any
            && !has_replica
            && state.nodes.all().iter().all(|(label, node)| {
                state.failure_domain(&node.record).as_ref() != Some(zone)
                    || verdicts.get(label).is_none_or(|verdict| {
                        matches!(verdict.state, NodeState::Failed | NodeState::Stopped)
                    })
            })
    };
    // A registry that hears no running validator takes itself for cut off, and starts nothing.
    let may_start = !observed.is_registry_isolated(now) || with(Ailment::Silent).is_none();
    if let Some(seats) = with(Ailment::FullDisk) {
        let places = seats.into_iter().map(|seat| {
            seat.zone
                .as_ref()
                .map_or_else(|| label(seat).to_string(), Zone::to_string)
        });
        HaltRemedy::FreeSpace {
            zones_or_node_labels: BTreeSet::from_iter(places).into_iter().collect(),
        }
    } else if let Some(nodes) = nodes(Ailment::Hung) {
        HaltRemedy::CheckDisks { nodes }
    } else if let Some(nodes) = nodes(Ailment::Crashing).filter(|_| may_start) {
        HaltRemedy::ChangeRelease { nodes }
    } else if let Some(nodes) = nodes(Ailment::Stopped).filter(|_| may_start) {
        HaltRemedy::StartNodes { nodes }
    } else if let Some(seats) = with(Ailment::Silent) {
        let running = observed.seats.len() - seats.len();
        let silent = seats
            .into_iter()
            .map(|seat| (label(seat), seat.zone.clone().filter(is_off)));
        // Without blocks, a quorum that only says that it votes is none.
        HaltRemedy::for_silent(
            silent.collect(),
            observed.current_quorum().saturating_sub(running).max(1),
        )
    } else if let Some(nodes) = nodes(Ailment::Starting) {
        HaltRemedy::AwaitNodes { nodes }
    } else {
        HaltRemedy::CheckNetwork
    }
}

/// `reason` is that of the node's verdict, which no upgrade or maintenance excuses.
fn ailment(state: &KernelState, seat: &Seat, reason: Option<&NodeStateReason>) -> Option<Ailment> {
    let node = state.nodes.by_key(&seat.member.public_key);
    // Between its crashes, such a validator sends heartbeats and counts as healthy.
    if node.is_some_and(|node| state.has_full_disk(node)) {
        return Some(Ailment::FullDisk);
    }
    let (ValidatorCondition::Failed { why, .. } | ValidatorCondition::Waiting { why, .. }) =
        &seat.condition
    else {
        return reason
            .filter(|_| !seat.condition.is_voting())
            .map(|_| Ailment::Silent);
    };

    let managed = node.and_then(|node| state.fleet.managed_of(&node.record));
    Some(match (why, reason.unwrap_or(why)) {
        (
            NodeStateReason::Vacant
            | NodeStateReason::RevokedByOwner
            | NodeStateReason::KeyReplaced { .. }
            | NodeStateReason::Unfit { .. },
            _,
        ) => return None,
        (_, NodeStateReason::Exited { how, .. }) if how.is_disk_full() => Ailment::FullDisk,
        (_, NodeStateReason::Hung) => Ailment::Hung,
        _ if seat.is_instance_running == Some(false)
            && managed.is_some_and(|managed| {
                managed.start_responsibility() == NodeStartResponsibility::Operator
            }) =>
        {
            Ailment::Stopped
        }
        (
            _,
            NodeStateReason::Silent { .. }
            | NodeStateReason::Unregistered
            | NodeStateReason::NoContainer
            | NodeStateReason::Stopped { .. },
        ) => Ailment::Silent,
        (NodeStateReason::CrashLoop, _) | (_, NodeStateReason::Exited { .. }) => Ailment::Crashing,
        (NodeStateReason::Syncing, _) => Ailment::Starting,
        _ => reason.map(|_| Ailment::Starting)?,
    })
}

#[cfg(test)]
mod tests;
