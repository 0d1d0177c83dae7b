//! A halt in `/status`, with its most likely cause.

use std::collections::BTreeSet;

use axolotl_common::{
    NodeId, Zone,
    registry_api::{ChainHalt, CodedNotice, NodeState, Notice, OWNERS_MISSING},
};

use super::readiness::HealingDependencies;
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

/// Why a validator does not vote. Causes that have the same remedy share a variant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NotVotingCause {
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
    deployment: &HealingDependencies<'_>,
    now: Now,
) -> Option<Box<ChainHalt>> {
    let mut halt = state.chain_progress.halt()?;
    halt.advice = Some(advice(state, deployment, now));
    Some(Box::new(halt))
}

/// Returns the most useful advice among the recovery's own, an inhibitor that keeps the registry
/// from acting, and the remedy for the validators that do not vote.
fn advice(state: &KernelState, deployment: &HealingDependencies<'_>, now: Now) -> Notice {
    let recovery = deployment.recovery.status();
    let recovery_advice = recovery.and_then(|shown| {
        let advice = shown.advice.as_ref()?;
        Some(Notice::new(
            &advice.code,
            format!("{}; {advice}", shown.summary),
        ))
    });
    let missing_owners = recovery
        .and_then(|shown| shown.advice.as_ref())
        .filter(|advice| advice.code == OWNERS_MISSING);

    // These codes say only that validators are missing, and not why.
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

    // Validators that have just returned are missing for the recovery until its next step.
    let observed = &deployment.observed;
    let lacks_quorum = observed.voting_count() < observed.current_quorum();

    match (remedy(state, deployment, now), recovery_advice, inhibitor) {
        (.., Some(inhibitor @ Inhibitor::ShutDown)) => inhibitor.into(),
        (_, Some(advice), _) if is_specific(&advice) => advice,
        (HaltRemedy::CheckNetwork, Some(advice), _) if lacks_quorum => advice,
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

/// Returns the remedy for the first cause that applies to any validator.
fn remedy(state: &KernelState, deployment: &HealingDependencies<'_>, now: Now) -> HaltRemedy {
    let observed = &deployment.observed;
    let verdicts = state.liveness_verdicts(now);

    let label = |seat: &Seat| {
        state
            .nodes
            .labels()
            .get(&seat.member.public_key)
            .unwrap_or(&seat.member.node_id)
            .clone()
    };
    // Both closures return `None` instead of an empty list.
    let seats_with = |cause: NotVotingCause| -> Option<Vec<&Seat>> {
        let reason = |seat| verdicts.get(&label(seat))?.reason.as_ref();
        let seats = observed
            .seats
            .iter()
            .filter(|seat| not_voting_cause(state, seat, reason(*seat)) == Some(cause));
        Some(Vec::from_iter(seats)).filter(|seats| !seats.is_empty())
    };
    let nodes_with = |cause| -> Option<Vec<NodeId>> {
        Some(seats_with(cause)?.into_iter().map(label).collect())
    };

    // If the registry hears from no node at all, the fault may be its own, so it blames no zone.
    let hears_any_node = verdicts
        .values()
        .any(|verdict| !matches!(verdict.state, NodeState::Failed | NodeState::Stopped));
    let is_zone_down = |zone: &Zone| {
        let has_replica = deployment
            .registry_placement
            .healthy_process_zones
            .iter()
            .flatten()
            .any(|replica_zone| replica_zone == zone);
        hears_any_node
            && !has_replica
            && state.nodes.all().iter().all(|(label, node)| {
                state.failure_domain(&node.record).as_ref() != Some(zone)
                    || verdicts.get(label).is_none_or(|verdict| {
                        matches!(verdict.state, NodeState::Failed | NodeState::Stopped)
                    })
            })
    };

    // A registry that hears from no running validator assumes that it is cut off, and starts
    // nothing.
    let may_start =
        !observed.is_registry_isolated(now) || seats_with(NotVotingCause::Silent).is_none();

    if let Some(seats) = seats_with(NotVotingCause::FullDisk) {
        let locations = seats.into_iter().map(|seat| {
            seat.zone
                .as_ref()
                .map_or_else(|| label(seat).to_string(), Zone::to_string)
        });
        HaltRemedy::FreeSpace {
            zones_or_node_labels: BTreeSet::from_iter(locations).into_iter().collect(),
        }
    } else if let Some(nodes) = nodes_with(NotVotingCause::Hung) {
        HaltRemedy::CheckDisks { nodes }
    } else if let Some(nodes) = nodes_with(NotVotingCause::Crashing).filter(|_| may_start) {
        HaltRemedy::ChangeRelease { nodes }
    } else if let Some(nodes) = nodes_with(NotVotingCause::Stopped).filter(|_| may_start) {
        HaltRemedy::StartNodes { nodes }
    } else if let Some(seats) = seats_with(NotVotingCause::Silent) {
        let running = observed.seats.len() - seats.len();
        let silent = seats
            .into_iter()
            .map(|seat| (label(seat), seat.zone.clone().filter(is_zone_down)));

        // No blocks are decided, so at least one more validator is needed even if a quorum claims
        // to vote.
        let missing_for_quorum = observed.current_quorum().saturating_sub(running).max(1);
        HaltRemedy::for_silent(silent.collect(), missing_for_quorum)
    } else if let Some(nodes) = nodes_with(NotVotingCause::Starting) {
        HaltRemedy::AwaitNodes { nodes }
    } else {
        HaltRemedy::CheckNetwork
    }
}

/// Returns why a seat's validator does not vote, if a remedy applies.
///
/// `reason` comes from the node's liveness verdict, which makes no allowance for an upgrade or a
/// maintenance.
fn not_voting_cause(
    state: &KernelState,
    seat: &Seat,
    reason: Option<&NodeStateReason>,
) -> Option<NotVotingCause> {
    let node = state.nodes.by_key(&seat.member.public_key);

    // Check the disk first: between its crashes, a validator with a full disk sends heartbeats and
    // counts as healthy.
    if node.is_some_and(|node| state.has_full_disk(node)) {
        return Some(NotVotingCause::FullDisk);
    }

    let (ValidatorCondition::Failed { why, .. } | ValidatorCondition::Waiting { why, .. }) =
        &seat.condition
    else {
        return reason
            .filter(|_| !seat.condition.is_voting())
            .map(|_| NotVotingCause::Silent);
    };

    let managed = node.and_then(|node| state.managed_nodes.managed_of(&node.record));
    let awaits_operator_start = || {
        seat.is_instance_running == Some(false)
            && managed.is_some_and(|managed| {
                managed.start_responsibility() == NodeStartResponsibility::Operator
            })
    };

    Some(match (why, reason.unwrap_or(why)) {
        (
            NodeStateReason::Vacant
            | NodeStateReason::RevokedByOwner
            | NodeStateReason::KeyReplaced { .. }
            | NodeStateReason::Unfit { .. },
            _,
        ) => return None,
        (_, NodeStateReason::Exited { how, .. }) if how.is_disk_full() => NotVotingCause::FullDisk,
        (_, NodeStateReason::Hung) => NotVotingCause::Hung,
        _ if awaits_operator_start() => NotVotingCause::Stopped,
        (
            _,
            NodeStateReason::Silent { .. }
            | NodeStateReason::Unregistered
            | NodeStateReason::NoContainer
            | NodeStateReason::Stopped { .. },
        ) => NotVotingCause::Silent,
        (NodeStateReason::CrashLoop, _) | (_, NodeStateReason::Exited { .. }) => {
            NotVotingCause::Crashing
        }
        (NodeStateReason::Syncing, _) => NotVotingCause::Starting,
        _ => reason.map(|_| NotVotingCause::Starting)?,
    })
}

#[cfg(test)]
mod tests;
