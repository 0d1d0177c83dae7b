//! The planner: pure functions from [`Desired`] and [`Observed`] state to actions and reasons for waiting. `crate::planning` calls
//! them together with the rules of the features.
//!
//! [`permits`] says which operations are refused at present; rules 1, 2 and 16 to 18 are rows of that table.
//!
//! # Rules
//! 1. A shutdown stops everything, followers first and newest first, and starts nothing.
//! 2. A registry that is cut off, or whose store is older than the chain, only reports that.
//! 3. What crashed is started again with its data, after a growing back-off. So is what stays hung.
//! 4. A failed validator is swapped for a learner that has caught up, in one record. While one is failed, the
//!    number of validators is never raised.
//! 5. Validators are changed one at a time. No change may leave fewer living members than the quorum of the
//!    new set, and the old set must be able to finalise the change, by recent reports.
//! 6. A signed change that the validators do not carry out is replaced when another one is due: what waits for its
//!    time, or for a validator that came back, must not keep a failed one's seat from another node.
//! 7. An existing node, caught up or on its way, is used before another is spawned: one replacement for one
//!    failure. Of several, the one in the best zone is used ([`crate::kernel::planner::placement`]).
//! 8. Fewer validators: followers before the leader, those in the fullest zone first, then newest first.
//! 9. While a lost quorum is being recovered, replacements are prepared as usual; the recovery decides who
//!    votes.
//! 10. Nodes without the right to be validators are no candidates, whatever else they are ([`crate::types::rights`]).
//! 11. Nodes that nobody needs are removed after a grace period, if a registry made them. While a validator is started
//!     again, one is kept: that validator may have to be replaced yet.
//! 12. A node that leaves by the operator's decision, or that nobody needs, runs on while others fetch the older blocks
//!     that too few hold. The history feature names these nodes.
//! 13. A validator that is alive is replaced last: after those that are gone ([`crate::kernel::planner::lost_votes`]).
//! 14. During a planned restart, validators are changed only for failures.
//! 15. A proposal that lost its block to a change of the validators is signed again after it.
//! 16. Before enough validators have called this process, only nodes whose data is here are started, and none is
//!     created or removed: to a registry on a copy of the store, the nodes of the living one seem to be gone.
//! 17. The same holds for a restored or adopted store until it has taken over.
//! 18. No node is added while the runtime cannot start one.
//! 19. An owned seat passes only to a spare of its owner (`planner/owners.rs`).
//! 20. Only healing makes the quorum depend more on a cordoned zone (`planner/cordon.rs`).

pub(crate) mod cordon;
pub mod desired;
pub mod lost_votes;
pub mod observed;
mod owners;
pub mod permits;
pub mod placement;
pub(crate) mod vacancies;

use std::cmp::Reverse;

use axolotl_common::{Member, NodeId};

use self::{
    desired::{Desired, DesiredState},
    observed::{
        Candidate, CandidateStage, GenesisFormation, NEWS_GRACE, Observed, ObservedInstance,
        SURPLUS_GRACE, Seat, ValidatorCondition,
    },
    permits::{Inhibitor, Operation, Permits},
    placement::Occupancy,
};
use crate::{
    Now, mutant,
    types::{
        instance::InstanceOrigin,
        plan::{Action, Need, Plan, QuorumLack, SeatChange, Waiting},
        reason::{Reason, Removal},
    },
};

/// Interval at which an inhibitor without a timer is checked again.
const BRAKE_INTERVAL: Now = Now::from_secs(1);

/// Desired and observed state at one time.
#[derive(Clone, Copy)]
pub(crate) struct View<'a> {
    pub(crate) desired: &'a Desired,
    pub(crate) observed: &'a Observed,
    pub(crate) permits: &'a Permits,
    pub(crate) restart: Option<PlannedRestart<'a>>,
    pub(crate) now: Now,
}

/// A restart that a feature has ordered.
#[derive(Clone, Copy)]
pub(crate) struct PlannedRestart<'a> {
    pub(crate) instance: &'a NodeId,
    /// Whether the instance has failed since. It is not started again, as it would fail in the same way.
    pub(crate) has_failed: bool,
}

impl View<'_> {
    /// Whether a planned restart is under way. A change of the validators beside it could cost the quorum.
    pub(crate) fn is_restarting(self) -> bool {
        self.restart.is_some() && !mutant!(UpgradeBesideChange)
    }

    /// Returns whether an operation is permitted. If not, schedules the next plan for when it may be.
    pub(crate) fn may(self, operation: Operation, plan: &mut Plan) -> bool {
        let Some(inhibitor) = self.permits.refusal(operation) else {
            return true;
        };
        if inhibitor.is_passing() || inhibitor.until().is_some() {
            plan.look_at(inhibitor.until().unwrap_or(self.now + BRAKE_INTERVAL));
        }
        if matches!(inhibitor, Inhibitor::SpawnPause { .. })
            && !plan.waiting.contains(&Waiting::SpawnPause)
        {
            plan.waiting.push(Waiting::SpawnPause);
        }
        false
    }
}

/// Starts the nodes of a genesis.
pub(crate) fn form(view: View<'_>, forming: &GenesisFormation, plan: &mut Plan) {
    if view.observed.runs_nodes && view.now < forming.not_before {
        plan.look_at(forming.not_before);
    } else if view.observed.runs_nodes {
        start_down(view, plan);
        for _ in forming.on_their_way..forming.missing {
            let why = Need::Genesis;
            plan.actions.push(Action::Spawn { why });
        }
    }
}

/// Restarts what is down or hung, stops what has left, and changes the validators.
pub(crate) fn heal(view: View<'_>, plan: &mut Plan) {
    for inhibitor in view.permits.inhibitors() {
        if let Inhibitor::Contact { have, needed } = *inhibitor {
            plan.waiting.push(Waiting::Contact { have, needed });
        }
    }
    start_down(view, plan);
    restart_hung(view, plan);
    plan.actions
        .extend(view.observed.dismissed.iter().cloned().map(Action::Dismiss));
    for node in view.observed.serving.iter().cloned() {
        plan.waiting.push(Waiting::History { node });
        plan.look_at(view.now + NEWS_GRACE);
    }
    membership(view, plan);
}

pub(crate) fn shut_down(observed: &Observed, plan: &mut Plan) {
    let mut running: Vec<&ObservedInstance> = observed
        .places
        .iter()
        .filter(|place| place.running)
        .collect();
    running.sort_by_key(|place| (place.leads, Reverse(place.number)));
    let stops = running
        .iter()
        .map(|place| Action::Stop(place.label.clone()));
    plan.actions.extend(stops);
}

/// Starts instances that should run and do not, as soon as their back-off is over.
pub(crate) fn start_down(view: View<'_>, plan: &mut Plan) {
    let View { observed, now, .. } = view;
    let start = |place: &ObservedInstance| {
        if place.has_data {
            Operation::Restart
        } else {
            Operation::Create
        }
    };
    let mut down: Vec<&ObservedInstance> = observed
        .places
        .iter()
        .filter(|place| is_down(view.desired, place) && place.useless.is_none())
        .filter(|place| view.permits.allows(start(place)))
        .filter(|place| observed.forming.is_some() || !replaced(place))
        .filter(|place| {
            !view
                .restart
                .is_some_and(|one| one.has_failed && *one.instance == place.label)
        })
        .collect();
    down.sort_by_key(|place| place.number);
    for place in down {
        let label = place.label.clone();
        match place.not_before.filter(|at| *at > now) {
            Some(at) => {
                plan.look_at(at);
                plan.waiting.push(Waiting::BackOff { node: label });
            }
            None => plan.actions.push(Action::Start(label)),
        }
    }
}

/// Restarts hung nodes that neither a replacement nor a recovery has made redundant.
fn restart_hung(view: View<'_>, plan: &mut Plan) {
    let places = view.observed.places.iter();
    for place in places.filter(|place| {
        place.running
            && place.useless.is_none()
            && view.desired.of(&place.label) == DesiredState::Run
    }) {
        match place
            .hung_since
            .map(|since| since + 2 * view.observed.rules.timings.unhealthy_after)
        {
            Some(due) if view.now < due => plan.look_at(due),
            Some(_) => plan.actions.push(Action::Stop(place.label.clone())),
            None => {}
        }
    }
}

/// Whether an instance should run and does not.
fn is_down(desired: &Desired, place: &ObservedInstance) -> bool {
    desired.of(&place.label) == DesiredState::Run && !place.absent && !place.running
}

/// Whether this node is in a crash loop, and another one has taken its seat. If a registry made the node, it
/// is removed in the end.
fn replaced(place: &ObservedInstance) -> bool {
    place.origin == InstanceOrigin::Given && place.loops && !place.member
}

/// Returns the seats to be given to other nodes: failed ones first, those that are gone before those that may still
/// vote, in the order in which they failed.
pub(crate) fn victims(observed: &Observed) -> Vec<&Seat> {
    let seats = observed.seats.iter();
    let mut victims: Vec<&Seat> = seats.filter(|seat| is_victim(seat)).collect();
    victims.sort_by_key(|seat| match seat.condition {
        ValidatorCondition::Failed { since, votes, .. } => (false, votes, since, seat.number),
        _ => (true, false, Now::ZERO, seat.number),
    });
    victims
}

/// Whether the seat is to be given to another node.
pub(crate) fn is_victim(seat: &Seat) -> bool {
    matches!(
        seat.condition,
        ValidatorCondition::Failed { .. } | ValidatorCondition::Leaving { .. }
    )
}

/// Returns how many validators have their seat and are being started again.
fn restarting(desired: &Desired, observed: &Observed) -> usize {
    let is_restarted = |seat: &&Seat| {
        let runs_it = |place: &&ObservedInstance| seat.instance.as_ref() == Some(&place.label);
        let place = observed.places.iter().find(runs_it);
        !is_victim(seat) && place.is_some_and(|place| is_down(desired, place))
    };
    observed.seats.iter().filter(is_restarted).count()
}

fn membership(view: View<'_>, plan: &mut Plan) {
    let View {
        desired,
        observed,
        now,
        ..
    } = view;
    for seat in &observed.seats {
        if let ValidatorCondition::Waiting { why, until } = &seat.condition {
            plan.waiting.push(Waiting::Validator {
                node: seat.member.node_id.clone(),
                why: why.clone(),
            });
            if let Some(until) = until {
                plan.look_at(*until);
            }
        }
    }
    plan.waiting.extend(observed.silent.clone());
    let unapproved = observed.unapproved.iter().cloned();
    plan.waiting
        .extend(unapproved.map(|node| Waiting::Approval { node }));
    let victims = victims(observed);
    for seat in &victims {
        let node = seat.member.node_id.clone();
        plan.waiting.push(match &seat.condition {
            ValidatorCondition::Failed { why, .. } => Waiting::Replacement {
                node,
                why: why.clone(),
            },
            _ => Waiting::Departure { node },
        });
    }
    if victims.iter().any(|seat| !is_confirmed(observed, seat)) {
        plan.actions.push(Action::Probe);
    }
    if all_stopped(view) {
        plan.waiting.push(Waiting::AllStopped);
        return;
    }
    let may_change = view.may(Operation::ChangeValidators, plan);
    if !may_change && observed.recovering.is_none() {
        return;
    }
    let needed = vacancies::newcomers(desired, observed, victims.len());
    let needed = if victims.iter().any(|seat| failed(seat)) {
        // The number is never raised while a validator is failed.
        needed.min(victims.len())
    } else {
        needed
    };
    let needed = needed.max(vacancies::of_locked_record(observed));
    match &observed.owners {
        Some(owned) => owners::report(observed, owned, &victims, plan),
        None => spawn_missing(view, &victims, needed, plan),
    }
    if let Some(recovering) = &observed.recovering {
        plan.waiting.push(Waiting::Recovery(recovering.clone()));
        return;
    }
    let pending = observed.pending.as_ref();
    if let Some(pending) = pending {
        let epoch = pending.epoch;
        plan.waiting.push(Waiting::Record { epoch });
    }
    match pending.filter(|pending| pending.replaceable_at > now) {
        Some(pending) => plan.look_at(pending.replaceable_at),
        None if view.is_restarting() && !victims.iter().any(|seat| failed(seat)) => {}
        None => change(view, &victims, plan),
    }
    // A change may wait for reports of these validators: they report again, or have failed.
    if observed.voting_lately() < observed.voting() {
        plan.look_at(now + NEWS_GRACE);
    }
}

/// Whether the failure of a validator is no sign of the registry's own isolation.
fn is_confirmed(observed: &Observed, seat: &Seat) -> bool {
    match seat.condition {
        ValidatorCondition::Failed { since, .. } => observed.is_confirmed(since),
        _ => true,
    }
}

pub(crate) fn failed(seat: &Seat) -> bool {
    matches!(seat.condition, ValidatorCondition::Failed { .. })
}

/// Whether the operator is shutting the cluster down node by node.
fn all_stopped(
    View {
        desired, observed, ..
    }: View<'_>,
) -> bool {
    let of_seat = |seat: &Seat| seat.running == Some(false) && failed(seat);
    let stopped =
        |place: &ObservedInstance| desired.of(&place.label) != DesiredState::Run || place.absent;
    let seats_down = observed.seats.iter().all(of_seat);
    let mut members = observed.places.iter().filter(|place| place.member);
    seats_down && !observed.seats.is_empty() && members.all(stopped)
}

/// Adds nodes when the existing ones do not suffice.
fn spawn_missing(view: View<'_>, victims: &[&Seat], needed: usize, plan: &mut Plan) {
    let View {
        desired, observed, ..
    } = view;
    let there = match mutant!(ReplacementRepeated) {
        true => 0,
        false => observed.candidates.len(),
    };
    for candidate in observed.candidates.iter().take(needed) {
        if let CandidateStage::Coming(why) = &candidate.stage {
            plan.waiting.push(Waiting::Candidate {
                node: candidate.label.clone(),
                why: why.clone(),
            });
        }
    }
    if needed <= there {
        return;
    }
    let missing = needed - there;
    if !observed.runs_nodes {
        plan.waiting.push(Waiting::Others { missing });
        return;
    }
    if !view.may(Operation::AddValidator, plan) {
        return;
    }
    let moves = cordon::moves(observed);
    let room = match mutant!(RoomIgnored) {
        true => missing,
        false => observed.room(!victims.is_empty() || moves > 0),
    };
    if room < missing {
        plan.waiting.push(Waiting::Room {
            missing,
            living: observed.living,
            most: observed.rules.max_nodes,
        });
    }
    for place in 0..missing.min(room) {
        // The first candidates are for the first victims.
        let why = match victims.get(there + place) {
            Some(seat) => {
                let node = seat.member.node_id.clone();
                match &seat.condition {
                    ValidatorCondition::Failed { .. } if !is_confirmed(observed, seat) => {
                        plan.waiting.push(Waiting::Confirmation { node });
                        continue;
                    }
                    ValidatorCondition::Failed { why, .. } => Need::Failed {
                        node,
                        why: why.clone(),
                    },
                    _ => Need::Leaving { node },
                }
            }
            None if there + place < vacancies::of_locked_record(observed) => Need::LockedRecord,
            None if there + place < victims.len() + moves => Need::Maintenance,
            None => Need::More {
                have: observed.seats.len(),
                wanted: desired.validators,
            },
        };
        plan.actions.push(Action::Spawn { why });
    }
}

/// Plans the one change of the validators that is due, if it is allowed.
fn change(
    View {
        desired, observed, ..
    }: View<'_>,
    victims: &[&Seat],
    plan: &mut Plan,
) {
    let (have, wanted) = (observed.seats.len(), desired.validators);
    let ready = observed
        .candidates
        .iter()
        .find_map(|candidate| ready_member(candidate).map(|member| (candidate, member)));
    let members = || observed.seats.iter().map(|seat| &seat.member);
    let without = |leaver: &Seat| -> Vec<Member> {
        let stays = |member: &&Member| member.public_key != leaver.member.public_key;
        members().filter(stays).cloned().collect()
    };
    if let Some(owned) = &observed.owners {
        owners::change(observed, owned, victims, plan);
    } else if let Some(victim) = victims.first() {
        let node = victim.member.node_id.clone();
        // No other node is available: a set may shrink to the lower bound for a node that leaves.
        let alone = !observed.runs_nodes && observed.candidates.is_empty();
        let may_shrink =
            have > wanted || (alone && !failed(victim) && have > observed.rules.min_nodes);
        if may_shrink {
            propose(observed, without(victim), SeatChange::Leaves { node }, plan);
        } else if let Some((candidate, newcomer)) = ready {
            let by = candidate.label.clone();
            let why = SeatChange::Replaced { node, by };
            propose(observed, swapped(observed, victim, newcomer), why, plan);
        }
        if have < wanted {
            plan.waiting.push(Waiting::Raise { have, wanted });
        }
    } else if have < wanted {
        if let Some((candidate, newcomer)) = ready {
            let raised = members().cloned().chain([newcomer.clone()]).collect();
            let node = candidate.label.clone();
            let why = SeatChange::Added { node };
            propose(observed, raised, why, plan);
        }
    } else if have > wanted {
        let occupancy = Occupancy::of(&observed.seats, observed.quorum, wanted);
        let last = |seat: &&Seat| {
            let neighbours = occupancy.staying(seat.zone.as_ref());
            (!seat.leads, neighbours, seat.number)
        };
        if let Some(leaver) = observed.seats.iter().max_by_key(last) {
            let node = leaver.member.node_id.clone();
            let why = SeatChange::Surplus { node, have, wanted };
            propose(observed, without(leaver), why, plan);
        }
    }

    if let Some(why) = observed.follow_up.clone()
        && !plan.proposes()
    {
        propose(observed, members().cloned().collect(), why, plan);
    }
}

/// Returns the validators with a newcomer in one seat.
pub(crate) fn swapped(observed: &Observed, leaver: &Seat, newcomer: &Member) -> Vec<Member> {
    let members = observed.seats.iter().map(|seat| {
        if seat.member.public_key == leaver.member.public_key {
            newcomer.clone()
        } else {
            seat.member.clone()
        }
    });
    members.collect()
}

pub(crate) fn ready_member(candidate: &Candidate) -> Option<&Member> {
    match candidate.stage {
        CandidateStage::Ready => candidate.member.as_ref(),
        CandidateStage::Coming(_) => None,
    }
}

/// Proposes a set, or reports with the numbers why it is not allowed.
pub(crate) fn propose(observed: &Observed, members: Vec<Member>, why: SeatChange, plan: &mut Plan) {
    let pending = observed.pending.as_ref();
    if pending.is_some_and(|pending| pending.members == members) {
        return;
    }
    match lack(observed, &members) {
        None => plan.actions.push(Action::Propose { members, why }),
        Some(lack) => plan.waiting.push(Waiting::Quorum { change: why, lack }),
    }
}

/// Returns why a set must not replace the present one.
fn lack(observed: &Observed, members: &[Member]) -> Option<QuorumLack> {
    if mutant!(QuorumIgnored) {
        return None;
    }
    let seat_of = |member: &Member| {
        let seats = &mut observed.seats.iter();
        seats.find(|seat| seat.member.public_key == member.public_key)
    };
    // A newcomer has caught up and reports: it is expected to vote.
    let lives = |member: &&Member| seat_of(member).is_none_or(|seat| seat.condition.votes());
    let (n, living) = (members.len(), members.iter().filter(lives).count());
    let quorum = observed.quorum.quorum(n);
    if living < quorum {
        return Some(QuorumLack::Next { living, n, quorum });
    }
    let (voting, quorum) = (observed.voting_lately(), observed.quorum_now());
    let n = observed.seats.len();
    (voting < quorum)
        .then_some(QuorumLack::Present { voting, n, quorum })
        .or_else(|| cordon::lack(observed, members))
}

/// Checks whether the chain would stay alive without a validator and without a replacement for it, for the
/// operator who removes the validator.
///
/// # Errors
/// When the chain would not, with the arithmetic.
pub fn may_leave(observed: &Observed, label: &NodeId) -> Result<(), QuorumLack> {
    let stays = |seat: &&Seat| seat.member.node_id != *label;
    let rest: Vec<Member> = observed
        .seats
        .iter()
        .filter(stays)
        .map(|seat| seat.member.clone())
        .collect();
    let n = observed.seats.len();
    if rest.len() == n {
        return Ok(());
    }
    let (voting, quorum) = (observed.voting(), observed.quorum_now());
    if voting < quorum {
        return Err(QuorumLack::Voting { voting, n, quorum });
    }
    if observed.runs_nodes || !observed.candidates.is_empty() {
        return Ok(());
    }
    let (left, min) = (rest.len(), observed.rules.min_nodes);
    if left < min {
        return Err(QuorumLack::Floor { left, min });
    }
    lack(observed, &rest).map_or(Ok(()), Err)
}

/// Removes nodes that a registry made, and that have failed or left.
pub(crate) fn remove_useless(view: View<'_>, plan: &mut Plan) {
    let View {
        desired, observed, ..
    } = view;
    let made = |place: &&ObservedInstance| {
        place.origin == InstanceOrigin::Registry || mutant!(GivenRemoved)
    };
    let serves = |place: &&ObservedInstance| observed.serving.contains(&place.label);
    let places = observed.places.iter().filter(made);
    let reserved = observed.cordon.as_ref();
    for place in places.filter(|place| !serves(place)) {
        let why = match (desired.of(&place.label), place.useless) {
            (DesiredState::Removed(why), _) => why,
            _ if reserved.is_some_and(|hold| hold.instances.contains(&place.label)) => continue,
            _ if !view.may(Operation::RemoveFailed, plan) => continue,
            (_, Some(why)) => why,
            (DesiredState::Stopped(stop), None) if !place.member && observed.pending.is_none() => {
                Removal::Stopped(stop)
            }
            _ => continue,
        };
        let label = place.label.clone();
        plan.actions.push(Action::Remove { label, why });
    }
}

/// Removes candidates that nobody has needed for the grace period.
pub(crate) fn remove_surplus(view: View<'_>, plan: &mut Plan) {
    let View { observed, now, .. } = view;
    if !view.may(Operation::RemoveSurplus, plan) {
        return;
    }
    for candidate in &observed.candidates {
        let Some((label, InstanceOrigin::Registry)) = &candidate.instance else {
            continue;
        };
        let Some(since) = candidate
            .surplus_since
            .filter(|_| !is_called(observed, plan, candidate))
        else {
            continue;
        };
        let due = since + SURPLUS_GRACE;
        if due <= now {
            let (label, why) = (label.clone(), Removal::Surplus);
            plan.actions.push(Action::Remove { label, why });
        } else {
            plan.look_at(due);
        }
    }
}

/// Whether a record that is signed, or is to be signed, gives the candidate a seat.
fn is_called(observed: &Observed, plan: &Plan, candidate: &Candidate) -> bool {
    let label = candidate.instance.as_ref().map(|(label, _)| label);
    let mut places = observed.places.iter();
    let named = |members: &[Member]| {
        let key = candidate.member.as_ref().map(|member| member.public_key);
        members.iter().any(|member| Some(member.public_key) == key)
    };
    places.any(|place| Some(&place.label) == label && place.member)
        || plan.actions.iter().any(|action| match action {
            Action::Propose { members, .. } => named(members),
            _ => false,
        })
}

/// Returns the candidates that nobody needs now: those that a registry made, beyond the number needed and the spares,
/// in the order in which candidates are used. A validator that is being started again may need one yet.
pub fn surplus(desired: &Desired, observed: &Observed) -> Vec<NodeId> {
    // A restarted registry takes longer to declare a validator failed than to remove its successor.
    let is_unheard = |seat: &&Seat| matches!(&seat.condition, ValidatorCondition::Waiting { why, .. } if *why == Reason::NotHeardYet);
    let unheard = observed.seats.iter().filter(is_unheard).count();

    let victims = victims(observed).len() + restarting(desired, observed) + unheard;
    let needed = vacancies::newcomers(desired, observed, victims);
    let needed = needed.max(vacancies::of_locked_record(observed));
    let rest = observed
        .candidates
        .iter()
        .skip(needed + observed.rules.spare_nodes);
    // An owner's spare is kept for its seat, and is never removed.
    let is_endorsed = |candidate: &Candidate| {
        observed
            .owners
            .as_ref()
            .is_some_and(|owned| owned.of(candidate).is_some())
    };
    let rest = rest.filter(|candidate| !is_endorsed(candidate));
    rest.map(|candidate| candidate.label.clone()).collect()
}
