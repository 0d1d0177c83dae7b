//! Assembles the inputs of the planner and of a recovery from the kernel's state at one moment.

use std::collections::BTreeMap;

use axolotl_common::{NodeId, PublicKey, QuorumRule, Zone, registry_api::NodeState};

use super::{
    archives, candidates, cordon, exits, forming, inhibitors, observed_instances, owners,
    proposals, seats,
};
use crate::{
    Now,
    kernel::{
        fleet::lifecycle::Managed,
        frontier,
        membership::chain::TrackedChain,
        nodes::liveness::Verdicts,
        planner::{
            desired::{Desired, DesiredState},
            observed::{
                CandidateStage, GenesisFormation, Observed, ObservedInstance, PendingChange, Seat,
                ValidatorCondition,
            },
            placement,
        },
        recovery::{ClusterView, NodeView},
        state::KernelState,
    },
    types::{
        node::Leaving,
        reason::{Fence, Reason, Removal, Stop},
        rights::Standing,
    },
};

/// Returns the desired state of the cluster.
pub(crate) fn desired(state: &KernelState) -> Desired {
    Desired {
        validators: state.membership.target(),
        shutdown: state.fleet.is_shut_down(),
        nodes: state
            .fleet
            .managed()
            .iter()
            .map(|(label, managed)| (label.clone(), desired_state_of(state, managed)))
            .collect(),
    }
}

/// Returns the desired state of one managed node.
fn desired_state_of(state: &KernelState, managed: &Managed) -> DesiredState {
    if let Some(why) = managed.record.removing {
        return DesiredState::Removed(why);
    }

    // A validator that the operator has deleted is removed only once it has lost its seat.
    let node = state.nodes.node_run_by(&managed.record.label);
    let leaving = node.and_then(|node| node.record.leaving);
    let has_seat =
        node.is_some_and(|node| state.membership.has_or_gets_seat(&node.record.public_key));
    if leaving == Some(Leaving::Delete) && !has_seat {
        return DesiredState::Removed(Removal::Deleted);
    }

    match managed.record.stopped {
        Some(Stop::Drained) => DesiredState::Drained,
        Some(_) if leaving == Some(Leaving::Drain) => DesiredState::Drained,
        Some(stop) => DesiredState::Stopped(stop),
        None => DesiredState::Run,
    }
}

/// Returns the observed state of the cluster. `fence` is the reason why the registry must not act,
/// if there is one.
pub(crate) fn observe(state: &KernelState, now: Now, fence: Option<Fence>) -> Observed {
    let verdicts = state.verdicts(now);
    let chain = state.membership.chain();
    let rule = chain.map_or_else(QuorumRule::default, |chain| chain.validators.rule());

    let seats = current_seats(state, &verdicts, now);
    let mut candidates = candidates::candidates(state, &verdicts, now);
    placement::sort(&mut candidates, &seats, rule, state.membership.target());

    let mut observed = Observed {
        runs_nodes: state.fleet.runs_nodes(),
        inhibitors: inhibitors::inhibitors(state, fence, now),
        forming: chain.is_none().then(|| formation_progress(state)),
        quorum: rule,
        seats,
        pending: chain.and_then(|chain| pending_change_of(chain, now)),
        recovering: state.recovering.clone(),
        owners: owners::observed(state, &candidates),
        candidates,
        places: state
            .fleet
            .managed()
            .values()
            .map(|managed| observed_instances::place(state, managed, &verdicts, now))
            .collect(),
        unapproved: forming::unapproved(state, |node| {
            let health = verdicts
                .get(&node.record.label)
                .map(|verdict| verdict.state);
            chain.is_some() && candidates::stage(node, health) == CandidateStage::Ready
        }),
        dismissed: observed_instances::dismissed(state, &verdicts),
        living: candidates::living(state, &verdicts),
        archives: state
            .nodes
            .all()
            .iter()
            .filter(|(_, node)| node.record.archive)
            .map(|(label, _)| label.clone())
            .collect(),
        restarting: state
            .feature_requests
            .excused
            .clone()
            .map(|(instance, _)| instance),
        rules: state.rules.clone(),

        // `crate::planning` fills this in, because it depends on the history feature.
        serving: Vec::new(),

        // The steps below fill these in.
        cordon: None,
        silent: None,
        follow_up: None,
    };

    // The order matters. The cordon excuses some validators, lost votes may then make one fail, and
    // the last two steps depend on the final conditions of the seats.
    cordon::apply(state, &mut observed);
    observed.review_silence(state.conduct.last_swap(), now);
    archives::reserve_seat(state, &mut observed);
    observed.follow_up = proposals::follow_up(state, &observed, now).and_then(Result::ok);
    observed
}

/// Returns the seats of the epoch in force; none before the genesis.
fn current_seats(state: &KernelState, verdicts: &Verdicts, now: Now) -> Vec<Seat> {
    let Some(chain) = state.membership.chain() else {
        return Vec::new();
    };

    let reached_by_peers = state.reached(now);
    chain
        .validators
        .members()
        .iter()
        .map(|member| {
            let reached_at = reached_by_peers.get(&member.public_key).copied();
            seats::seat(state, member, verdicts, reached_at, now)
        })
        .collect()
}

/// Returns the signed record that the planner has to wait for, if there is one.
fn pending_change_of(chain: &TrackedChain, now: Now) -> Option<PendingChange> {
    let signed = chain.pending.as_ref()?;

    // A parameter record may wait for days, and must not hold up healing. If another record
    // displaces it, it is signed again.
    let is_params_record = signed.record.kind.params().is_some();
    if is_params_record && chain.replaceable_at() <= now {
        return None;
    }

    Some(PendingChange {
        epoch: signed.record.number,
        members: signed.record.members.clone(),
        replaceable_at: chain.replaceable_at(),
    })
}

/// Returns the cluster as a recovery sees it; `None` before the genesis.
pub(crate) fn seen(state: &KernelState, now: Now, fence: Option<Fence>) -> Option<ClusterView<'_>> {
    seen_with(state, &observe(state, now, None), now, fence)
}

/// Works like [`seen`], for a caller that already has the observed state.
pub(crate) fn seen_with<'a>(
    state: &'a KernelState,
    observed: &Observed,
    now: Now,
    fence: Option<Fence>,
) -> Option<ClusterView<'a>> {
    let chain = state.membership.chain()?;

    // A shutdown or the registry's own isolation looks like a lost quorum, and must not start a
    // recovery.
    let fence = if state.fleet.is_shut_down() {
        Some(Fence::ShuttingDown)
    } else if observed.is_isolated(now) {
        Some(Fence::CutOff)
    } else {
        fence
    };

    let is_unfit = |seat: &&Seat| {
        matches!(
            seat.condition,
            ValidatorCondition::Failed {
                why: Reason::Unfit { .. },
                ..
            }
        )
    };
    let has_unready_candidate = observed
        .candidates
        .iter()
        .any(|candidate| candidate.stage != CandidateStage::Ready);

    Some(ClusterView {
        unfit: observed
            .seats
            .iter()
            .filter(is_unfit)
            .map(|seat| seat.member.node_id.clone())
            .collect(),
        frontier: frontier::highest(state),
        epochs: chain.epochs(),
        nodes: nodes_for_recovery(state, observed, now),
        trust: state.rules.trust,
        platform: state.rules.platform,
        endorsements: state.endorsements.clone(),
        exits_proven: exits::are_proven(state, now),
        awaits_restarts: exits::awaits_restarts(state, &observed.seats, now),
        awaits_heartbeats: awaits_first_heartbeats(state, observed, now),
        expects_nodes: can_add_nodes(observed) || has_unready_candidate,
        fence,
    })
}

/// Returns the registered nodes that a recovery may use: all but the unfit and superseded ones.
fn nodes_for_recovery(
    state: &KernelState,
    observed: &Observed,
    now: Now,
) -> BTreeMap<PublicKey, NodeView> {
    let verdicts = state.verdicts(now);

    let mut nodes = BTreeMap::new();
    for (label, node) in state.nodes.all() {
        let heartbeat = node.live.beat.as_ref().map(|(_, beat)| beat);
        let is_unfit = heartbeat.is_some_and(|beat| beat.unfit.is_some());
        if is_unfit || node.record.superseded_by.is_some() {
            continue;
        }

        // A registration alone is not enough. Only a heartbeat shows that the node still has the
        // log of its votes.
        let has_confirmed_data = heartbeat.is_some_and(|beat| !beat.data_lost);
        let was_seen_recently = node
            .live
            .heard
            .is_some_and(|at| state.rules.is_news(at, now));

        let is_alive = matches!(
            verdicts.get(label).map(|verdict| verdict.state),
            Some(NodeState::Healthy | NodeState::Syncing | NodeState::Unreachable)
        );
        let candidate = observed
            .candidates
            .iter()
            .find(|candidate| candidate.label == *label);

        let node_view = NodeView {
            member: node.record.as_member(),
            stream: node.live.stream,
            heard: has_confirmed_data && was_seen_recently,
            live: is_alive || state.is_excused(&node.record, now),
            candidate: candidate.is_some_and(|candidate| candidate.member.is_some()),
            revoked: node.record.standing == Standing::Revoked,
            level: candidate.is_some_and(|candidate| candidate.stage == CandidateStage::Ready),
            height: heartbeat.map_or(state.membership.origin().height(), |beat| beat.height),
        };
        nodes.insert(node.record.public_key, node_view);
    }
    nodes
}

/// Returns whether this process or the chain has just started, and the validators that have yet to
/// report would complete a quorum.
fn awaits_first_heartbeats(state: &KernelState, observed: &Observed, now: Now) -> bool {
    let origin_height = state.membership.origin().height();
    let has_process_just_started = now < observed.rules.timings.unhealthy_after;
    let has_chain_just_started = state
        .nodes
        .all()
        .values()
        .all(|node| node.live.head <= origin_height);
    if !has_process_just_started && !has_chain_just_started {
        return false;
    }

    let count_waiting_for = |reasons: &[Reason]| {
        let is_waiting = |seat: &&Seat| match &seat.condition {
            ValidatorCondition::Waiting { why, .. } => reasons.contains(why),
            _ => false,
        };
        observed.seats.iter().filter(is_waiting).count()
    };
    let yet_to_report = count_waiting_for(&[
        Reason::NotHeardYet,
        Reason::NotRegisteredYet,
        Reason::NoHeartbeatYet,
    ]);
    let reporting = observed.voting() + count_waiting_for(&[Reason::NotVotingYet, Reason::Syncing]);

    let missing_for_quorum = observed.quorum_now().saturating_sub(reporting);
    missing_for_quorum > 0 && missing_for_quorum <= yet_to_report
}

/// Returns whether the planner adds nodes for empty seats, now or after a back-off.
fn can_add_nodes(observed: &Observed) -> bool {
    let is_replacement = true;
    observed.runs_nodes
        && observed.owners.is_none()
        && observed.room(is_replacement) > 0
        && !observed.is_refused()
}

/// Returns what the genesis still needs.
fn formation_progress(state: &KernelState) -> GenesisFormation {
    let is_yet_to_register = |managed: &&Managed| {
        managed.is_wanted() && state.nodes.node_run_by(&managed.record.label).is_none()
    };
    GenesisFormation {
        missing: forming::waiting_for(state),
        on_their_way: state
            .fleet
            .managed()
            .values()
            .filter(is_yet_to_register)
            .count(),
        not_before: state.rules.genesis_timeout,
    }
}

/// Returns the zones for the first start of an instance, the best first. Returns none if the
/// runtime knows no zones.
pub(crate) fn zones_for(state: &KernelState, label: &NodeId, now: Now) -> Vec<Zone> {
    if state.rules.zones.is_empty() {
        return Vec::new();
    }
    let observed = observe(state, now, None);

    // Count the other running nodes that may get a seat, which observers never do. Otherwise nodes
    // that are started together would all choose the same zone.
    let may_get_seat = |instance: &&ObservedInstance| {
        instance.running
            && !instance.member
            && instance.useless.is_none()
            && instance.label != *label
    };
    let incoming_zones: Vec<Option<Zone>> = observed
        .places
        .iter()
        .filter(may_get_seat)
        .filter_map(|instance| state.fleet.managed().get(&instance.label))
        .filter(|managed| !managed.record.observer)
        .map(|managed| managed.zone().cloned())
        .collect();

    let mut zones = placement::order(
        &observed,
        state.membership.target(),
        &incoming_zones,
        &state.rules.zones,
    );
    if let Some(cordon) = &observed.cordon {
        zones.retain(|zone| *zone != cordon.zone);
    }
    zones
}
