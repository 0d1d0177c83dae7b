//! The planner: pure functions from the [`DesiredCluster`] and the [`ObservedCluster`] state to
//! actions and reasons for waiting. `crate::planning` calls them together with the rules of the
//! features.
//!
//! An *instance* is the process, container or pod in which the runtime runs a node. A *candidate*
//! is a node without a seat that may get one. A seat is *outgoing* if its validator has failed or
//! is leaving. A *newcomer* is a candidate that takes a seat.
//!
//! [`permits`] says which operations are refused at present. Rules 1, 2 and 16 to 18 are rows of
//! that table.
//!
//! # Rules
//! 1. A shutdown stops every node and starts none. The newest stops first, and the leader last.
//! 2. A registry that is cut off, or whose store is older than the chain, only reports that.
//! 3. A node that crashes or stays hung is restarted with its data, after a growing back-off.
//! 4. A failed validator is swapped for a learner that has caught up, in one record. While a
//!    validator is failed, the number of validators is never raised.
//! 5. Validators are changed one at a time. No change may leave fewer living members than the
//!    quorum of the new set, and recent reports must show that the old set can finalise the change.
//! 6. A signed change that the validators do not carry out is replaced when another one is due.
//!    Otherwise a change that waits for its delay, or that removes a validator which has returned,
//!    would block the replacement of a failed validator.
//! 7. An existing candidate, caught up or not, is used before another is spawned, so that one
//!    failure causes one replacement. Of several, the one in the best zone is used ([`placement`]).
//!    A candidate with a lasting obstacle, such as a crash loop, is not waited for.
//! 8. When the set shrinks, the leader is removed last. Validators in the fullest zone go first,
//!    and among those the newest.
//! 9. While a lost quorum is being recovered, replacements are prepared as usual, but the recovery
//!    decides who votes.
//! 10. A node without the right to be a validator is never a candidate ([`crate::types::rights`]).
//! 11. A node that is not needed is removed after a grace period, if a registry created it. One is
//!     kept for each validator that is being restarted, which may yet have to be replaced.
//! 12. A node that leaves by the operator's decision, or is not needed, keeps running while others
//!     fetch the older blocks that too few nodes hold. The history feature names these nodes.
//! 13. A validator that is alive is replaced after those that are gone ([`lost_votes`]).
//! 14. During a planned restart, validators are changed only for failures.
//! 15. A proposal that a change of the validators has displaced is signed again afterwards. A motion
//!     yields only to the replacement of a failed validator, so that no series of swaps keeps it out.
//! 16. Until enough validators have called this process, only nodes whose data is here are started,
//!     and none is created or removed. To a registry that runs on a copy of the store, the nodes of
//!     the active registry seem to be gone.
//! 17. The same holds for a restored or adopted store until it has taken over.
//! 18. No node is added while the runtime cannot start one.
//! 19. An owned seat passes only to a spare of its owner (`planner/owners.rs`).
//! 20. Only healing may make the quorum depend more on a cordoned zone (`planner/cordon.rs`).

pub(crate) mod cordon;
pub mod desired;
pub mod lost_votes;
pub mod observed;
mod owners;
pub mod permits;
pub mod placement;
pub(crate) mod vacancies;

use std::cmp::Reverse;

use axolotl_common::{Member, NodeId, PublicKey, sim_assert};

use self::{
    desired::{DesiredCluster, DesiredNodeState},
    observed::{
        Candidate, CandidateStage, GenesisFormation, ObservedCluster, ObservedInstance,
        REPORT_RECHECK_INTERVAL, SURPLUS_GRACE, Seat, ValidatorCondition,
    },
    permits::{AutomaticOperation, Inhibitor, OperationPermits},
    placement::ZoneOccupancy,
};
use crate::{
    Now, mutant,
    types::{
        instance::InstanceOrigin,
        plan::{Plan, PlanAction, PlanWaitReason, QuorumShortfall, SeatChange, SpawnReason},
        reason::{NodeStateReason, RemovalReason},
    },
};

/// Interval at which a transient inhibitor without a timer is checked again.
const INHIBITOR_RECHECK_INTERVAL: Now = Now::from_secs(1);

/// Everything that the planner's rules read while they make one plan.
#[derive(Clone, Copy)]
pub(crate) struct PlanContext<'a> {
    pub(crate) desired: &'a DesiredCluster,
    pub(crate) observed: &'a ObservedCluster,
    pub(crate) operation_permits: &'a OperationPermits,
    pub(crate) planned_restart: Option<PlannedInstanceRestart<'a>>,
    pub(crate) now: Now,
}

/// A restart that a feature has ordered, such as for an upgrade.
#[derive(Clone, Copy)]
pub(crate) struct PlannedInstanceRestart<'a> {
    pub(crate) instance: &'a NodeId,
    /// Whether the instance has failed since the restart. The planner then does not start it again,
    /// because it would fail in the same way.
    pub(crate) has_failed_since_restart: bool,
}

impl PlanContext<'_> {
    /// Returns whether a planned restart is under way. Changing the validators at the same time
    /// could cost the quorum.
    pub(crate) fn has_planned_restart(self) -> bool {
        self.planned_restart.is_some() && !mutant!(UpgradeBesideChange)
    }

    /// Returns whether an operation is permitted. If an inhibitor that ends by itself refuses the
    /// operation, schedules another plan for the time at which it may have ended.
    pub(crate) fn check_permit(self, operation: AutomaticOperation, plan: &mut Plan) -> bool {
        let Some(inhibitor) = self.operation_permits.refusal(operation) else {
            return true;
        };

        if let Some(expires_at) = inhibitor.expires_at() {
            plan.replan_by(expires_at);
        } else if inhibitor.is_transient() {
            plan.replan_by(self.now + INHIBITOR_RECHECK_INTERVAL);
        }

        let is_spawn_pause = matches!(inhibitor, Inhibitor::SpawnPause { .. });
        if is_spawn_pause && !plan.wait_reasons.contains(&PlanWaitReason::SpawnPause) {
            plan.wait_reasons.push(PlanWaitReason::SpawnPause);
        }
        false
    }
}

/// Starts the nodes that the genesis still needs.
pub(crate) fn form_genesis(view: PlanContext<'_>, formation: &GenesisFormation, plan: &mut Plan) {
    if !view.observed.runtime_starts_nodes {
        return;
    }
    if view.now < formation.start_instances_not_before {
        plan.replan_by(formation.start_instances_not_before);
        return;
    }

    start_missing_instances(view, plan);

    let nodes_to_spawn = formation
        .missing_node_count
        .saturating_sub(formation.unregistered_instance_count);
    for _ in 0..nodes_to_spawn {
        plan.actions.push(PlanAction::Spawn {
            why: SpawnReason::Genesis,
        });
    }
}

/// Restarts nodes that are down or hung, stops those that have left, and changes the validators.
pub(crate) fn heal(view: PlanContext<'_>, plan: &mut Plan) {
    sim_assert!(
        !view.desired.is_shut_down && view.operation_permits.fence().is_none(),
        "the registry is neither shut down nor fenced"
    );

    for inhibitor in view.operation_permits.inhibitors() {
        if let Inhibitor::Contact {
            validators_heard_from: have,
            required_validators: needed,
        } = *inhibitor
        {
            plan.wait_reasons.push(PlanWaitReason::Contact {
                validators_heard_from: have,
                required_validators: needed,
            });
        }
    }

    start_missing_instances(view, plan);
    stop_hung_instances(view, plan);

    for node in &view.observed.operator_removed_nodes {
        plan.actions.push(PlanAction::Dismiss(node.clone()));
    }
    for node in &view.observed.removed_nodes_serving_history {
        plan.wait_reasons
            .push(PlanWaitReason::History { node: node.clone() });
        plan.replan_by(view.now + REPORT_RECHECK_INTERVAL);
    }

    reconcile_validators(view, plan);
}

/// Stops every running instance: the newest first, and the leader last (rule 1).
pub(crate) fn shut_down(observed: &ObservedCluster, plan: &mut Plan) {
    let mut running_instances: Vec<&ObservedInstance> = observed
        .instances
        .iter()
        .filter(|instance| instance.is_running)
        .collect();
    running_instances.sort_by_key(|instance| (instance.is_leader, Reverse(instance.node_number)));

    for instance in running_instances {
        plan.actions.push(PlanAction::Stop(instance.label.clone()));
    }
}

/// Starts the instances that should run and do not, each as soon as its back-off is over.
pub(crate) fn start_missing_instances(view: PlanContext<'_>, plan: &mut Plan) {
    let mut instances_to_start: Vec<&ObservedInstance> = view
        .observed
        .instances
        .iter()
        .filter(|instance| should_start(view, instance))
        .collect();
    instances_to_start.sort_by_key(|instance| instance.node_number);

    for instance in instances_to_start {
        let label = instance.label.clone();
        match instance.start_backoff_until {
            Some(backoff_until) if view.now < backoff_until => {
                plan.replan_by(backoff_until);
                plan.wait_reasons
                    .push(PlanWaitReason::BackOff { node: label });
            }
            _ => plan.actions.push(PlanAction::Start(label)),
        }
    }
}

/// Returns whether an instance is to be started once its back-off is over.
fn should_start(view: PlanContext<'_>, instance: &ObservedInstance) -> bool {
    if !is_down(view.desired, instance) || instance.removal_reason.is_some() {
        return false;
    }

    let operation = if instance.has_node_data {
        AutomaticOperation::Restart
    } else {
        AutomaticOperation::Create
    };
    // Before the genesis no node has a seat, so a crash-looping node is not given up for lacking a
    // seat.
    let is_abandoned = view.observed.genesis_formation.is_none() && is_given_up(instance);
    let has_failed_planned_restart = view.planned_restart.is_some_and(|restart| {
        restart.has_failed_since_restart && *restart.instance == instance.label
    });

    view.operation_permits.allows(operation) && !is_abandoned && !has_failed_planned_restart
}

/// Stops the instances that have been hung for too long, so that a later plan starts them again.
/// Skips those that are to be removed anyway.
fn stop_hung_instances(view: PlanContext<'_>, plan: &mut Plan) {
    for instance in &view.observed.instances {
        let should_keep_running = instance.is_running
            && instance.removal_reason.is_none()
            && view.desired.state_of(&instance.label) == DesiredNodeState::Run;
        if !should_keep_running {
            continue;
        }
        let Some(hung_since) = instance.hung_since else {
            continue;
        };

        let stop_at = hung_since + view.observed.rules.timings.patience_with_hung_node();
        if view.now < stop_at {
            plan.replan_by(stop_at);
        } else {
            plan.actions.push(PlanAction::Stop(instance.label.clone()));
        }
    }
}

/// Returns whether an instance should run and does not.
fn is_down(desired: &DesiredCluster, instance: &ObservedInstance) -> bool {
    desired.state_of(&instance.label) == DesiredNodeState::Run
        && !instance.is_missing_from_runtime
        && !instance.is_running
}

/// Returns whether an instance that another tool created is in a crash loop and has no seat. The
/// registry must not remove such an instance as it would one of its own, so it leaves it down.
fn is_given_up(instance: &ObservedInstance) -> bool {
    instance.created_by == InstanceOrigin::External
        && instance.is_crash_looping
        && !instance.has_or_gets_seat
}

/// Returns the seats that are to be given to other nodes, the most urgent first: failed validators
/// before leaving ones, those that are gone before those that still vote, then by time of failure.
pub(crate) fn outgoing_seats(observed: &ObservedCluster) -> Vec<&Seat> {
    let mut outgoing: Vec<&Seat> = observed
        .seats
        .iter()
        .filter(|seat| is_outgoing(seat))
        .collect();

    outgoing.sort_by_key(|seat| {
        let is_leaving = !has_failed(seat);
        let (votes_despite_failure, failed_since) = match seat.condition {
            ValidatorCondition::Failed {
                is_voting, since, ..
            } => (is_voting, since),
            _ => (false, Now::ZERO),
        };
        (
            is_leaving,
            votes_despite_failure,
            failed_since,
            seat.node_number,
        )
    });
    outgoing
}

/// Returns whether a seat is to be given to another node.
pub(crate) fn is_outgoing(seat: &Seat) -> bool {
    matches!(
        seat.condition,
        ValidatorCondition::Failed { .. } | ValidatorCondition::Leaving { .. }
    )
}

/// Returns whether the validator in a seat has failed.
pub(crate) fn has_failed(seat: &Seat) -> bool {
    matches!(seat.condition, ValidatorCondition::Failed { .. })
}

/// Returns how many validators keep their seat while their instance is being started again.
fn count_restarting_validators(desired: &DesiredCluster, observed: &ObservedCluster) -> usize {
    let has_instance_down = |seat: &Seat| {
        observed
            .instances
            .iter()
            .find(|instance| seat.instance_label.as_ref() == Some(&instance.label))
            .is_some_and(|instance| is_down(desired, instance))
    };
    observed
        .seats
        .iter()
        .filter(|seat| !is_outgoing(seat) && has_instance_down(seat))
        .count()
}

/// Prepares the replacements that the validator set needs, and plans at most one change of the set.
fn reconcile_validators(view: PlanContext<'_>, plan: &mut Plan) {
    let PlanContext {
        desired,
        observed,
        now,
        ..
    } = view;
    let outgoing = outgoing_seats(observed);
    let has_failed_validator = outgoing.iter().any(|seat| has_failed(seat));

    report_seats(observed, &outgoing, plan);

    // A validator may only seem to have failed because the registry is cut off. Ask all validators
    // for a heartbeat, since one answer rules that out.
    if outgoing.iter().any(|seat| !is_confirmed(observed, seat)) {
        plan.actions.push(PlanAction::Probe);
    }

    if are_all_validators_stopped(desired, observed) {
        plan.wait_reasons.push(PlanWaitReason::AllStopped);
        return;
    }

    // During a recovery the planner may not change the set, but it must go on to add the nodes that
    // the recovery needs as replacements (rule 9).
    let may_change_validators = view.check_permit(AutomaticOperation::ChangeValidators, plan);
    if !may_change_validators && observed.recovery.is_none() {
        return;
    }

    let mut newcomers_needed = vacancies::newcomers_needed(desired, observed, outgoing.len());
    if has_failed_validator {
        // The number of validators is never raised while one of them is failed (rule 4).
        newcomers_needed = newcomers_needed.min(outgoing.len());
    }
    // A recovery may finalise a locked block that changes the validator set. The seats of that set
    // need nodes too.
    newcomers_needed = newcomers_needed.max(vacancies::unfilled_locked_seats(observed));

    // On a chain with owners, the owners provide the replacements (rule 19).
    match &observed.owners {
        Some(node_owners) => owners::report_waiting_seats(observed, node_owners, &outgoing, plan),
        None => spawn_missing_candidates(view, &outgoing, newcomers_needed, plan),
    }

    if let Some(recovery) = &observed.recovery {
        plan.wait_reasons
            .push(PlanWaitReason::Recovery(recovery.clone()));
        return;
    }

    if let Some(pending) = &observed.pending_epoch_change {
        let epoch = pending.epoch;
        plan.wait_reasons.push(PlanWaitReason::Record {
            pending_record_epoch: epoch,
        });
    }

    // A signed change gets time to be finalised before another replaces it (rules 5 and 6). During
    // a planned restart, only a failure justifies a change (rule 14).
    if let Some(pending) = &observed.pending_epoch_change
        && now < pending.may_be_superseded_at
    {
        plan.replan_by(pending.may_be_superseded_at);
    } else if !view.has_planned_restart() || has_failed_validator {
        plan_set_change(view, &outgoing, plan);
    }

    // A change may be waiting for validators without a recent report. Plan again soon, because each
    // of them will either report or be declared failed.
    if observed.recently_voting_count() < observed.voting_count() {
        plan.replan_by(now + REPORT_RECHECK_INTERVAL);
    }
}

/// Reports the validators that are waited for or outgoing, and the nodes that await approval.
fn report_seats(observed: &ObservedCluster, outgoing: &[&Seat], plan: &mut Plan) {
    for seat in &observed.seats {
        if let ValidatorCondition::Waiting {
            why,
            reevaluate_at: until,
        } = &seat.condition
        {
            plan.wait_reasons.push(PlanWaitReason::Validator {
                node: seat.member.node_id.clone(),
                why: why.clone(),
            });
            if let Some(until) = until {
                plan.replan_by(*until);
            }
        }
    }
    plan.wait_reasons
        .extend(observed.undelivered_votes_swap_deferral.clone());

    for node in &observed.unapproved_nodes {
        plan.wait_reasons
            .push(PlanWaitReason::Approval { node: node.clone() });
    }

    for seat in outgoing {
        let node = seat.member.node_id.clone();
        plan.wait_reasons.push(match &seat.condition {
            ValidatorCondition::Failed { why, .. } => PlanWaitReason::Replacement {
                node,
                why: why.clone(),
            },
            _ => PlanWaitReason::Departure { node },
        });
    }
}

/// Returns whether the condition of a seat can be relied on. A failure cannot, as long as the
/// registry's own isolation may explain it.
fn is_confirmed(observed: &ObservedCluster, seat: &Seat) -> bool {
    match seat.condition {
        ValidatorCondition::Failed { since, .. } => observed.is_failure_confirmed(since),
        _ => true,
    }
}

/// Returns whether every validator is down and none is to be started again, as when an operator
/// has shut the cluster down node by node.
fn are_all_validators_stopped(desired: &DesiredCluster, observed: &ObservedCluster) -> bool {
    let are_all_down = observed
        .seats
        .iter()
        .all(|seat| seat.is_instance_running == Some(false) && has_failed(seat));
    let will_all_stay_down = observed
        .instances
        .iter()
        .filter(|instance| instance.has_or_gets_seat)
        .all(|instance| {
            desired.state_of(&instance.label) != DesiredNodeState::Run
                || instance.is_missing_from_runtime
        });

    !observed.seats.is_empty() && are_all_down && will_all_stay_down
}

/// Adds nodes if there are fewer candidates than `newcomers_needed` (rule 7).
fn spawn_missing_candidates(
    view: PlanContext<'_>,
    outgoing: &[&Seat],
    newcomers_needed: usize,
    plan: &mut Plan,
) {
    let PlanContext {
        desired, observed, ..
    } = view;

    for candidate in observed.candidates.iter().take(newcomers_needed) {
        if let CandidateStage::NotReady(why) = &candidate.readiness_stage {
            plan.wait_reasons.push(PlanWaitReason::Candidate {
                node: candidate.label.clone(),
                why: why.clone(),
            });
        }
    }

    let existing_candidates = if mutant!(ReplacementRepeated) {
        0
    } else {
        vacancies::supply(observed, newcomers_needed)
    };
    if newcomers_needed <= existing_candidates {
        return;
    }
    let missing = newcomers_needed - existing_candidates;

    if !observed.runtime_starts_nodes {
        plan.wait_reasons
            .push(PlanWaitReason::UnmanagedNodesNeeded { missing });
        return;
    }
    if !view.check_permit(AutomaticOperation::AddValidator, plan) {
        return;
    }

    // `MAX_NODES` may allow fewer nodes than are missing.
    let seats_to_move = cordon::seats_to_move(observed);
    let is_replacement = !outgoing.is_empty() || seats_to_move > 0;
    let room = if mutant!(RoomIgnored) {
        missing
    } else {
        observed.room_for_nodes(is_replacement)
    };
    if room < missing {
        plan.wait_reasons.push(PlanWaitReason::NodeLimit {
            nodes_still_needed: missing,
            live_nodes: observed.living_non_observer_count,
            max_nodes: observed.rules.max_validators,
        });
    }

    // Vacancies are numbered by urgency, starting with the outgoing seats. The existing candidates
    // take the first ones, so each new node gets the reason of the next vacancy.
    let nodes_to_spawn = missing.min(room);
    for vacancy in existing_candidates..existing_candidates + nodes_to_spawn {
        let why = if let Some(seat) = outgoing.get(vacancy) {
            let node = seat.member.node_id.clone();
            if !is_confirmed(observed, seat) {
                plan.wait_reasons
                    .push(PlanWaitReason::Confirmation { node });
                continue;
            }
            match &seat.condition {
                ValidatorCondition::Failed { why, .. } => SpawnReason::Failed {
                    node,
                    why: why.clone(),
                },
                _ => SpawnReason::Leaving { node },
            }
        } else if vacancy < vacancies::unfilled_locked_seats(observed) {
            SpawnReason::LockedRecord
        } else if vacancy < outgoing.len() + seats_to_move {
            SpawnReason::Maintenance
        } else {
            SpawnReason::ScaleUp {
                current_validators: observed.seats.len(),
                target_validators: desired.validator_count,
            }
        };
        plan.actions.push(PlanAction::Spawn { why });
    }
}

/// Plans the most urgent change of the validator set, if the quorum allows it.
fn plan_set_change(view: PlanContext<'_>, outgoing: &[&Seat], plan: &mut Plan) {
    let observed = view.observed;
    sim_assert!(
        observed.recovery.is_none(),
        "no recovery is deciding about the validators"
    );

    let have = observed.seats.len();
    let wanted = view.desired.validator_count;
    if let Some(node_owners) = &observed.owners {
        owners::plan_change(observed, node_owners, outgoing, plan);
    } else if let Some(seat) = outgoing.first() {
        replace_or_remove_validator(observed, seat, wanted, plan);
        if have < wanted {
            plan.wait_reasons.push(PlanWaitReason::ScaleUpDeferred {
                current_validators: have,
                target_validators: wanted,
            });
        }
    } else if have < wanted {
        add_validator(observed, plan);
    } else if have > wanted {
        remove_surplus_validator(observed, wanted, plan);
    }

    // Repeat or withdraw a governance proposal only if no change of the validators is planned (rule
    // 15).
    if let Some(follow_up) = &observed.governance_proposal_follow_up
        && !plan.proposes_record()
    {
        propose(observed, current_members(observed), follow_up.clone(), plan);
    }
}

/// Removes an outgoing validator if the set may shrink, and otherwise swaps it for a ready
/// candidate, if there is one. `wanted` is the desired number of validators.
fn replace_or_remove_validator(
    observed: &ObservedCluster,
    leaver: &Seat,
    wanted: usize,
    plan: &mut Plan,
) {
    let node = leaver.member.node_id.clone();
    let have = observed.seats.len();

    // Without any prospect of a replacement, a validator that the operator removes could never
    // leave. In that case the set may shrink below the desired size, down to `MIN_NODES`. An
    // obstructed candidate is such a prospect: waiting for it costs no fault tolerance.
    let has_no_replacement = !observed.runtime_starts_nodes && observed.candidates.is_empty();
    let may_leave_unreplaced =
        has_no_replacement && !has_failed(leaver) && have > observed.rules.min_validators;

    if have > wanted || may_leave_unreplaced {
        let members = members_without(observed, leaver);
        propose(observed, members, SeatChange::Leaves { node }, plan);
    } else if let Some((candidate, newcomer)) = first_ready_candidate(observed) {
        let members = members_after_swap(observed, leaver, newcomer);
        let by = candidate.label.clone();
        propose(
            observed,
            members,
            SeatChange::Replaced {
                node,
                successor: by,
            },
            plan,
        );
    }
}

/// Gives a new seat to the first ready candidate, if there is one.
fn add_validator(observed: &ObservedCluster, plan: &mut Plan) {
    let Some((candidate, newcomer)) = first_ready_candidate(observed) else {
        return;
    };

    let mut members = current_members(observed);
    members.push(newcomer.clone());
    let node = candidate.label.clone();
    propose(observed, members, SeatChange::Added { node }, plan);
}

/// Removes one validator from a set that has more than `wanted` (rule 8).
fn remove_surplus_validator(observed: &ObservedCluster, wanted: usize, plan: &mut Plan) {
    let occupancy = ZoneOccupancy::of(&observed.seats, observed.quorum_rule, wanted);
    let leaver = observed.seats.iter().max_by_key(|seat| {
        let validators_in_zone = occupancy.staying_in(seat.zone.as_ref());
        (!seat.is_leader, validators_in_zone, seat.node_number)
    });
    let Some(leaver) = leaver else {
        return;
    };

    let why = SeatChange::Surplus {
        node: leaver.member.node_id.clone(),
        current_validators: observed.seats.len(),
        target_validators: wanted,
    };
    propose(observed, members_without(observed, leaver), why, plan);
}

fn current_members(observed: &ObservedCluster) -> Vec<Member> {
    observed
        .seats
        .iter()
        .map(|seat| seat.member.clone())
        .collect()
}

fn members_without(observed: &ObservedCluster, leaver: &Seat) -> Vec<Member> {
    observed
        .seats
        .iter()
        .filter(|seat| seat.member.public_key != leaver.member.public_key)
        .map(|seat| seat.member.clone())
        .collect()
}

/// Returns the validators with `newcomer` in the seat of `leaver`.
pub(crate) fn members_after_swap(
    observed: &ObservedCluster,
    leaver: &Seat,
    newcomer: &Member,
) -> Vec<Member> {
    let members = observed.seats.iter().map(|seat| {
        if seat.member.public_key == leaver.member.public_key {
            newcomer.clone()
        } else {
            seat.member.clone()
        }
    });
    members.collect()
}

/// Returns the best candidate that can take a seat now, and the member that it would become.
fn first_ready_candidate(observed: &ObservedCluster) -> Option<(&Candidate, &Member)> {
    observed
        .candidates
        .iter()
        .find_map(|candidate| Some((candidate, ready_member(candidate)?)))
}

/// Returns the member that a candidate would become, if it can take a seat now.
pub(crate) fn ready_member(candidate: &Candidate) -> Option<&Member> {
    match candidate.readiness_stage {
        CandidateStage::Ready => candidate.member.as_ref(),
        CandidateStage::NotReady(_) => None,
    }
}

/// Proposes `members` as the next validator set, or reports which quorum is lacking. Does nothing
/// if the pending record already names these members.
pub(crate) fn propose(
    observed: &ObservedCluster,
    members: Vec<Member>,
    why: SeatChange,
    plan: &mut Plan,
) {
    let is_already_signed = observed
        .pending_epoch_change
        .as_ref()
        .is_some_and(|pending| pending.members == members);
    if is_already_signed {
        return;
    }

    match find_quorum_lack(observed, &members) {
        None => plan.actions.push(PlanAction::Propose { members, why }),
        Some(lack) => plan.wait_reasons.push(PlanWaitReason::Quorum {
            change: why,
            shortfall: lack,
        }),
    }
}

/// Returns why `members` must not replace the current set, if there is a reason (rules 5 and 20).
fn find_quorum_lack(observed: &ObservedCluster, members: &[Member]) -> Option<QuorumShortfall> {
    if mutant!(QuorumIgnored) {
        return None;
    }

    // The new set needs a quorum. A member without a current seat is a newcomer, which has caught
    // up and sends heartbeats, so it is expected to vote.
    let will_vote = |member: &Member| {
        observed
            .seats
            .iter()
            .find(|seat| seat.member.public_key == member.public_key)
            .is_none_or(|seat| seat.condition.is_voting())
    };
    let living = members.iter().filter(|member| will_vote(member)).count();
    let next_quorum = observed.quorum_rule.quorum(members.len());
    if living < next_quorum {
        return Some(QuorumShortfall::NewSet {
            voting_validators: living,
            validator_count: members.len(),
            quorum: next_quorum,
        });
    }

    // The current set must be able to finalise the block that carries the change.
    let voting = observed.recently_voting_count();
    let current_quorum = observed.current_quorum();
    if voting < current_quorum {
        return Some(QuorumShortfall::RecentlyVoting {
            voting,
            validator_count: observed.seats.len(),
            quorum: current_quorum,
        });
    }

    cordon::quorum_lack(observed, members)
}

/// Checks that the chain stays live if the operator removes the node with this key. A node without
/// a seat may always leave.
///
/// # Errors
/// If the current set has no quorum, or if no replacement can be had and the remaining validators
/// would be too few.
pub fn check_departure(observed: &ObservedCluster, key: &PublicKey) -> Result<(), QuorumShortfall> {
    let remaining: Vec<Member> = observed
        .seats
        .iter()
        .filter(|seat| seat.member.public_key != *key)
        .map(|seat| seat.member.clone())
        .collect();
    let n = observed.seats.len();
    let has_seat = remaining.len() < n;
    if !has_seat {
        return Ok(());
    }

    let voting = observed.voting_count();
    let quorum = observed.current_quorum();
    if voting < quorum {
        return Err(QuorumShortfall::Voting {
            voting,
            validator_count: n,
            quorum,
        });
    }

    let can_be_replaced = observed.runtime_starts_nodes || !observed.candidates.is_empty();
    if can_be_replaced {
        return Ok(());
    }

    // Without a replacement the set shrinks, so the remaining validators must suffice.
    if remaining.len() < observed.rules.min_validators {
        return Err(QuorumShortfall::BelowMinNodes {
            remaining_validators: remaining.len(),
            min: observed.rules.min_validators,
        });
    }
    match find_quorum_lack(observed, &remaining) {
        Some(lack) => Err(lack),
        None => Ok(()),
    }
}

/// Removes the instances that a registry created, and whose nodes have failed or left.
pub(crate) fn remove_unwanted_instances(view: PlanContext<'_>, plan: &mut Plan) {
    sim_assert!(
        view.operation_permits.allows(AutomaticOperation::Remove),
        "removals are permitted"
    );

    for instance in &view.observed.instances {
        let is_ours_to_remove =
            instance.created_by == InstanceOrigin::Registry || mutant!(GivenRemoved);
        let serves_history = view
            .observed
            .removed_nodes_serving_history
            .contains(&instance.label);
        if !is_ours_to_remove || serves_history {
            continue;
        }

        if let Some(why) = decide_removal(view, instance, plan) {
            let label = instance.label.clone();
            plan.actions.push(PlanAction::Remove { label, why });
        }
    }
}

/// Returns why an instance is to be removed now, if it is.
fn decide_removal(
    view: PlanContext<'_>,
    instance: &ObservedInstance,
    plan: &mut Plan,
) -> Option<RemovalReason> {
    let observed = view.observed;
    let desired_state = view.desired.state_of(&instance.label);

    // A removal that was already decided is carried out even in a zone under maintenance.
    if let DesiredNodeState::Removed(why) = desired_state {
        return Some(why);
    }

    let is_excused = observed
        .zone_cordon
        .as_ref()
        .is_some_and(|cordon| cordon.instances_allowed_down.contains(&instance.label));
    if is_excused || !view.check_permit(AutomaticOperation::RemoveFailed, plan) {
        return None;
    }

    if instance.removal_reason.is_some() {
        return instance.removal_reason;
    }

    // A stopped node is removed once it has no seat and no change of the validators is pending.
    match desired_state {
        DesiredNodeState::Stopped(stop)
            if !instance.has_or_gets_seat && observed.pending_epoch_change.is_none() =>
        {
            Some(RemovalReason::Stopped(stop))
        }
        _ => None,
    }
}

/// Removes the candidates that a registry created, and that have not been needed for
/// [`SURPLUS_GRACE`] (rule 11).
pub(crate) fn remove_surplus_candidates(view: PlanContext<'_>, plan: &mut Plan) {
    if !view.check_permit(AutomaticOperation::RemoveSurplus, plan) {
        return;
    }

    for candidate in &view.observed.candidates {
        let Some((label, InstanceOrigin::Registry)) = &candidate.instance_label_and_origin else {
            continue;
        };
        let Some(surplus_since) = candidate.not_needed_since else {
            continue;
        };
        if is_getting_seat(view.observed, plan, candidate) {
            continue;
        }

        let remove_at = surplus_since + SURPLUS_GRACE;
        if view.now < remove_at {
            plan.replan_by(remove_at);
        } else {
            plan.actions.push(PlanAction::Remove {
                label: label.clone(),
                why: RemovalReason::Surplus,
            });
        }
    }
}

/// Returns whether a signed record, or one that this plan proposes, gives a candidate a seat.
fn is_getting_seat(observed: &ObservedCluster, plan: &Plan, candidate: &Candidate) -> bool {
    let instance_label = candidate
        .instance_label_and_origin
        .as_ref()
        .map(|(label, _)| label);
    let is_in_signed_record = observed
        .instances
        .iter()
        .any(|instance| Some(&instance.label) == instance_label && instance.has_or_gets_seat);

    let key = candidate.member.as_ref().map(|member| member.public_key);
    let is_in_proposed_set = plan.actions.iter().any(|action| match action {
        PlanAction::Propose { members, .. } => {
            members.iter().any(|member| Some(member.public_key) == key)
        }
        _ => false,
    });

    is_in_signed_record || is_in_proposed_set
}

/// Returns the candidates that are needed neither for a seat nor as spares, in the order in which
/// candidates are used.
pub fn surplus_candidates(desired: &DesiredCluster, observed: &ObservedCluster) -> Vec<NodeId> {
    // A restarted registry takes longer to declare a validator failed than to remove a surplus
    // candidate. So keep a candidate for each validator that has not reported yet.
    let has_not_reported = |seat: &&Seat| {
        matches!(
            seat.condition,
            ValidatorCondition::Waiting {
                why: NodeStateReason::NotSeenSinceStart,
                ..
            }
        )
    };
    let unreported_validators = observed.seats.iter().filter(has_not_reported).count();

    // A validator that is being restarted may yet have to be replaced too (rule 11).
    let seats_at_risk = outgoing_seats(observed).len()
        + count_restarting_validators(desired, observed)
        + unreported_validators;
    let newcomers_needed = vacancies::newcomers_needed(desired, observed, seats_at_risk)
        .max(vacancies::unfilled_locked_seats(observed));

    // A candidate that an owner has endorsed (allowed to take one of the owner's seats) is kept for
    // those seats, and is never surplus.
    let is_endorsed = |candidate: &Candidate| {
        observed
            .owners
            .as_ref()
            .is_some_and(|node_owners| node_owners.owner_of(candidate).is_some())
    };

    // Failed additions stay until enough nodes are ready. Removing one would allow another attempt,
    // and a release that always crashes would have nodes added and removed without end.
    let wanted = newcomers_needed + observed.rules.spare_node_count;
    let ready = observed.candidates.iter().filter_map(ready_member).count();
    let limits_attempts = |candidate: &Candidate| ready < wanted && candidate.is_failed_addition();

    observed
        .candidates
        .iter()
        .skip(wanted)
        .filter(|candidate| !is_endorsed(candidate) && !limits_attempts(candidate))
        .map(|candidate| candidate.label.clone())
        .collect()
}
