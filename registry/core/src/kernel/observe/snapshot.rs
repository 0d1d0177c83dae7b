//! The inputs of the planner and of a recovery at one moment.

use std::collections::BTreeMap;

use axolotl_common::{NodeId, QuorumRule, Zone, registry_api::NodeState};

use super::{
    archives,
    candidates::{self, stage},
    cordon, exits, forming, inhibitors, observed_instances, owners, proposals, seats,
};
use crate::{
    Now,
    kernel::{
        fleet::lifecycle::Managed,
        frontier,
        planner::{
            desired::{Desired, DesiredState},
            observed::{
                CandidateStage, GenesisFormation, Observed, ObservedInstance, PendingChange, Seat,
                ValidatorCondition,
            },
            placement::{self, order},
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

/// Returns the desired state.
pub(crate) fn desired(state: &KernelState) -> Desired {
    let wish = |managed: &Managed| {
        let node = state.nodes.node_run_by(&managed.record.label);
        let leaving = node.and_then(|node| node.record.leaving);
        let votes =
            node.is_some_and(|node| state.membership.has_or_gets_seat(&node.record.public_key));
        match (managed.record.removing, managed.record.stopped) {
            (Some(why), _) => DesiredState::Removed(why),
            (None, _) if leaving == Some(Leaving::Delete) && !votes => {
                DesiredState::Removed(Removal::Deleted)
            }
            (None, Some(Stop::Drained)) => DesiredState::Drained,
            (None, Some(_)) if leaving == Some(Leaving::Drain) => DesiredState::Drained,
            (None, Some(stop)) => DesiredState::Stopped(stop),
            (None, None) => DesiredState::Run,
        }
    };
    let nodes = state.fleet.managed().iter();
    Desired {
        validators: state.membership.target(),
        shutdown: state.fleet.is_shut_down(),
        nodes: nodes.map(|(label, m)| (label.clone(), wish(m))).collect(),
    }
}

/// Returns the observed state. `fence` is the reason why the registry must not act, if there is one.
pub(crate) fn observe(state: &KernelState, now: Now, fence: Option<Fence>) -> Observed {
    let verdicts = state.verdicts(now);
    let reached = state.reached(now);
    let chain = state.membership.chain();
    let seats: Vec<Seat> = chain
        .iter()
        .flat_map(|chain| chain.validators.members())
        .map(|member| {
            let by_peers = reached.get(&member.public_key).copied();
            seats::seat(state, member, &verdicts, by_peers, now)
        })
        .collect();
    let mut candidates = candidates::candidates(state, &verdicts, now);
    let rule = chain.map_or_else(QuorumRule::default, |chain| chain.validators.rule());
    placement::sort(&mut candidates, &seats, rule, state.membership.target());
    let archives = state
        .nodes
        .all()
        .iter()
        .filter(|(_, node)| node.record.archive);
    let mut observed = Observed {
        runs_nodes: state.fleet.runs_nodes(),
        inhibitors: inhibitors::inhibitors(state, fence, now),
        forming: chain.is_none().then(|| forming(state)),
        quorum: rule,
        seats,
        pending: chain.and_then(|chain| {
            let signed = chain.pending.as_ref()?;
            // A parameter record may wait for days, and must not hold up healing. It is signed again if it is displaced.
            if signed.record.kind.params().is_some() && chain.replaceable_at() <= now {
                return None;
            }
            Some(PendingChange {
                epoch: signed.record.number,
                members: signed.record.members.clone(),
                replaceable_at: chain.replaceable_at(),
            })
        }),
        follow_up: None,
        recovering: state.recovering.clone(),
        owners: owners::observed(state, &candidates),
        candidates,
        places: state
            .fleet
            .managed()
            .values()
            .map(|m| observed_instances::place(state, m, &verdicts, now))
            .collect(),
        unapproved: forming::unapproved(state, |node| {
            let verdict = verdicts.get(&node.record.label);
            chain.is_some()
                && stage(node, verdict.map(|verdict| verdict.state)) == CandidateStage::Ready
        }),
        dismissed: observed_instances::dismissed(state, &verdicts),
        serving: Vec::new(),
        living: candidates::living(state, &verdicts),
        archives: archives.map(|(label, _)| label.clone()).collect(),
        restarting: state
            .feature_requests
            .excused
            .clone()
            .map(|(instance, _)| instance),
        rules: state.rules.clone(),

        silent: None,
        cordon: None,
    };
    cordon::apply(state, &mut observed);
    observed.review_silence(state.conduct.last_swap(), now);
    archives::reserve_seat(state, &mut observed);
    observed.follow_up = proposals::follow_up(state, &observed, now).and_then(Result::ok);
    observed
}

/// Returns the cluster as a recovery sees it; `None` before the genesis.
pub(crate) fn seen(state: &KernelState, now: Now, fence: Option<Fence>) -> Option<ClusterView<'_>> {
    seen_with(state, &observe(state, now, None), now, fence)
}

/// As [`seen`], from a state that was observed already.
pub(crate) fn seen_with<'a>(
    state: &'a KernelState,
    observed: &Observed,
    now: Now,
    fence: Option<Fence>,
) -> Option<ClusterView<'a>> {
    let chain = state.membership.chain()?;
    let fence = if state.fleet.is_shut_down() {
        Some(Fence::ShuttingDown)
    } else if observed.is_isolated(now) {
        Some(Fence::CutOff)
    } else {
        fence
    };
    let candidate = |label: &NodeId| observed.candidates.iter().find(|c| c.label == *label);
    let verdicts = state.verdicts(now);
    let mut nodes = BTreeMap::new();
    for (label, node) in state.nodes.all() {
        let beat = node.live.beat.as_ref().map(|(_, beat)| beat);
        let unfit = beat.is_some_and(|beat| beat.unfit.is_some());
        if unfit || node.record.superseded_by.is_some() {
            continue;
        }
        let health = verdicts.get(label).map(|verdict| verdict.state);
        let candidate = candidate(label);
        let heard = |at: Now| state.rules.is_news(at, now);
        let facts = NodeView {
            member: node.record.as_member(),
            stream: node.live.stream,
            // A node that has just registered has not reported yet whether it can answer for its votes.
            heard: beat.is_some_and(|beat| !beat.data_lost) && node.live.heard.is_some_and(heard),
            live: matches!(
                health,
                Some(NodeState::Healthy | NodeState::Syncing | NodeState::Unreachable)
            ) || state.is_excused(&node.record, now),
            candidate: candidate.is_some_and(|c| c.member.is_some()),
            revoked: node.record.standing == Standing::Revoked,
            level: candidate.is_some_and(|c| c.stage == CandidateStage::Ready),
            height: beat.map_or(state.membership.origin().height(), |beat| beat.height),
        };
        nodes.insert(node.record.public_key, facts);
    }
    let is_unfit = |seat: &&Seat| {
        matches!(
            seat.condition,
            ValidatorCondition::Failed {
                why: Reason::Unfit { .. },
                ..
            }
        )
    };
    Some(ClusterView {
        unfit: observed
            .seats
            .iter()
            .filter(is_unfit)
            .map(|seat| seat.member.node_id.clone())
            .collect(),
        frontier: frontier::highest(state),
        epochs: chain.epochs(),
        nodes,
        trust: state.rules.trust,
        platform: state.rules.platform,
        endorsements: state.endorsements.clone(),
        exits_proven: exits::are_proven(state, now),
        awaits_restarts: exits::awaits_restarts(state, &observed.seats, now),
        awaits_heartbeats: awaits_heartbeats(state, observed, now),
        expects_nodes: can_add_nodes(observed)
            || observed
                .candidates
                .iter()
                .any(|one| one.stage != CandidateStage::Ready),
        fence,
    })
}

/// Whether this process or the chain has just started, and the validators that have yet to report would complete a quorum.
fn awaits_heartbeats(state: &KernelState, observed: &Observed, now: Now) -> bool {
    let count = |reasons: &[Reason]| {
        let waits = |seat: &&Seat| matches!(&seat.condition, ValidatorCondition::Waiting { why, .. } if reasons.contains(why));
        observed.seats.iter().filter(waits).count()
    };
    let unheard = count(&[
        Reason::NotHeardYet,
        Reason::NotRegisteredYet,
        Reason::NoHeartbeatYet,
    ]);
    let heard = observed.voting() + count(&[Reason::NotVotingYet, Reason::Syncing]);
    let origin = state.membership.origin().height();
    let is_early = now < observed.rules.timings.unhealthy_after
        || state
            .nodes
            .all()
            .values()
            .all(|node| node.live.head <= origin);
    is_early && (1..=unheard).contains(&observed.quorum_now().saturating_sub(heard))
}

/// Whether the planner adds nodes for empty seats, now or after a back-off.
fn can_add_nodes(observed: &Observed) -> bool {
    observed.runs_nodes
        && observed.owners.is_none()
        && observed.room(true) > 0
        && !observed.is_refused()
}

fn forming(state: &KernelState) -> GenesisFormation {
    let unregistered = |managed: &&Managed| {
        managed.is_wanted() && state.nodes.node_run_by(&managed.record.label).is_none()
    };
    GenesisFormation {
        missing: forming::waiting_for(state),
        on_their_way: state.fleet.managed().values().filter(unregistered).count(),
        not_before: state.rules.genesis_timeout,
    }
}

/// Returns the zones for the first start of an instance, the best first; none where the runtime knows no zones.
pub(crate) fn zones_for(state: &KernelState, label: &NodeId, now: Now) -> Vec<Zone> {
    if state.rules.zones.is_empty() {
        return Vec::new();
    }
    let observed = observe(state, now, None);
    let is_coming = |place: &&ObservedInstance| {
        place.running && !place.member && place.useless.is_none() && place.label != *label
    };
    let coming = observed.places.iter().filter(is_coming);
    let coming = coming.filter_map(|place| state.fleet.managed().get(&place.label));
    // Observers take no seat.
    let coming = coming.filter(|managed| !managed.record.observer);
    let coming = coming.map(|managed| managed.zone().cloned());
    let coming: Vec<Option<Zone>> = coming.collect();
    let mut zones = order(
        &observed,
        state.membership.target(),
        &coming,
        &state.rules.zones,
    );
    if let Some(hold) = observed.cordon.as_ref() {
        zones.retain(|zone| *zone != hold.zone);
    }
    zones
}
