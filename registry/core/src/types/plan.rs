//! The plan, which is the planner's output: actions to perform now, and reasons for waiting.

use std::fmt;

use axolotl_common::{
    Epoch, ForkChange, Member, NodeId, ParamsChange, PublicKey,
    membership::RecordKind,
    owners::OwnerName,
    registry_api::{Notice, OwnerChange, RecoveryPhase},
};
use serde::Serialize;
use strum::{IntoStaticStr, VariantNames};

use super::{
    policy::{AlertPolicy, HealthConditionDeclaration},
    reason::{NodeStateReason, RegistryFenceReason, RemovalReason},
};
use crate::{
    Now,
    features::upgrades::types::{UpgradeStep, UpgradeWaitReason},
};

/// Why a node is added.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, IntoStaticStr, VariantNames)]
#[serde(tag = "code", content = "data", rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum SpawnReason {
    /// The node is needed to form the genesis.
    Genesis,
    /// The quorum was lost during a change of the validator set. The recovery must continue from
    /// the record of that change, which has more seats to fill.
    LockedRecord,
    /// The node takes a seat from a zone that is reserved for maintenance.
    Maintenance,
    /// The node replaces a validator that failed.
    Failed {
        /// The validator.
        node: NodeId,
        /// Reason for the validator's state.
        why: NodeStateReason,
    },
    /// The node replaces a validator that leaves.
    Leaving {
        /// The validator.
        node: NodeId,
    },
    /// There are fewer validators than desired.
    #[serde(rename = "more")]
    #[strum(serialize = "more")]
    ScaleUp {
        /// Current number of validators.
        #[serde(rename = "have")]
        current_validators: usize,
        /// Desired number of validators.
        #[serde(rename = "wanted")]
        target_validators: usize,
    },
    /// There are fewer spares than desired.
    Spares {
        /// Number of spares that are ready or joining.
        #[serde(rename = "have")]
        current_spares: usize,
        /// Desired number of spares.
        #[serde(rename = "wanted")]
        target_spares: usize,
    },
    /// There are fewer observers than desired.
    Observers {
        /// Current number of observers.
        #[serde(rename = "have")]
        current_observers: usize,
        /// Desired number of observers.
        #[serde(rename = "wanted")]
        target_observers: usize,
    },
}

impl fmt::Display for SpawnReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::LockedRecord => f.write_str("quorum was lost during a validator set change; the recovery needs one more validator"),
            Self::Maintenance => f.write_str("takes a seat from the zone under maintenance"),
            Self::Genesis => f.write_str("required for the genesis"),
            Self::Failed { node, why } => write!(f, "replaces {node}: {why}"),
            Self::Leaving { node } => write!(f, "replaces {node}, which is leaving"),
            Self::ScaleUp { current_validators: have, target_validators: wanted } => write!(f, "{have} of {wanted} desired validators"),
            Self::Spares { current_spares: have, target_spares: wanted } => write!(f, "{have} of {wanted} desired spares"),
            Self::Observers { current_observers: have, target_observers: wanted } => write!(f, "{have} of {wanted} desired observers"),
        }
    }
}

/// What an epoch record changes, and why.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, IntoStaticStr, VariantNames)]
#[serde(tag = "code", content = "data", rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum SeatChange {
    /// A validator leaves, and no node takes its seat.
    Leaves {
        /// The validator.
        node: NodeId,
    },
    /// A node takes the seat of a validator.
    Replaced {
        /// The validator.
        node: NodeId,
        /// The node that takes the seat.
        #[serde(rename = "by")]
        successor: NodeId,
    },
    /// A spare takes the seat of a validator whose zone holds more validators than may fail.
    Moved {
        /// The validator.
        node: NodeId,
        /// The spare.
        #[serde(rename = "by")]
        successor: NodeId,
    },
    /// A spare takes the seat of a validator whose zone is reserved for maintenance.
    Evacuated {
        /// The validator.
        node: NodeId,
        /// The spare.
        #[serde(rename = "by")]
        successor: NodeId,
    },
    /// A node joins the validator set in an additional seat.
    Added { node: NodeId },
    /// A validator leaves, because there are more than desired.
    Surplus {
        /// The validator.
        node: NodeId,
        /// Current number of validators.
        #[serde(rename = "have")]
        current_validators: usize,
        /// Desired number of validators.
        #[serde(rename = "wanted")]
        target_validators: usize,
    },
    /// The operator proposes a change of the owners.
    Owners {
        /// What changes.
        change: OwnerChange,
    },
    /// A proposed change of the owners is issued again, because another record has voided it.
    Reissued {
        /// Epoch of the voided proposal.
        #[serde(rename = "voided")]
        voided_epoch: Epoch,
    },
    /// The validators stay the same. The record puts this registry's appointment on the chain.
    Anchor,
    /// The validators stay the same. The record lists nodes that their owners have revoked.
    Revocations,
    /// The validators stay the same. The new epoch number lets those that have sealed the old epoch
    /// vote again.
    Renumbered,
    /// The validators stay the same. The record activates an Ethereum fork, or cancels that.
    Fork {
        /// What changes.
        change: ForkChange,
    },
    /// The validators stay the same. The record changes the parameters of the chain.
    Params {
        /// What changes.
        change: ParamsChange,
    },
}

impl SeatChange {
    /// Returns the kind of the record if it changes forks or parameters, and otherwise `None`.
    pub(crate) fn rule_change_kind(&self) -> Option<RecordKind> {
        match self {
            Self::Fork { change } => Some(RecordKind::Fork(*change)),
            Self::Params { change } => Some(RecordKind::Params(change.clone())),
            _ => None,
        }
    }
}

impl fmt::Display for SeatChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Leaves { node } => write!(f, "{node} leaves"),
            Self::Replaced { node, successor: by } => write!(f, "{by} replaces {node}"),
            Self::Moved { node, successor: by } => {
                write!(f, "{by} replaces {node}, whose zone holds too many validators")
            }
            Self::Evacuated { node, successor: by } => {
                write!(f, "{by} replaces {node}, whose zone is under maintenance")
            }
            Self::Added { node } => write!(f, "{node} joins"),
            Self::Surplus { node, current_validators: have, target_validators: wanted } => {
                write!(f, "{node} leaves: {have} validators, {wanted} desired")
            }
            Self::Owners { change } => change.fmt(f),
            Self::Reissued { voided_epoch: voided } => write!(f, "proposal {voided} is issued again, because another record took its place"),
            Self::Anchor => f.write_str("the appointment of this registry is recorded"),
            Self::Revocations => f.write_str("the owners' revocations are recorded"),
            Self::Renumbered => f.write_str(
                "same validator set under a new epoch number, so that a sealed validator can vote again",
            ),
            Self::Fork {
                change: ForkChange::Activate(activation),
            } => write!(f, "the chain activates {activation}"),
            Self::Fork {
                change: ForkChange::Cancel,
            } => f.write_str("the pending fork activation is cancelled"),
            Self::Params { change } => change.fmt(f),
        }
    }
}

/// Why a change or a restart of validators would leave too few of them, with the numbers.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, Serialize, IntoStaticStr, VariantNames, thiserror::Error,
)]
#[serde(tag = "code", content = "data", rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum QuorumShortfall {
    /// The new validator set would have no live quorum.
    #[error(
        "{voting_validators} of the {validator_count} new validators would be voting (quorum {quorum})"
    )]
    #[serde(rename = "next")]
    #[strum(serialize = "next")]
    NewSet {
        /// New validators that would vote.
        #[serde(rename = "living")]
        voting_validators: usize,
        /// Size of the new validator set.
        #[serde(rename = "n")]
        validator_count: usize,
        /// Quorum of the new validators.
        quorum: usize,
    },
    /// Too few of the current validators vote to finalise the change.
    #[error(
        "{voting} of {validator_count} validators are voting, {quorum} must finalise the change"
    )]
    Voting {
        /// Validators that vote.
        voting: usize,
        /// Size of the validator set.
        #[serde(rename = "n")]
        validator_count: usize,
        /// Quorum of the validator set.
        quorum: usize,
    },
    /// As [`Self::Voting`], but a validator counts only if there is a recent report about it.
    #[error(
        "{voting} of {validator_count} current validators are voting according to recent heartbeats; {quorum} must finalise the change"
    )]
    #[serde(rename = "present")]
    #[strum(serialize = "present")]
    RecentlyVoting {
        /// Validators that vote, according to recent reports.
        voting: usize,
        /// Size of the validator set.
        #[serde(rename = "n")]
        validator_count: usize,
        /// Quorum of the validator set.
        quorum: usize,
    },
    /// The other validators would not form a quorum while one is restarted.
    #[error(
        "{voting_during_restart} of {validator_count} validators would be voting meanwhile (quorum {quorum})"
    )]
    Restart {
        /// Validators that would vote during the restart.
        #[serde(rename = "voting")]
        voting_during_restart: usize,
        /// Size of the validator set.
        #[serde(rename = "n")]
        validator_count: usize,
        /// Quorum of the validator set.
        quorum: usize,
    },
    /// The new validator set would have no quorum without the zone that is under maintenance.
    #[error(
        "{validators_in_other_zones} of the {validator_count} new validators would be outside the zone under maintenance (quorum {quorum})"
    )]
    Maintenance {
        /// New validators in other zones.
        #[serde(rename = "outside")]
        validators_in_other_zones: usize,
        /// Size of the new validator set.
        #[serde(rename = "n")]
        validator_count: usize,
        /// Quorum of the new validators.
        quorum: usize,
    },
    /// Fewer than `MIN_NODES` validators would be left, and this registry cannot start another.
    #[error(
        "{remaining_validators} validators would be left, MIN_NODES is {min}, and this registry cannot start another"
    )]
    #[serde(rename = "floor")]
    #[strum(serialize = "floor")]
    BelowMinNodes {
        /// Validators that would be left.
        #[serde(rename = "left")]
        remaining_validators: usize,
        /// Fewest validators allowed.
        min: usize,
    },
}

/// An action that the reconciler is to perform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PlanAction {
    /// Start this node.
    Start(NodeId),
    /// Stop this node, and wait for its exit before the next action.
    Stop(NodeId),
    /// Create and start a new node, with the next free number.
    Spawn {
        /// Why the node is added.
        why: SpawnReason,
    },
    /// Stop and remove a node that a registry created. Its data stays on disk.
    Remove {
        /// Label of the node.
        label: NodeId,
        /// Why the node is removed.
        why: RemovalReason,
    },
    /// Destroy the key in the data of a removed node.
    DestroyKey(NodeId),
    /// Erase the data of a removed node.
    Erase(NodeId),
    /// Sign an epoch record with these validators.
    Propose {
        /// The complete new validator set, in order.
        members: Vec<Member>,
        /// What the record changes.
        why: SeatChange,
    },
    /// Direct a node to stop for good. The operator has drained or deleted it, and it has no seat.
    Dismiss(NodeId),
    /// Ask every validator for a heartbeat now.
    Probe,
    /// Take a step of the upgrade.
    Upgrade(UpgradeStep),
}

/// Work in progress, or a reason for waiting.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, IntoStaticStr, VariantNames)]
#[serde(tag = "code", content = "data", rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum PlanWaitReason {
    /// A node will be restarted after its back-off.
    BackOff { node: NodeId },
    /// A validator does not vote, most likely for a short time.
    Validator {
        node: NodeId,
        /// Reason for the validator's state.
        why: NodeStateReason,
    },
    /// A validator is to be replaced.
    Replacement {
        node: NodeId,
        /// Reason for the validator's state.
        why: NodeStateReason,
    },
    /// A validator leaves by the operator's decision.
    Departure { node: NodeId },
    /// A node that has left the validator set keeps running, because other nodes are fetching its
    /// pending transactions, or old blocks of which there are too few copies.
    History { node: NodeId },
    /// All validators were stopped manually.
    AllStopped,
    /// A node that is needed has not caught up yet.
    Candidate {
        node: NodeId,
        /// Progress of the node.
        why: NodeStateReason,
    },
    /// A spare cannot replace a validator yet.
    SpareNotReady {
        node: NodeId,
        /// Progress of the node.
        why: NodeStateReason,
    },
    /// Further spares would leave too little space on the disk that the nodes share.
    SpareSpace {
        /// Number of spares that are not added.
        #[serde(rename = "missing")]
        spares_not_added: usize,
    },
    /// A node that has caught up may become a validator once an operator approves it.
    Approval { node: NodeId },
    /// More nodes are needed, and an operator must start them, because this registry starts none.
    #[serde(rename = "others")]
    #[strum(serialize = "others")]
    UnmanagedNodesNeeded {
        /// Number of missing nodes.
        missing: usize,
    },
    /// A seat is to be filled, and its owner has no spare. The owner has to act.
    SeatWaits {
        /// Label of the validator, or of the vacant seat.
        node: NodeId,
        /// Owner of the seat.
        owner: OwnerName,
    },
    /// The next node is added after a back-off, because the last ones never joined.
    SpawnPause,
    /// More nodes are needed, but the limit on live nodes is reached.
    #[serde(rename = "room")]
    #[strum(serialize = "room")]
    NodeLimit {
        /// Number of missing nodes.
        #[serde(rename = "missing")]
        nodes_still_needed: usize,
        /// Number of live nodes.
        #[serde(rename = "living")]
        live_nodes: usize,
        /// The limit.
        #[serde(rename = "most")]
        max_nodes: usize,
    },
    /// A failed validator is not replaced until another one has sent a heartbeat, which shows that
    /// the registry itself is not cut off.
    Confirmation {
        /// Label of the failed validator.
        node: NodeId,
    },
    /// No node is created, because too few validators have called this registry. It may be running
    /// on a copy of the store, while the validators use another registry.
    Contact {
        /// Validators that have called.
        #[serde(rename = "have")]
        validators_heard_from: usize,
        /// Validators that must call.
        #[serde(rename = "needed")]
        required_validators: usize,
    },
    /// A validator's votes do not reach the others, but another validator has failed and is
    /// replaced first.
    #[serde(rename = "gone_first")]
    #[strum(serialize = "gone_first")]
    FailedValidatorFirst {
        /// Label of the validator whose votes are lost.
        node: NodeId,
        /// Label of the failed validator.
        #[serde(rename = "gone")]
        failed_validator: NodeId,
    },
    /// A validator's votes do not reach the others, but its replacement is deferred, because
    /// another validator was recently replaced for the same reason.
    SwapPause {
        node: NodeId,
        /// Minutes until the node may be replaced.
        #[serde(rename = "minutes")]
        remaining_minutes: u64,
    },
    /// A validator's votes do not reach the others, nor did those of its predecessor. Another
    /// replacement would not help, so an operator has to act.
    #[serde(rename = "same_symptom")]
    #[strum(serialize = "same_symptom")]
    SuccessorVotesLost { node: NodeId },
    /// A lost quorum is being recovered.
    Recovery(RecoveryProgress),
    /// A record is signed, and no block carries it yet.
    Record {
        #[serde(rename = "epoch")]
        pending_record_epoch: Epoch,
    },
    /// A change of the validator set is deferred, because the old or the new set lacks a quorum.
    Quorum {
        change: SeatChange,
        /// Which quorum is lacking, with the numbers.
        #[serde(rename = "lack")]
        shortfall: QuorumShortfall,
    },
    /// More validators are desired, but the set does not grow while a validator is down.
    #[serde(rename = "raise")]
    #[strum(serialize = "raise")]
    ScaleUpDeferred {
        /// Current number of validators.
        #[serde(rename = "have")]
        current_validators: usize,
        /// Desired number of validators.
        #[serde(rename = "wanted")]
        target_validators: usize,
    },
    /// An upgrade waits. The reason provides the code.
    #[serde(untagged)]
    #[strum(transparent)]
    Upgrade(UpgradeWaitReason),
    /// The registry does not act at all. The fence provides the code.
    #[serde(untagged)]
    #[strum(transparent)]
    Fenced(RegistryFenceReason),
}

/// Progress of a recovery.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct RecoveryProgress {
    /// The phase that the recovery has reached.
    pub phase: RecoveryPhase,
    /// Current action, or what the recovery waits for.
    pub summary: Notice,
    /// If survivors are locked on a block with a planned record, the validators in that record. The
    /// recovery must fill their seats.
    #[serde(skip)]
    pub members_of_record_in_locked_block: Vec<PublicKey>,
}

impl PlanWaitReason {
    /// Returns whether the wait most likely ends by itself. The status shows such a reason, but no
    /// event is emitted for it.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Validator { .. }
            | Self::Confirmation { .. }
            | Self::Contact { .. }
            | Self::SpareNotReady { .. } => true,
            Self::Upgrade(hold) => hold.is_transient(),
            _ => false,
        }
    }

    /// Returns whether the wait ends only if a person acts.
    pub fn is_alert(&self) -> bool {
        matches!(
            self,
            Self::SuccessorVotesLost { .. } | Self::SeatWaits { .. }
        )
    }

    /// Returns the alerting policy of each reason that needs a person, with an example of it for
    /// the documentation.
    pub fn declarations() -> Vec<HealthConditionDeclaration> {
        let blocked = AlertPolicy::critical("AxolotlHealingBlocked");
        let node = NodeId::numbered;
        vec![
            blocked.declare(&Self::SuccessorVotesLost { node: node(5) }),
            blocked.declare(&Self::SeatWaits {
                node: node(2),
                owner: "acme".parse().expect("a valid name"),
            }),
        ]
    }

    /// Returns whether this reason says nothing new after `earlier`, and so needs no new event.
    pub fn repeats(&self, earlier: &Self) -> bool {
        match (self, earlier) {
            // Ignore the summary, which changes at every observation. The steps of a recovery are
            // reported by events of their own.
            (Self::Recovery(current), Self::Recovery(earlier)) => current.phase == earlier.phase,
            // Ignore the countdown of minutes.
            (Self::SwapPause { node, .. }, Self::SwapPause { node: other, .. }) => node == other,
            _ => self == earlier,
        }
    }
}

impl fmt::Display for PlanWaitReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Fenced(fence) => fence.fmt(f),
            Self::Upgrade(hold) => hold.fmt(f),
            Self::BackOff { node } => write!(f, "{node} will restart after a back-off"),
            Self::Validator { node, why } => write!(f, "{node}: {why}"),
            Self::Replacement { node, why } => write!(f, "{node} will be replaced: {why}"),
            Self::Departure { node } => {
                write!(f, "{node} is leaving the validator set at the operator's request")
            }
            Self::History { node } => write!(
                f,
                "{node} has left the validator set, and keeps running until other nodes have fetched the older blocks and its pending transactions"
            ),
            Self::AllStopped => f.write_str(
                "every validator was stopped or removed manually: start them with `axolotl nodes start NODE...`",
            ),
            Self::Candidate { node, why } => write!(f, "{node} is joining: {why}"),
            Self::SpareNotReady { node, why } => write!(f, "spare {node} is not ready: {why}"),
            Self::SpareSpace { spares_not_added: missing } => write!(
                f,
                "spares not added: {missing}; they would leave less free space on the nodes' disk than one node's data takes. \
                 Enlarge the disk, or lower SPARE_NODES"
            ),
            Self::Approval { node } => write!(
                f,
                "{node} has caught up and is waiting for approval: axolotl nodes approve {node}"
            ),
            Self::UnmanagedNodesNeeded { missing } => write!(
                f,
                "{missing} more {} needed; start any node or machine that is down, or add one",
                if *missing == 1 { "node is" } else { "nodes are" }
            ),
            Self::SeatWaits { node, owner } => write!(
                f,
                "the seat of {node} waits for its owner {owner}, who has no spare running; {owner} can endorse one with \
                 `axolotl owner endorse`. If it does not answer, move or park its seat while the other owners can still \
                 decide (docs/consortium.md, \"A member is silent\")"
            ),
            Self::SpawnPause => f.write_str(
                "the most recently added nodes never joined; backing off before adding another",
            ),
            Self::NodeLimit {
                nodes_still_needed: missing,
                live_nodes: living,
                max_nodes: most,
            } => write!(
                f,
                "{missing} more needed, but {living} nodes are alive and MAX_NODES is {most}"
            ),
            Self::Confirmation { node } => {
                write!(f, "waiting for a heartbeat from another validator before replacing {node}")
            }
            Self::Contact { validators_heard_from: have, required_validators: needed } => write!(
                f,
                "no node is created until enough validators have contacted this registry ({have} of {needed}): it may be \
                 running on a copy of the store while they use another registry"
            ),
            Self::FailedValidatorFirst { node, failed_validator: gone } => write!(
                f,
                "votes from {node} do not reach the other validators; replacing {gone} first"
            ),
            Self::SwapPause { node, remaining_minutes: minutes } => write!(
                f,
                "votes from {node} do not reach the other validators; another validator was recently replaced for the same \
                 reason, next replacement in {minutes} min"
            ),
            Self::SuccessorVotesLost { node } => write!(
                f,
                "votes from {node} do not reach the other validators, nor did those of the validator it replaced: the nodes \
                 are not the cause, so no more are replaced; check the network and the machines between {node} and the other \
                 validators"
            ),
            Self::Recovery(progress) => progress.summary.fmt(f),
            Self::Record { pending_record_epoch: epoch } => {
                write!(f, "epoch {epoch} is signed and waiting for inclusion in a block")
            }
            Self::Quorum { change, shortfall: lack } => write!(f, "change deferred ({change}): {lack}"),
            Self::ScaleUpDeferred { current_validators: have, target_validators: wanted } => write!(
                f,
                "{have} of {wanted} desired validators: scaling up resumes once no validator is down"
            ),
        }
    }
}

/// What the registry does now, and what it is waiting for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// Actions, to be performed in this order.
    pub actions: Vec<PlanAction>,
    /// Work in progress, and reasons for waiting.
    pub wait_reasons: Vec<PlanWaitReason>,
    /// When to plan again, even if nothing happens until then.
    pub replan_at: Option<Now>,
}

impl Plan {
    /// Returns the reasons for waiting as `GET /status` lists them, with the transient ones last.
    /// Those that need a person are left out: [`Self::alerts`] returns them.
    pub fn status_notices(&self) -> Vec<Notice> {
        let (transient, lasting): (Vec<&PlanWaitReason>, Vec<&PlanWaitReason>) = self
            .wait_reasons
            .iter()
            .filter(|reason| !reason.is_alert())
            .partition(|reason| reason.is_transient());

        lasting
            .into_iter()
            .chain(transient)
            .map(Notice::from)
            .collect()
    }

    /// Returns the reasons for waiting that need a person.
    pub fn alerts(&self) -> impl Iterator<Item = Notice> + '_ {
        self.wait_reasons
            .iter()
            .filter(|reason| reason.is_alert())
            .map(Notice::from)
    }

    /// Returns whether the plan has an epoch record signed.
    pub(crate) fn proposes_record(&self) -> bool {
        self.actions
            .iter()
            .any(|action| matches!(action, PlanAction::Propose { .. }))
    }

    /// Requests a new plan no later than `deadline`.
    pub(crate) fn replan_by(&mut self, deadline: Now) {
        self.replan_at = Some(self.replan_at.map_or(deadline, |next| next.min(deadline)));
    }
}
