//! Parts of a plan: actions, and reasons for waiting.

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
    policy::{Declaration, Policy},
    reason::{Fence, Reason, Removal},
};
use crate::{
    Now,
    features::upgrades::types::{Hold, UpgradeStep},
};

/// Why a node is added.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, IntoStaticStr, VariantNames)]
#[serde(tag = "code", content = "data", rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Need {
    /// The node is missing for the genesis.
    Genesis,
    /// A recovery continues from a change of the validators, which leaves more seats to fill.
    LockedRecord,
    /// The node takes a seat from a zone that is reserved for maintenance.
    Maintenance,
    /// The node replaces a validator that failed.
    Failed {
        /// The validator.
        node: NodeId,
        /// Reason for the validator's state.
        why: Reason,
    },
    /// The node replaces a validator that leaves.
    Leaving {
        /// The validator.
        node: NodeId,
    },
    /// The desired number of validators is higher.
    More {
        /// Validators.
        have: usize,
        /// Desired number of validators.
        wanted: usize,
    },
    /// The desired number of spares is higher.
    Spares {
        /// Spares, ready or joining.
        have: usize,
        /// Desired number of spares.
        wanted: usize,
    },
    /// The desired number of observers is higher.
    Observers {
        /// Observers.
        have: usize,
        /// Desired number of observers.
        wanted: usize,
    },
}

impl fmt::Display for Need {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::LockedRecord => f.write_str("quorum was lost during a validator set change; the recovery needs one more validator"),
            Self::Maintenance => f.write_str("takes a seat from the zone under maintenance"),
            Self::Genesis => f.write_str("required for the genesis"),
            Self::Failed { node, why } => write!(f, "replaces {node}: {why}"),
            Self::Leaving { node } => write!(f, "replaces {node}, which is leaving"),
            Self::More { have, wanted } => write!(f, "{have} of {wanted} desired validators"),
            Self::Spares { have, wanted } => write!(f, "{have} of {wanted} desired spares"),
            Self::Observers { have, wanted } => write!(f, "{have} of {wanted} desired observers"),
        }
    }
}

/// One change of the validators.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, IntoStaticStr, VariantNames)]
#[serde(tag = "code", content = "data", rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum SeatChange {
    /// A validator leaves, and nobody takes its place.
    Leaves {
        /// The validator.
        node: NodeId,
    },
    /// A node takes the place of a validator.
    Replaced {
        /// The validator.
        node: NodeId,
        /// The node.
        by: NodeId,
    },
    /// A spare takes the place of a validator whose zone holds more validators than may fail.
    Moved {
        /// The validator.
        node: NodeId,
        /// The spare.
        by: NodeId,
    },
    /// A spare takes the place of a validator whose zone is reserved for maintenance.
    Evacuated {
        /// The validator.
        node: NodeId,
        /// The spare.
        by: NodeId,
    },
    /// A node is added.
    Added {
        /// The node.
        node: NodeId,
    },
    /// A validator leaves, because there are more than desired.
    Surplus {
        /// The validator.
        node: NodeId,
        /// Validators.
        have: usize,
        /// Desired number of validators.
        wanted: usize,
    },
    /// The operator proposes a change of the owners.
    Owners {
        /// What changes.
        change: OwnerChange,
    },
    /// A change of the owners is issued again.
    Reissued {
        /// The record that another one has voided.
        voided: Epoch,
    },
    /// The members stay the same: the record anchors this registry's appointment.
    Anchor,
    /// The members stay the same: the record lists nodes that their owners have revoked.
    Revocations,
    /// The members stay the same: under a new number a validator that sealed the old epoch votes again.
    Renumbered,
    /// The members stay the same: the record activates a fork of Ethereum, or cancels that.
    Fork {
        /// What changes.
        change: ForkChange,
    },
    /// The members stay the same: the record changes the parameters of the chain.
    Params {
        /// What changes.
        change: ParamsChange,
    },
}

impl SeatChange {
    /// Returns the kind of the record, if it changes forks or parameters.
    pub(crate) fn rules(&self) -> Option<RecordKind> {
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
            Self::Replaced { node, by } => write!(f, "{by} replaces {node}"),
            Self::Moved { node, by } => {
                write!(f, "{by} replaces {node}, whose zone holds too many validators")
            }
            Self::Evacuated { node, by } => {
                write!(f, "{by} replaces {node}, whose zone is under maintenance")
            }
            Self::Added { node } => write!(f, "{node} joins"),
            Self::Surplus { node, have, wanted } => {
                write!(f, "{node} leaves: {have} validators, {wanted} desired")
            }
            Self::Owners { change } => change.fmt(f),
            Self::Reissued { voided } => write!(f, "proposal {voided} is issued again, and needs new approvals"),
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

/// Why the validators must not be changed now, with the arithmetic.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, Serialize, IntoStaticStr, VariantNames, thiserror::Error,
)]
#[serde(tag = "code", content = "data", rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum QuorumLack {
    /// The new validators would not form a living quorum.
    #[error("{living} of the {n} new validators would be voting (quorum {quorum})")]
    Next {
        /// New validators that would vote.
        living: usize,
        /// New validators.
        n: usize,
        /// Quorum of the new validators.
        quorum: usize,
    },
    /// The present validators would not finalise the change.
    #[error("{voting} of {n} validators are voting, {quorum} must finalise the change")]
    Voting {
        /// Validators that vote.
        voting: usize,
        /// Validators.
        n: usize,
        /// Quorum.
        quorum: usize,
    },
    /// The present validators would not finalise the change, by reports no older than a heartbeat.
    #[error(
        "{voting} of {n} current validators are voting according to recent heartbeats; {quorum} must finalise the change"
    )]
    Present {
        /// Validators that vote.
        voting: usize,
        /// Validators.
        n: usize,
        /// Quorum.
        quorum: usize,
    },
    /// While a validator is restarted, the others would be no quorum.
    #[error("{voting} of {n} validators would be voting meanwhile (quorum {quorum})")]
    Restart {
        /// The other validators.
        voting: usize,
        /// Validators.
        n: usize,
        /// Quorum.
        quorum: usize,
    },
    /// The new validators would need the zone that is under maintenance.
    #[error(
        "{outside} of the {n} new validators would be outside the zone under maintenance (quorum {quorum})"
    )]
    Maintenance {
        /// New validators in other zones.
        outside: usize,
        /// New validators.
        n: usize,
        /// Quorum of the new validators.
        quorum: usize,
    },
    /// Fewer validators would be left than allowed, and this registry starts no other one.
    #[error(
        "{left} validators would be left, MIN_NODES is {min}, and this registry cannot start another"
    )]
    Floor {
        /// Validators that would be left.
        left: usize,
        /// Fewest validators allowed.
        min: usize,
    },
}

/// An action of a plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Start this node.
    Start(NodeId),
    /// Stop this node, and wait until it is gone before the next action.
    Stop(NodeId),
    /// Add a node, with the next number.
    Spawn {
        /// Why the node is added.
        why: Need,
    },
    /// Remove a node that a registry made; stop the node first. Its data stays.
    Remove {
        /// Label of the node.
        label: NodeId,
        /// Why the node is removed.
        why: Removal,
    },
    /// Destroy the key in the data of a removed node.
    DestroyKey(NodeId),
    /// Remove the data of a removed node.
    Erase(NodeId),
    /// Sign a record with these members.
    Propose {
        /// All members in list order.
        members: Vec<Member>,
        /// The change of the validators.
        why: SeatChange,
    },
    /// Direct a node that left the set by the operator's decision to stop for good.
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
pub enum Waiting {
    /// A node is started again after its back-off.
    BackOff {
        /// Label of the node.
        node: NodeId,
    },
    /// A validator does not vote, most likely for a short time.
    Validator {
        /// Label of the node.
        node: NodeId,
        /// Reason for the validator's state.
        why: Reason,
    },
    /// A validator is to be replaced.
    Replacement {
        /// Label of the node.
        node: NodeId,
        /// Reason for the validator's state.
        why: Reason,
    },
    /// A validator leaves by the operator's decision.
    Departure {
        /// Label of the node.
        node: NodeId,
    },
    /// A node that has left the validators runs on: others are fetching its pool, or older blocks that too few hold.
    History {
        /// Label of the node.
        node: NodeId,
    },
    /// Somebody stopped all validators.
    AllStopped,
    /// A node that is needed has not caught up yet.
    Candidate {
        /// Label of the node.
        node: NodeId,
        /// Progress of the node.
        why: Reason,
    },
    /// A spare cannot replace a validator yet.
    SpareNotReady {
        /// Label of the node.
        node: NodeId,
        /// Progress of the node.
        why: Reason,
    },
    /// Further spares would leave too little space on the disk that the nodes share.
    SpareSpace {
        /// Number of spares that are not added.
        missing: usize,
    },
    /// A node that has caught up may become a validator once an operator approves it.
    Approval {
        /// Label of the node.
        node: NodeId,
    },
    /// Nodes are needed, and this registry starts none.
    Others {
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
    /// The next node is added after a pause, since the last ones never joined.
    SpawnPause,
    /// More nodes are needed than there may be.
    Room {
        /// Number of missing nodes.
        missing: usize,
        /// Living nodes.
        living: usize,
        /// Most nodes.
        most: usize,
    },
    /// A validator is not replaced before another one reports.
    Confirmation {
        /// Label of the node.
        node: NodeId,
    },
    /// Too few validators have called this process, which may run on a copy of the store: no node is created.
    Contact {
        /// Validators that have called.
        have: usize,
        /// Validators that must call.
        needed: usize,
    },
    /// The votes of a validator are lost; another validator is failed and is replaced first.
    GoneFirst {
        /// Label of the node.
        node: NodeId,
        /// Label of the failed one.
        gone: NodeId,
    },
    /// The votes of a validator are lost; another one was replaced for that reason a moment ago.
    SwapPause {
        /// Label of the node.
        node: NodeId,
        /// Minutes until the node may be replaced.
        minutes: u64,
    },
    /// The votes of a validator are lost, as were those of the one that it replaced. An operator has to act.
    SameSymptom {
        /// Label of the node.
        node: NodeId,
    },
    /// A lost quorum is being recovered.
    Recovery(Recovering),
    /// A record is signed, and no block carries it yet.
    Record {
        /// Epoch of the record.
        epoch: Epoch,
    },
    /// A change of the validators would not be finalised.
    Quorum {
        /// The change.
        change: SeatChange,
        /// The arithmetic.
        lack: QuorumLack,
    },
    /// More validators are desired, and one has failed.
    Raise {
        /// Validators.
        have: usize,
        /// Desired number of validators.
        wanted: usize,
    },
    /// An upgrade waits. The reason provides the code.
    #[serde(untagged)]
    #[strum(transparent)]
    Upgrade(Hold),
    /// The registry does not act at all. The fence provides the code.
    #[serde(untagged)]
    #[strum(transparent)]
    Fenced(Fence),
}

/// Progress of a recovery.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Recovering {
    /// Phase.
    pub phase: RecoveryPhase,
    /// Current action, or what the recovery waits for.
    pub summary: Notice,
    /// Members of the planned record on which survivors are locked, if any: the recovery must fill these seats.
    #[serde(skip)]
    pub locked: Vec<PublicKey>,
}

impl Waiting {
    /// Whether this most likely resolves by itself: then it is shown, but is no event.
    pub fn is_passing(&self) -> bool {
        match self {
            Self::Validator { .. }
            | Self::Confirmation { .. }
            | Self::Contact { .. }
            | Self::SpareNotReady { .. } => true,
            Self::Upgrade(hold) => hold.is_passing(),
            _ => false,
        }
    }

    /// Whether an operator has to act.
    pub fn is_alert(&self) -> bool {
        matches!(self, Self::SameSymptom { .. } | Self::SeatWaits { .. })
    }

    /// Declares those reasons as conditions.
    pub fn declarations() -> Vec<Declaration> {
        let (blocked, node) = (Policy::critical("AxolotlHealingBlocked"), NodeId::numbered);
        vec![
            blocked.of(&Self::SameSymptom { node: node(5) }),
            blocked.of(&Self::SeatWaits {
                node: node(2),
                owner: "acme".parse().expect("a valid name"),
            }),
        ]
    }

    /// Whether this adds nothing to another one.
    pub fn repeats(&self, other: &Self) -> bool {
        match (self, other) {
            // The summary of a recovery changes at every observation; its steps are events of their own.
            (Self::Recovery(one), Self::Recovery(other)) => one.phase == other.phase,
            (Self::SwapPause { node, .. }, Self::SwapPause { node: other, .. }) => node == other,
            _ => self == other,
        }
    }
}

impl fmt::Display for Waiting {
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
            Self::SpareSpace { missing } => write!(
                f,
                "spares not added: {missing}; they would leave less free space on the nodes' disk than one node's data takes. \
                 Enlarge the disk, or lower SPARE_NODES"
            ),
            Self::Approval { node } => write!(
                f,
                "{node} has caught up and is waiting for approval: axolotl nodes approve {node}"
            ),
            Self::Others { missing } => write!(
                f,
                "{missing} more {} needed; start any node or machine that is down, or add one",
                if *missing == 1 { "node is" } else { "nodes are" }
            ),
            Self::SeatWaits { node, owner } => write!(
                f,
                "the seat of {node} waits for its owner {owner}, who has no spare running; {owner} can endorse one with \
                 `axolotl owner endorse`"
            ),
            Self::SpawnPause => f.write_str(
                "the most recently added nodes never joined; backing off before adding another",
            ),
            Self::Room {
                missing,
                living,
                most,
            } => write!(
                f,
                "{missing} more needed, but {living} nodes are alive and MAX_NODES is {most}"
            ),
            Self::Confirmation { node } => {
                write!(f, "waiting for a heartbeat from another validator before replacing {node}")
            }
            Self::Contact { have, needed } => write!(
                f,
                "no node is created until enough validators have contacted this registry ({have} of {needed}): it may be \
                 running on a copy of the store while they use another registry"
            ),
            Self::GoneFirst { node, gone } => write!(
                f,
                "votes from {node} do not reach the other validators; replacing {gone} first"
            ),
            Self::SwapPause { node, minutes } => write!(
                f,
                "votes from {node} do not reach the other validators; another validator was recently replaced for the same \
                 reason, next replacement in {minutes} min"
            ),
            Self::SameSymptom { node } => write!(
                f,
                "votes from {node} do not reach the other validators, nor did those of the validator it replaced: the nodes \
                 are not the cause, so no more are replaced; check the network and the machines between {node} and the other \
                 validators"
            ),
            Self::Recovery(recovering) => recovering.summary.fmt(f),
            Self::Record { epoch } => {
                write!(f, "epoch {epoch} is signed and waiting for inclusion in a block")
            }
            Self::Quorum { change, lack } => write!(f, "change deferred ({change}): {lack}"),
            Self::Raise { have, wanted } => write!(
                f,
                "{have} of {wanted} desired validators: scaling up resumes once no validator is down"
            ),
        }
    }
}

/// The plan for now.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// Actions, to be performed in this order.
    pub actions: Vec<Action>,
    /// Work in progress, and reasons for waiting.
    pub waiting: Vec<Waiting>,
    /// When to plan again although nothing happened.
    pub next: Option<Now>,
}

impl Plan {
    /// Returns the waiting list as `/status` shows it: what resolves by itself comes last.
    pub fn shown(&self) -> Vec<Notice> {
        let waiting = self.waiting.iter().filter(|waiting| !waiting.is_alert());
        let (passing, lasting): (Vec<&Waiting>, Vec<&Waiting>) =
            waiting.partition(|waiting| waiting.is_passing());
        let all = lasting.into_iter().chain(passing);
        all.map(Notice::from).collect()
    }

    /// Returns the reasons for waiting that need an operator.
    pub fn alerts(&self) -> impl Iterator<Item = Notice> + '_ {
        let alerts = self.waiting.iter().filter(|waiting| waiting.is_alert());
        alerts.map(Notice::from)
    }

    /// Whether it changes the validators.
    pub(crate) fn proposes(&self) -> bool {
        self.actions
            .iter()
            .any(|action| matches!(action, Action::Propose { .. }))
    }

    /// Plans again at this time at the latest.
    pub(crate) fn look_at(&mut self, at: Now) {
        self.next = Some(self.next.map_or(at, |next| next.min(at)));
    }
}
