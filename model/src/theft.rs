//! A thief of the authority's key, in worlds small enough to follow every order of events.
//!
//! The thief signs any record: changes of one seat and of all, for nodes of his own, for keys that
//! belong to no node, with the greatest numbers, recovery and forced records, and records that
//! contradict the chain. Meanwhile validators fail, are cut off and come back, the true registry
//! heals the chain, and the holders of the offline keys appoint a successor of the stolen key.
//!
//! # What is modelled
//!
//! * **Votes.** A change takes force once a quorum votes for it, each validator by its own
//!   judgement ([`rules::votes_for_change`]). The thief's nodes vote for the thief's changes, and
//!   for nothing else.
//! * **Silence** is seen at once by every node that is not cut off. Rounds and locks are left to
//!   [`RecoveryModel`](crate::RecoveryModel).
//! * **Time.** The change delay ends only after all living validators have met the successor of the
//!   stolen key: the delay is there for that.
//! * **A lost quorum** is replaced under the condition `s + q > n`, by the registry or by the
//!   thief, at once. Under a successor that knows no earlier directive, the holders of the offline
//!   keys accept a loss instead.
//! * **The successor** becomes known to a node through a directive, or through a record that the
//!   successor signed. A node that was away, or joins later, appends that record before it votes.
//!
//! # The limit that it shows
//!
//! Each failure gives the thief a seat. Once he holds more seats than the chain tolerates byzantine
//! validators, he can take the others when one more validator is silent ([`TheftEnding::Overrun`]). The
//! holders of the offline keys must appoint a successor before that.
//!
//! Not modelled: two groups of holders (see [`signers`](crate::signers)), and starts, ballots and
//! promises (see [`lockout`](crate::lockout)).

mod explore;
mod moves;

use axolotl_common::QuorumRule;

pub use self::{
    explore::{TheftExploration, explore},
    moves::{PlannedChange, TheftMove, ValidatorChangeSigner},
};
use crate::rules::Mutant;

/// Bounds of one world.
#[derive(Clone, Copy, Debug)]
pub struct TheftBounds {
    /// Name in the output.
    pub name: &'static str,
    /// Validators at the start.
    pub initial_member_count: usize,
    /// The quorum rule of the genesis.
    pub quorum_rule: QuorumRule,
    /// The genesis names offline keys. Without them the thief's changes of the validators are
    /// legitimate, so only forced records are tried.
    pub has_offline_keys: bool,
    /// Failures of nodes, at any moment.
    pub max_node_failures: u8,
    /// Failed nodes that come back.
    pub max_restarts: u8,
    /// How often a validator may be cut off from all others. A validator that is cut off comes
    /// back.
    pub max_validator_isolations: u8,
}

/// Nodes that have caught up and hold no seat at the start: one for each of two failures.
pub const SPARES: usize = 2;

/// Four validators, of which two fail and one is cut off.
pub const FOUR: TheftBounds = TheftBounds {
    name: "stolen authority, n = 4",
    initial_member_count: 4,
    quorum_rule: QuorumRule::Byzantine,
    has_offline_keys: true,
    max_node_failures: 2,
    max_restarts: 1,
    max_validator_isolations: 1,
};

/// One validator, which cannot be replaced.
pub const ONE: TheftBounds = TheftBounds {
    name: "stolen authority, n = 1",
    initial_member_count: 1,
    max_node_failures: 0,
    max_validator_isolations: 0,
    ..FOUR
};

/// Two validators, of which one fails.
pub const TWO: TheftBounds = TheftBounds {
    name: "stolen authority, n = 2",
    initial_member_count: 2,
    max_node_failures: 1,
    ..ONE
};

/// Three validators, of which two fail.
pub const THREE: TheftBounds = TheftBounds {
    name: "stolen authority, n = 3",
    initial_member_count: 3,
    max_node_failures: 2,
    ..ONE
};

/// Two validators under the majority rule.
pub const MAJORITY_OF_TWO: TheftBounds = TheftBounds {
    name: "stolen authority, majority of 2",
    quorum_rule: QuorumRule::Majority,
    ..TWO
};

/// Three validators under the majority rule, of which one fails: a second failure at once leaves
/// too few survivors.
pub const MAJORITY_OF_THREE: TheftBounds = TheftBounds {
    name: "stolen authority, majority of 3",
    quorum_rule: QuorumRule::Majority,
    max_node_failures: 1,
    ..THREE
};

/// Three validators under the majority rule, of which a quorum is cut off, and returns after its
/// loss was accepted.
pub const RETURNING_QUORUM: TheftBounds = TheftBounds {
    name: "stolen authority, a quorum returns",
    max_node_failures: 0,
    max_validator_isolations: 2,
    ..MAJORITY_OF_THREE
};

/// Four validators under the majority rule.
pub const MAJORITY_OF_FOUR: TheftBounds = TheftBounds {
    name: "stolen authority, majority of 4",
    quorum_rule: QuorumRule::Majority,
    max_validator_isolations: 0,
    ..FOUR
};

/// Forced records where the genesis names no offline keys. Nobody is cut off here: a thief could
/// continue from a forced record with a validator that hears no quorum, and only offline keys
/// prevent that.
pub const WITHOUT_OFFLINE_KEYS: TheftBounds = TheftBounds {
    name: "stolen authority, no offline keys",
    has_offline_keys: false,
    max_validator_isolations: 0,
    ..FOUR
};

/// Whether a node runs and is heard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum NodeConnectivity {
    /// The node runs, and hears the others.
    #[default]
    Connected,
    /// The node runs, but is cut off from all others.
    Cut,
    /// The node has failed.
    Down,
}

/// One honest node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HonestNode {
    /// The node holds a seat.
    pub is_member: bool,
    /// Whether the node runs, and whether the others hear it.
    pub connectivity: NodeConnectivity,
    /// The node lacks the newest change of the validators.
    pub lacks_newest_validator_change: bool,
    /// The node obeys only the successor of the stolen key.
    pub obeys_successor_authority: bool,
    /// The node held a seat before, and lost it.
    pub has_lost_seat: bool,
    /// Whether the node's chain contradicts a forced record.
    pub forced_record_reaction: ForcedRecordReaction,
}

/// How a node has reacted to a forced record that abandons blocks of its chain.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ForcedRecordReaction {
    /// The node holds no abandoned blocks.
    #[default]
    None,
    /// The node has not seen the record yet.
    Unseen,
    /// The node has seen the record, and has stopped voting.
    Stopped,
    /// The node has seen the record, but keeps voting in its old epoch.
    Ignored,
}

impl HonestNode {
    /// Returns whether the others receive votes of the node.
    pub fn votes(self) -> bool {
        self.is_member
            && self.connectivity == NodeConnectivity::Connected
            && !self.lacks_newest_validator_change
    }

    /// Returns whether the registry may give the node a seat.
    pub fn is_spare(self) -> bool {
        !self.is_member
            && self.connectivity == NodeConnectivity::Connected
            && !self.lacks_newest_validator_change
    }
}

/// Why a history ends. All but [`TheftEnding::Overrun`] are violations.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TheftEnding {
    /// A validator that votes lost its seat by the authority's signature alone.
    SeatTaken,
    /// The number of validators changed by the authority's signature alone.
    Resized,
    /// A key that belongs to no node gained a seat.
    DeadSeat,
    /// A record of the stolen key took force although all living validators had met its successor.
    ReplacedActed,
    /// Two epochs finalise blocks at one height.
    Forked,
    /// A node cannot follow the chain.
    LeftBehind,
    /// No order of events leads back to a chain whose validators all vote.
    NoWayBack,
    /// The known limit: the thief held more seats than the chain tolerates byzantine validators,
    /// and took another one.
    Overrun,
}

/// A state of the world.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TheftState {
    /// The initial validators, then the spares.
    pub honest_nodes: Vec<HonestNode>,
    /// Seats of the thief's nodes.
    pub stolen_seats: usize,
    /// Seats of keys that belong to no node.
    pub nodeless_seats: usize,
    /// The holders of the offline keys have appointed a successor.
    pub is_successor_authority_appointed: bool,
    /// A record of the successor is in force.
    pub is_successor_record_in_force: bool,
    /// The change delay of the thief's first records is over.
    pub is_change_delay_over: bool,
    /// The record in force has the highest possible number, so no record can follow it.
    pub are_epoch_numbers_exhausted: bool,
    /// Failures that may still happen.
    pub remaining_node_failures: u8,
    /// Restarts that may still happen.
    pub remaining_restarts: u8,
    /// Cuts that may still happen.
    pub remaining_validator_isolations: u8,
    /// Why the history ends here.
    pub ending: Option<TheftEnding>,
}

impl TheftState {
    /// Returns the number of seats.
    pub fn seat_count(&self) -> usize {
        let members = self.honest_nodes.iter().filter(|node| node.is_member);
        members.count() + self.stolen_seats + self.nodeless_seats
    }

    /// Returns the number of honest validators whose votes arrive.
    pub fn voting_count(&self) -> usize {
        self.honest_nodes.iter().filter(|node| node.votes()).count()
    }

    /// Returns the state with its nodes sorted, because nodes in the same state are
    /// interchangeable.
    fn representative(&self) -> Self {
        let mut sorted = self.clone();
        sorted.honest_nodes.sort_unstable();
        sorted
    }
}

/// The model: one world, and the broken rule.
#[derive(Clone, Copy, Debug)]
pub struct TheftModel {
    /// The world.
    pub bounds: TheftBounds,
    /// The broken rule.
    pub mutant: Mutant,
}

impl TheftModel {
    /// Returns the state before anything happened.
    pub fn start(&self) -> TheftState {
        let nodes = (0..self.bounds.initial_member_count + SPARES).map(|index| HonestNode {
            is_member: index < self.bounds.initial_member_count,
            ..HonestNode::default()
        });
        TheftState {
            honest_nodes: nodes.collect(),
            stolen_seats: 0,
            nodeless_seats: 0,
            is_successor_authority_appointed: false,
            is_successor_record_in_force: false,
            is_change_delay_over: false,
            are_epoch_numbers_exhausted: false,
            remaining_node_failures: self.bounds.max_node_failures,
            remaining_restarts: self.bounds.max_restarts,
            remaining_validator_isolations: self.bounds.max_validator_isolations,
            ending: None,
        }
    }

    /// Returns whether the chain has as many validators as at the start, and all of them are honest
    /// and vote.
    pub fn is_fully_healed(&self, chain: &TheftState) -> bool {
        chain.voting_count() == self.bounds.initial_member_count
            && chain.seat_count() == self.bounds.initial_member_count
    }
}
