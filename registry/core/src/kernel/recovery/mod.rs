//! Recovery from a lost quorum: a pure state machine from observations and the store to one step at a time.
//!
//! ```text
//!  quorum lost ─> probe ─> intent, durable ─> survey (dry run) ─> seal, durable ─> draft ─> stage ─> record, durable
//!                   │            │ a quorum is back                   │ a quorum of unsealed members is back
//!                   └ waits      └────────────> given up              └──> asked again, then given up
//! ```
//!
//! # Guarantees
//! - A step either makes one write or sends directives. Directives follow what was written, so a crash
//!   between any two steps leaves nothing outside that the store does not know.
//! - No node seals while a quorum of unsealed members is alive, or unless the record could be signed with the
//!   statements that all would make.
//! - Every start of the registry uses its own ballots. With fewer than a quorum it opens none, unless a
//!   quorum of the epoch has met it, its store holds an intent of a start that was met, or a lease shows that its
//!   store is the newest.
//! - A record is written once for its number, and only under the newest ballot of the store.
//!
//! # Parts
//! [`DurableRecoveryState`](crate::types::recovery_state::DurableRecoveryState) is the stored part. [`Recovery`] adds what is lost in a crash: answers, the current draft,
//! acknowledgements. [`ClusterView`] is the cluster at one moment. `docs/recovery.md` has the theory, `model/` the
//! checked rules.

mod answers;
mod attempt;
mod draft;
mod lease;
mod machine;
mod operator;
mod report;
mod reported;
mod shown;
mod staging;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use axolotl_common::{
    Authorities, ChainRef, Epoch, EpochRecord, FaultModel, Frontier, Hash, Height, Member, NodeId,
    Origin, PublicKey, SignedRecord, ValidatorSet,
    membership::RecordKind,
    recovery::{Acknowledgement, Ballot, SignedStatement, ValidatorSets, is_staged_draft_binding},
    registry_api::Directive,
};

use crate::types::{
    endorsements::Endorsements, milestone::Milestone, platform::Platform, reason::Fence,
    recovery_state::BallotState,
};

pub use self::{
    answers::AnswerFault,
    machine::Recovery,
    operator::Granted,
    report::{Advice, Lack, Objection, Summary},
    shown::Shown,
};

/// A directive without an answer is sent again after this time.
pub const ASK_AGAIN: Duration = Duration::from_secs(1);
/// The same for a dry run that a veto holds up although exits are proven: that veto is about to end.
pub const ASK_SOON: Duration = Duration::from_millis(200);
/// An answer that has not come within this time is no longer waited for.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// The statement that a member would make is valid for this long.
pub const SURVEY_LIFETIME: Duration = Duration::from_secs(5);
/// A draft without a new acknowledgement for this long is given up for one of a higher ballot.
pub const STAGING_GRACE: Duration = Duration::from_secs(15);
/// A report that a block is not decided is shown for this long, unless the block comes.
pub const REPORT_SHOWN: Duration = Duration::from_secs(30);
/// A node that has not confirmed this start is notified of it again after this time.
pub const MEET_AGAIN: Duration = Duration::from_secs(5);
/// Most nodes whose answers are kept: all that may be on record, members or not.
pub const MAX_ANSWERING: usize = crate::MAX_NODES_KNOWN;

/// Epochs and records as the registry knows them.
#[derive(Clone, Copy, Debug)]
pub struct Epochs<'a> {
    /// The chain.
    pub chain: ChainRef,
    /// Height of the genesis block.
    pub origin: Origin,
    /// The set of every record that was ever signed.
    pub sets: &'a ValidatorSets,
    /// Height and hash of every block that a record of this authority made final.
    pub bases: &'a BTreeSet<(Height, Hash)>,
    /// The epoch in force.
    pub in_force: Epoch,
    /// The newest planned record that is signed and not in force.
    pub planned: Option<Epoch>,
    /// The oldest planned record that a block may still carry.
    pub first_planned: Option<Epoch>,
    /// A recovery or forced record that is signed, and that no node reports to be in force yet.
    pub signed: Option<Epoch>,
    /// The keys that may sign records.
    pub authorities: &'a Authorities,
}

impl Epochs<'_> {
    /// Returns the highest number that was ever signed.
    pub fn newest(&self) -> Epoch {
        self.sets
            .keys()
            .next_back()
            .copied()
            .unwrap_or(self.in_force)
    }

    /// Whether nodes that staged this draft acknowledge no other one, because the owners chose `byzantine`.
    pub fn binds(&self, draft: &EpochRecord) -> bool {
        draft.kind == RecordKind::Recovery
            && self
                .governing()
                .is_some_and(|set| is_staged_draft_binding(set, draft))
    }

    /// Returns the validators in force.
    pub fn governing(&self) -> Option<&ValidatorSet> {
        self.sets.get(&self.in_force)
    }
}

/// A node at one moment.
#[derive(Clone, Debug)]
pub struct NodeView {
    /// The node as a record would name it.
    pub member: Member,
    /// Number of the node's control stream; 0 when none is open.
    pub stream: u64,
    /// Whether the node reported within the heartbeat interval.
    pub heard: bool,
    /// Whether the node is expected to vote: it votes or is about to, or its peers reach it.
    pub live: bool,
    /// Whether the node may become a validator, now or when it has caught up.
    pub candidate: bool,
    /// Whether an operator decided that the node may not become a validator.
    pub revoked: bool,
    /// Whether the node has caught up.
    pub level: bool,
    /// Height of the node's last block.
    pub height: Height,
}

impl NodeView {
    /// Whether a directive reaches the node, as far as is known.
    pub fn is_reachable(&self) -> bool {
        self.heard && self.stream != 0
    }

    /// Returns the label of the node.
    pub fn label(&self) -> &NodeId {
        &self.member.node_id
    }
}

/// The cluster at one moment.
#[derive(Clone, Debug)]
pub struct ClusterView<'a> {
    /// Epochs and records.
    pub epochs: Epochs<'a>,
    /// Registered nodes whose volume can be trusted, by key.
    pub nodes: BTreeMap<PublicKey, NodeView>,
    /// Validators that answer, and must not vote.
    pub unfit: Vec<NodeId>,
    /// The highest position that the chain is known to have reached.
    pub frontier: Option<Frontier>,
    /// What the owners of the seats have signed about their nodes.
    pub endorsements: Endorsements,
    /// How far survivors are trusted.
    pub trust: FaultModel,
    /// Decides the advice.
    pub platform: Platform,
    /// Whether the runtime proves that too many validators have exited for a quorum: then there is no probe.
    pub exits_proven: bool,
    /// Whether validators that are being restarted would complete a quorum: then the probe goes on.
    pub awaits_restarts: bool,
    /// Whether this process is too young to know that a quorum is missing. It changes only what is shown.
    pub awaits_heartbeats: bool,
    /// Whether more replacements will be ready without a person. It changes only what is shown.
    pub expects_nodes: bool,
    /// Why the registry must not act at all: cut off, an older store, a shutdown.
    pub fence: Option<Fence>,
}

/// A write that must be durable before anything else happens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecoveryWrite {
    /// Intent and ballots.
    Ledger(BallotState),
    /// A sealed member's signed statement.
    Statement(Box<SignedStatement>),
    /// A recovery or forced record that the store lacks.
    Adopt(Box<SignedRecord>),
    /// A planned record that the store lacks, and that the nodes found in the block which they staged. It replaces any other
    /// record of its number.
    Carried(Box<SignedRecord>),
    /// The record, once per number, under this ballot only; closes the intent.
    Record {
        /// Must be the newest ballot of the store, or nothing is written.
        ballot: Ballot,
        /// The draft.
        draft: Box<EpochRecord>,
        /// Acknowledgements of the nodes that staged the draft.
        acknowledgements: Vec<Acknowledgement>,
    },
    /// A planned record with the same members under the next number.
    Propose {
        /// The members in force.
        members: Vec<Member>,
    },
}

/// The next step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecoveryStep {
    /// Nothing to do.
    Rest,
    /// Make this change durable, [apply](Recovery::apply) it, and ask again.
    Write {
        /// The change.
        change: RecoveryWrite,
        /// What the step is reported as.
        milestone: Milestone,
    },
    /// Send these directives.
    Send(Vec<(PublicKey, Directive)>),
}

#[cfg(test)]
mod tests;
