//! The observed state of the cluster at one moment, which is the input of the planner.
//!
//! `observe::snapshot` builds it from the kernel's state for each plan. The planner only reads it.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use axolotl_common::{Epoch, Member, NodeId, PublicKey, QuorumRule, Zone, owners::OwnerName};

use super::permits::Inhibitor;
use crate::{
    Now,
    kernel::membership::votes::VoteSilence,
    types::{
        instance::InstanceOrigin,
        plan::{PlanWaitReason, RecoveryProgress, SeatChange},
        reason::{NodeStateReason, RemovalReason},
        rules::ClusterRules,
    },
};

/// A learner has caught up when its height is at most this far below the highest one known.
pub const CAUGHT_UP_BLOCKS: u64 = 5;
/// A learner must stay caught up for this long before it may become a validator.
pub const MIN_CAUGHT_UP_TIME: Duration = Duration::from_millis(500);
/// Grace period after which a node that is not needed is removed.
pub const SURPLUS_GRACE: Duration = Duration::from_secs(10);
/// Interval at which a step that waits for reports from the nodes is considered again.
pub const REPORT_RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Whether a validator votes, and whether it keeps its seat.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ValidatorCondition {
    /// The validator votes.
    Live,
    /// The validator is not expected to vote at present, but keeps its seat for now.
    Waiting {
        /// Reason for the condition.
        why: NodeStateReason,
        /// When the condition changes without a new report.
        reevaluate_at: Option<Now>,
    },
    /// The validator is to be replaced.
    Failed {
        /// Reason for the condition.
        why: NodeStateReason,
        /// When the failure became known.
        since: Now,
        /// Whether the validator may still vote, as one in a crash loop does.
        is_voting: bool,
    },
    /// The operator has asked for the validator's removal.
    Leaving {
        /// Whether the validator votes in the meantime.
        is_voting: bool,
    },
}

impl ValidatorCondition {
    /// Returns whether the validator does not vote, and is not expected back.
    pub(crate) fn is_lost(&self) -> bool {
        !self.is_voting() && !matches!(self, Self::Waiting { .. })
    }

    /// Returns whether the validator is expected to vote.
    pub fn is_voting(&self) -> bool {
        match self {
            Self::Live => true,
            Self::Waiting { .. } => false,
            Self::Failed { is_voting, .. } | Self::Leaving { is_voting } => *is_voting,
        }
    }
}

/// A validator of the epoch in force.
#[derive(Clone, Debug)]
pub struct Seat {
    /// The member as the record names it.
    pub member: Member,
    pub node_number: u64,
    /// Zone of the node, if it is known.
    pub zone: Option<Zone>,
    /// Condition of the validator.
    pub condition: ValidatorCondition,
    /// Whether the validator is the leader.
    pub is_leader: bool,
    /// When the registry last received the validator's registration or heartbeat.
    pub last_seen_at: Option<Now>,
    /// Whether the validator, or a peer that reaches it, has reported within a heartbeat interval.
    pub was_recently_heard_from: bool,
    /// Whether the validator is only fetching blocks that it missed, and may vote at any moment.
    pub is_catching_up: bool,
    /// Set when the other members report that they receive no votes from the validator. It is then
    /// not expected to vote, and [`super::lost_votes`] decides when it is replaced.
    pub vote_silence: Option<VoteSilence>,
    /// Whether the validator's instance runs; `None` if the registry does not manage the node.
    pub is_instance_running: Option<bool>,
    /// Label of the validator's instance, if the registry's runtime runs one.
    pub instance_label: Option<NodeId>,
}

impl Seat {
    pub(crate) fn is_in(&self, zone: &Zone) -> bool {
        self.zone.as_ref() == Some(zone)
    }
}

/// Whether a candidate can take a seat now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CandidateStage {
    /// The node has been caught up for long enough: it may become a validator.
    Ready,
    /// The node cannot take a seat yet, for this reason.
    NotReady(NodeStateReason),
}

/// A node that may become a validator.
#[derive(Clone, Debug)]
pub struct Candidate {
    /// Label of the node.
    pub label: NodeId,
    pub node_number: u64,
    /// The node as a record would name it; `None` before it registered.
    pub member: Option<Member>,
    /// Zone of the node, if it is known.
    pub zone: Option<Zone>,
    /// Whether the node can take a seat now.
    pub readiness_stage: CandidateStage,
    /// Label of the node's instance and who created it, if the registry's runtime runs one.
    pub instance_label_and_origin: Option<(NodeId, InstanceOrigin)>,
    /// Since when the node is known not to be needed.
    pub not_needed_since: Option<Now>,
    /// Whether an epoch record has ever named the node.
    pub was_validator: bool,
}

impl Candidate {
    /// Returns whether the node has an obstacle that catching up does not end, and that may last
    /// longer than a new node needs to join.
    pub fn is_obstructed(&self) -> bool {
        matches!(
            self.readiness_stage,
            CandidateStage::NotReady(
                NodeStateReason::CrashLoop
                    | NodeStateReason::OtherProtocol
                    | NodeStateReason::DiskFull
                    | NodeStateReason::CutOff
                    | NodeStateReason::VotesMissing
            )
        )
    }

    /// Returns whether the registry added this node, and it became obstructed before it had a seat.
    /// The next node that the registry adds may have the same fault.
    pub fn is_failed_addition(&self) -> bool {
        let is_created_by_registry = matches!(
            self.instance_label_and_origin,
            Some((_, InstanceOrigin::Registry))
        );
        self.is_obstructed() && is_created_by_registry && !self.was_validator
    }
}

/// The process, container or pod of a managed node.
#[derive(Clone, Debug)]
pub struct ObservedInstance {
    /// Since when its node reports that it is hung.
    pub hung_since: Option<Now>,
    /// Label of the instance.
    pub label: NodeId,
    pub node_number: u64,
    /// Who created the instance.
    pub created_by: InstanceOrigin,
    /// Whether the instance runs.
    pub is_running: bool,
    /// Whether its node is the leader.
    pub is_leader: bool,
    /// Whether its node has a seat in the epoch in force, or gets one by a signed record.
    pub has_or_gets_seat: bool,
    /// Whether the runtime has no instance, and another tool is to create one.
    pub is_missing_from_runtime: bool,
    /// Whether the runtime has the node's data, as far as is known.
    pub has_node_data: bool,
    /// Why the instance is of no further use and should be removed, if that is so.
    pub removal_reason: Option<RemovalReason>,
    /// Whether the instance is in a crash loop.
    pub is_crash_looping: bool,
    /// The instance must not be started before this time.
    pub start_backoff_until: Option<Now>,
}

/// What the genesis still needs before it can be formed.
#[derive(Clone, Debug)]
pub struct GenesisFormation {
    /// Nodes that have yet to register.
    pub missing_node_count: usize,
    /// Instances that run or are to be started, and whose nodes have not registered.
    pub unregistered_instance_count: usize,
    /// Nothing is started before this time.
    pub start_instances_not_before: Now,
}

/// A signed record that no block carries yet.
#[derive(Clone, Debug)]
pub struct PendingEpochChange {
    /// The epoch that the record starts.
    pub epoch: Epoch,
    /// The validators that it names.
    pub members: Vec<Member>,
    /// When another record may replace it.
    pub may_be_superseded_at: Now,
}

/// The observed state of the whole cluster.
#[derive(Clone, Debug)]
pub struct ObservedCluster {
    /// The registry's settings.
    pub rules: ClusterRules,
    /// Whether the registry starts and stops nodes.
    pub runtime_starts_nodes: bool,
    /// What restricts the registry. Some may have expired, so read them through
    /// [`super::permits::OperationPermits`].
    pub inhibitors: Vec<Inhibitor>,
    /// What the genesis still needs; `None` once it is formed.
    pub genesis_formation: Option<GenesisFormation>,
    /// The quorum rule of the chain.
    pub quorum_rule: QuorumRule,
    /// Validators of the epoch in force, in list order; empty before the genesis.
    pub seats: Vec<Seat>,
    /// The newest signed record, if no block carries it yet.
    pub pending_epoch_change: Option<PendingEpochChange>,
    /// The record to sign next because the newest proposal was displaced or has expired.
    pub governance_proposal_follow_up: Option<SeatChange>,
    /// The recovery under way. It chooses the members, and the planner only prepares replacements.
    pub recovery: Option<RecoveryProgress>,
    /// Nodes that may become validators, in the order in which they are used.
    pub candidates: Vec<Candidate>,
    /// Who owns the seats and the candidates; `None` on a chain without owners.
    pub owners: Option<NodeOwners>,
    /// The instances of all managed nodes.
    pub instances: Vec<ObservedInstance>,
    /// Why a validator whose votes are lost is not replaced now.
    pub undelivered_votes_swap_deferral: Option<PlanWaitReason>,
    /// Nodes that have caught up and wait for an operator's approval.
    pub unapproved_nodes: Vec<NodeId>,
    /// Nodes that an operator removed, that have no seat and still run. They are directed to stop.
    pub operator_removed_nodes: Vec<NodeId>,
    /// Nodes that an operator removed, but that keep running until others have fetched the older
    /// blocks from them.
    pub removed_nodes_serving_history: Vec<NodeId>,
    /// Number of living nodes that are validators or may become validators. Excludes observers.
    pub living_non_observer_count: usize,
    /// Nodes that keep the state of every block.
    pub archive_nodes: BTreeSet<NodeId>,
    /// The instance that is away for a planned restart.
    pub restarting_instance: Option<NodeId>,
    /// The zone whose absence is planned.
    pub zone_cordon: Option<ZoneCordon>,
}

impl ObservedCluster {
    /// Returns whether a proposal waits for the owners, and any record would void its approvals.
    pub(crate) fn awaits_approval(&self) -> bool {
        self.owners
            .as_ref()
            .is_some_and(|owners| owners.change_awaits_owner_approval)
    }

    /// Returns how many votes finalise a block in the epoch in force.
    pub fn current_quorum(&self) -> usize {
        self.quorum_rule.quorum(self.seats.len())
    }

    /// Returns whether a candidate may take a seat. On a chain with owners, the seat's owner must
    /// have endorsed the candidate.
    pub fn may_take(&self, candidate: &Candidate, seat: &Seat) -> bool {
        self.owners.as_ref().is_none_or(|owners| {
            let seat_owner = owners.owner_by_node_key.get(&seat.member.public_key);
            seat_owner.is_some() && owners.owner_of(candidate) == seat_owner
        })
    }

    /// Returns whether the runtime cannot start a new node.
    pub fn runtime_refuses_new_nodes(&self) -> bool {
        self.inhibitors
            .iter()
            .any(|inhibitor| matches!(inhibitor, Inhibitor::CannotHeal { .. }))
    }

    /// Returns how many nodes may be added for seats. A replacement may exceed `MAX_NODES` by one.
    pub fn room_for_nodes(&self, is_replacement: bool) -> usize {
        (self.rules.max_live_nodes() + usize::from(is_replacement))
            .saturating_sub(self.living_non_observer_count)
    }

    /// Returns how many validators are expected to vote.
    pub fn voting_count(&self) -> usize {
        self.seats
            .iter()
            .filter(|seat| seat.condition.is_voting())
            .count()
    }

    /// Returns how many validators are expected to vote and have a recent report.
    ///
    /// Validators that go silent together are not all declared failed at the same moment. Counting
    /// those without a recent report could therefore show a quorum that no longer exists.
    pub fn recently_voting_count(&self) -> usize {
        self.seats
            .iter()
            .filter(|seat| seat.was_recently_heard_from && seat.condition.is_voting())
            .count()
    }

    /// Returns whether a validator is away for a planned restart.
    fn is_in_planned_restart(&self, seat: &Seat) -> bool {
        self.restarting_instance.is_some() && seat.instance_label == self.restarting_instance
    }

    /// Returns whether no validator has reported recently, although the runtime says that at least
    /// one runs. In that case the registry is cut off, and the validators have not failed.
    pub fn is_registry_isolated(&self, now: Now) -> bool {
        // A registry that has just started cannot have received heartbeats yet.
        let has_just_started = self.rules.is_recent(Now::ZERO, now);
        if self.seats.is_empty() || has_just_started {
            return false;
        }

        let should_report = |seat: &Seat| {
            seat.is_instance_running == Some(true) && !self.is_in_planned_restart(seat)
        };
        let has_reported = |seat: &Seat| {
            seat.last_seen_at
                .is_some_and(|at| self.rules.is_recent(at, now))
        };
        self.seats.iter().any(should_report) && !self.seats.iter().any(has_reported)
    }

    /// Returns whether the registry's own isolation is ruled out as the cause of a failure: some
    /// validator has reported since the failure, or the runtime runs no validator that could.
    pub fn is_failure_confirmed(&self, failed_since: Now) -> bool {
        let has_reported_since =
            |seat: &Seat| seat.last_seen_at.is_some_and(|at| at >= failed_since);
        let is_running = |seat: &Seat| seat.is_instance_running == Some(true);
        self.seats.iter().any(has_reported_since) || !self.seats.iter().any(is_running)
    }
}

/// Who owns the seats and the candidates.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeOwners {
    /// The owner of each member's seat, and of each endorsed candidate.
    pub owner_by_node_key: BTreeMap<PublicKey, OwnerName>,
    /// Whether owners have revoked nodes that no signed record lists.
    pub has_unrecorded_revocations: bool,
    /// Whether the pending record waits for the owners, which may take days.
    pub change_awaits_owner_approval: bool,
    /// Whether the owners approve motions, which outlast changes of the validators.
    pub are_motions_enabled: bool,
    /// Whether the owners have appointed this registry, and no record says so yet.
    pub is_appointment_not_yet_on_chain: bool,
}

impl NodeOwners {
    /// Returns the owner who has endorsed a candidate.
    pub fn owner_of(&self, candidate: &Candidate) -> Option<&OwnerName> {
        self.owner_by_node_key
            .get(&candidate.member.as_ref()?.public_key)
    }
}

/// A zone under maintenance, as the planner sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ZoneCordon {
    /// The zone that may be switched off.
    pub zone: Zone,
    /// Whether its seats are to move to other zones.
    pub should_move_seats_out: bool,
    /// Instances that are kept although they are down.
    pub instances_allowed_down: BTreeSet<NodeId>,
    /// Number of spares that will return with the zone.
    pub spares_returning_with_zone: usize,
}
