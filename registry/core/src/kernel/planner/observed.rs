//! The observed state of the cluster at one moment, the input of the planner. Built for each plan, never
//! changed.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use axolotl_common::{Epoch, Member, NodeId, PublicKey, QuorumRule, Zone, owners::OwnerName};

use super::permits::Inhibitor;
use crate::{
    Now,
    kernel::membership::votes::Silence,
    types::{
        instance::InstanceOrigin,
        plan::{Recovering, Waiting},
        reason::{Reason, Removal},
        rules::Rules,
    },
};

/// A learner has caught up when its height is at most this far below the highest one known.
pub const CAUGHT_UP_BLOCKS: u64 = 5;
/// A learner must stay caught up for this long before it may become a validator.
pub const CAUGHT_UP_FOR: Duration = Duration::from_millis(500);
/// Grace period after which a node that nobody needs is removed.
pub const SURPLUS_GRACE: Duration = Duration::from_secs(10);
/// Time after which a change that waits for reports of the validators is considered again.
pub const NEWS_GRACE: Duration = Duration::from_secs(1);

/// Condition of a validator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ValidatorCondition {
    /// The validator votes.
    Live,
    /// The validator is neither expected to vote nor given up yet.
    Waiting {
        /// Reason for the condition.
        why: Reason,
        /// When the condition changes without a new report.
        until: Option<Now>,
    },
    /// The validator is to be replaced.
    Failed {
        /// Reason for the condition.
        why: Reason,
        /// When the failure became known.
        since: Now,
        /// Whether the validator may still vote, such as one that crashes again and again.
        votes: bool,
    },
    /// The operator removes the validator. It `votes` until then.
    Leaving {
        /// Whether the validator votes.
        votes: bool,
    },
}

impl ValidatorCondition {
    /// Whether the validator does not vote, and is not expected back.
    pub(crate) fn is_lost(&self) -> bool {
        !self.votes() && !matches!(self, Self::Waiting { .. })
    }

    /// Whether the validator is expected to vote.
    pub fn votes(&self) -> bool {
        match self {
            Self::Live => true,
            Self::Waiting { .. } => false,
            Self::Failed { votes, .. } | Self::Leaving { votes } => *votes,
        }
    }
}

/// A validator of the epoch in force.
#[derive(Clone, Debug)]
pub struct Seat {
    /// The member as the record names it.
    pub member: Member,
    /// Number of the node.
    pub number: u64,
    /// Zone of the node, if it is known.
    pub zone: Option<Zone>,
    /// Condition of the validator.
    pub condition: ValidatorCondition,
    /// Whether the validator leads.
    pub leads: bool,
    /// When the validator was last heard.
    pub heard: Option<Now>,
    /// Whether the newest report about the validator is no older than a heartbeat: its own, or that of peers
    /// that reach it.
    pub lately: bool,
    /// Whether the validator only fetches blocks that it missed: it may vote at any moment.
    pub catches_up: bool,
    /// Set when the other members report that they receive no votes of the validator. It is not expected to
    /// vote; [`crate::kernel::planner::lost_votes`] decides when it is replaced.
    pub silence: Option<Silence>,
    /// Whether the validator's instance runs; `None` when no runtime of the registry runs it.
    pub running: Option<bool>,
    /// Label of the validator's instance, if the registry's runtime runs one.
    pub instance: Option<NodeId>,
}

impl Seat {
    pub(crate) fn is_in(&self, zone: &Zone) -> bool {
        self.zone.as_ref() == Some(zone)
    }
}

/// Progress of a node that does not vote.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CandidateStage {
    /// The node has been caught up for long enough: it may become a validator.
    Ready,
    /// The node is on its way; the reason says how far.
    Coming(Reason),
}

/// A node that may become a validator.
#[derive(Clone, Debug)]
pub struct Candidate {
    /// Label.
    pub label: NodeId,
    /// Number of the node.
    pub number: u64,
    /// The node as a record would name it; `None` before it registered.
    pub member: Option<Member>,
    /// Zone of the node, if it is known.
    pub zone: Option<Zone>,
    /// Progress of the node.
    pub stage: CandidateStage,
    /// Label of the node's instance and who made it, if the registry's runtime runs one.
    pub instance: Option<(NodeId, InstanceOrigin)>,
    /// Since when the node is known not to be needed.
    pub surplus_since: Option<Now>,
}

/// An instance of the runtime.
#[derive(Clone, Debug)]
pub struct ObservedInstance {
    /// Since when its node reports that it is hung.
    pub hung_since: Option<Now>,
    /// Label.
    pub label: NodeId,
    /// Number of the node.
    pub number: u64,
    /// Who made the instance.
    pub origin: InstanceOrigin,
    /// Whether the instance runs.
    pub running: bool,
    /// Whether its node leads.
    pub leads: bool,
    /// Whether its node votes in the epoch in force, or will by the pending record.
    pub member: bool,
    /// Whether the runtime has no instance, and another tool is to create one.
    pub absent: bool,
    /// Whether the runtime has the node's data, as far as is known.
    pub has_data: bool,
    /// Why the instance is useless, if it is.
    pub useless: Option<Removal>,
    /// Whether the instance is in a crash loop.
    pub loops: bool,
    /// The instance must not be started before this time.
    pub not_before: Option<Now>,
}

/// The forming of the genesis.
#[derive(Clone, Debug)]
pub struct GenesisFormation {
    /// Nodes that are still missing.
    pub missing: usize,
    /// Instances that run or are to be started and have not registered.
    pub on_their_way: usize,
    /// Nothing is started before this time.
    pub not_before: Now,
}

/// A signed record that no block carries yet.
#[derive(Clone, Debug)]
pub struct PendingChange {
    /// Its epoch.
    pub epoch: Epoch,
    /// The validators that it names.
    pub members: Vec<Member>,
    /// When another record may replace it.
    pub replaceable_at: Now,
}

/// The cluster at one moment.
#[derive(Clone, Debug)]
pub struct Observed {
    /// Settings.
    pub rules: Rules,
    /// Whether the registry starts and stops nodes.
    pub runs_nodes: bool,
    /// What restricts the registry; read through [`super::permits::Permits`].
    pub inhibitors: Vec<Inhibitor>,
    /// The genesis, while it forms.
    pub forming: Option<GenesisFormation>,
    /// The quorum rule of the chain.
    pub quorum: QuorumRule,
    /// Validators of the epoch in force, in list order; empty before the genesis.
    pub seats: Vec<Seat>,
    /// The newest signed record, if no block carries it yet.
    pub pending: Option<PendingChange>,
    /// The record that the newest proposal needs next, since it came to nothing.
    pub follow_up: Option<crate::types::plan::SeatChange>,
    /// The recovery under way: it decides about the members, the planner prepares replacements.
    pub recovering: Option<Recovering>,
    /// Nodes that may become validators, in the order in which they are used.
    pub candidates: Vec<Candidate>,
    /// Who owns the seats and the candidates; `None` on a chain without owners.
    pub owners: Option<NodeOwners>,
    /// Instances of the runtime.
    pub places: Vec<ObservedInstance>,
    /// Why a validator whose votes are lost is not replaced now.
    pub silent: Option<Waiting>,
    /// Nodes that have caught up and wait for an operator's approval.
    pub unapproved: Vec<NodeId>,
    /// Nodes that operators removed and that do not vote any more: they receive a directive to stop.
    pub dismissed: Vec<NodeId>,
    /// Nodes that operators removed, and that run on until others have fetched the older blocks from them.
    pub serving: Vec<NodeId>,
    /// Living nodes that are validators or may become such: no observers.
    pub living: usize,
    /// Nodes that keep the state of every block.
    pub archives: BTreeSet<NodeId>,
    /// The instance that is away for a planned restart.
    pub restarting: Option<NodeId>,
    /// The zone whose absence is planned.
    pub cordon: Option<Cordon>,
}

impl Observed {
    /// Whether a proposal waits for the owners. Any record would void its approvals.
    pub(crate) fn awaits_approval(&self) -> bool {
        self.owners
            .as_ref()
            .is_some_and(|owners| owners.awaits_approval)
    }

    /// Returns how many votes finalise a block in the epoch in force.
    pub fn quorum_now(&self) -> usize {
        self.quorum.quorum(self.seats.len())
    }

    /// Whether a candidate may take a seat: on a chain with owners, only one of the owner who endorsed it.
    pub fn may_take(&self, candidate: &Candidate, seat: &Seat) -> bool {
        self.owners.as_ref().is_none_or(|owners| {
            let owner = owners.by_key.get(&seat.member.public_key);
            owner.is_some() && owners.of(candidate) == owner
        })
    }

    /// Whether the runtime cannot start a new node.
    pub fn is_refused(&self) -> bool {
        self.inhibitors
            .iter()
            .any(|inhibitor| matches!(inhibitor, Inhibitor::CannotHeal { .. }))
    }

    /// Returns how many nodes may be added for seats. A replacement may exceed `MAX_NODES` by one.
    pub fn room(&self, replaces: bool) -> usize {
        (self.rules.max_living() + usize::from(replaces)).saturating_sub(self.living)
    }

    /// Returns how many validators are expected to vote.
    pub fn voting(&self) -> usize {
        self.seats
            .iter()
            .filter(|seat| seat.condition.votes())
            .count()
    }

    /// Returns how many validators are expected to vote, by recent reports only. Of validators that fall
    /// silent together, not all are known to have failed at the same moment.
    pub fn voting_lately(&self) -> usize {
        let counts = |seat: &&Seat| seat.lately && seat.condition.votes();
        self.seats.iter().filter(counts).count()
    }

    /// Whether a validator is away for a planned restart.
    fn is_restarting(&self, seat: &Seat) -> bool {
        self.restarting.is_some() && seat.instance == self.restarting
    }

    /// Whether the registry hears no validator although the runtime reports at least one that runs: then the
    /// registry is the one that is cut off.
    pub fn is_isolated(&self, now: Now) -> bool {
        let heard = |seat: &Seat| seat.heard.is_some_and(|at| self.rules.is_news(at, now));
        let runs = |seat: &Seat| seat.running == Some(true) && !self.is_restarting(seat);
        !self.seats.is_empty()
            && !self.rules.is_news(Now::ZERO, now)
            && self.seats.iter().any(runs)
            && !self.seats.iter().any(heard)
    }

    /// Whether some validator was heard after `since`, or none runs: then the failure of another one is no
    /// sign that the registry itself is isolated.
    pub fn is_confirmed(&self, since: Now) -> bool {
        let heard = |seat: &Seat| seat.heard.is_some_and(|at| at >= since);
        self.seats.iter().any(heard) || !self.seats.iter().any(|seat| seat.running == Some(true))
    }
}

/// Who owns the seats and the candidates.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeOwners {
    /// The owner of each member's seat, and of each endorsed candidate.
    pub by_key: BTreeMap<PublicKey, OwnerName>,
    /// Whether owners have revoked nodes that no signed record lists.
    pub has_revocations: bool,
    /// Whether the pending record waits for the owners, which may take days.
    pub awaits_approval: bool,
    /// Whether the owners have appointed this registry, and no record says so yet.
    pub is_unanchored: bool,
}

impl NodeOwners {
    /// Returns the owner who has endorsed a candidate.
    pub fn of(&self, candidate: &Candidate) -> Option<&OwnerName> {
        self.by_key.get(&candidate.member.as_ref()?.public_key)
    }
}

/// A maintenance, as the planner sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cordon {
    /// The zone.
    pub zone: Zone,
    /// Whether its seats are to move to other zones.
    pub drains: bool,
    /// Instances that are kept although they are down.
    pub instances: BTreeSet<NodeId>,
    /// Spares that return with the zone.
    pub spares: usize,
}
