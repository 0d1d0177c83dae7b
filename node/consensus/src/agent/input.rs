//! Inputs of the agent, and the facts that it cannot know by itself.

use std::{sync::Arc, time::Duration};

use axolotl_common::{
    Approval, Epoch, EpochRecord, ForkSchedule, Hash, Height, Mandate, ParamsSchedule, PublicKey,
    SignedRecord, ValidatorSet,
    membership::RecordKind,
    recovery::{Misplaced, Promises, Sets, is_binding},
    registry_api::{Directive, StagedDraft},
};
use bytes::Bytes;

use super::outcome::{DirectiveError, Unfitness};
use crate::driver::StatedHead;

/// Identifies a caller that waits for an answer; chosen by the shell that performs the agent's effects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket(pub u64);

/// An event that the agent decides on, with the state of the node at that moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AgentInput {
    /// State of the node.
    pub situation: Situation,
    /// The event.
    pub notice: Notice,
}

/// A node's view of its disk, its chain and its peers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Situation {
    /// Durable promises to registries.
    pub promises: Promises,
    /// The authority whose directives this node has obeyed.
    pub mandate: Mandate,
    /// Highest generation of the authorities that signed the chain's records.
    pub final_generation: u64,
    /// The end of the chain.
    pub head: StatedHead,
    /// Validators of the next block.
    pub validators: Arc<ValidatorSet>,
    /// The validators of the last epochs, those among them.
    pub sets: Arc<Sets>,
    /// The newest recovery or forced record of the chain.
    pub newest: Option<Arc<SignedRecord>>,
    /// The staged draft.
    pub staged: Option<StagedDraft>,
    /// The block that the draft adopts, unless the chain contains it.
    pub staged_block: Option<Bytes>,
    /// Why this volume must not vote, independent of its consensus log, for people.
    pub unfit: Option<Unfitness>,
    /// Whether the data directory has vanished. The node votes on, but can promise nothing that must outlast its process.
    pub data_lost: bool,
    /// The forks that the chain follows and activates.
    pub forks: ForkSchedule,
    /// The parameters that the chain follows and has scheduled.
    pub params: ParamsSchedule,
    /// Whether permissions are on, and their administrators have not agreed that a record may replace them.
    pub fixed_administrators: bool,
    /// Connected peers whose status is known.
    pub peers: Vec<PeerSeen>,
    /// Peers that closed a working connection and have not been reached again despite redials, each with the time since the close.
    /// A connection that timed out is not among them.
    pub closed: Vec<(PublicKey, Duration)>,
    /// Time since the start of the process.
    pub running: Duration,
    /// Time since votes last decided a block in this process.
    pub decided: Option<Duration>,
}

impl Situation {
    /// Returns the generation below which this node votes for no authority's changes. A take-over is judged by that of
    /// the directives alone: a record that becomes final meanwhile must not vouch for a directive of another authority.
    pub fn obeyed_generation(&self) -> u64 {
        self.mandate
            .lowest_obeyed(&self.validators, self.certified())
            .max(self.final_generation)
    }

    /// Returns the promises that still bind this node.
    pub fn binding_promises(&self) -> Promises {
        self.promises.in_force(&self.validators, self.certified())
    }

    fn certified(&self) -> Option<Epoch> {
        Some(self.head.certificate.as_ref()?.epoch)
    }
}

impl Situation {
    /// Returns the staged draft that rules out this one.
    pub(super) fn binding_draft(&self, draft: &EpochRecord) -> Option<&EpochRecord> {
        let staged = &*self.staged.as_ref()?.draft;
        let may_replace = match draft.kind {
            // It must bind the node for as long as the draft that it replaces would.
            RecordKind::Forced => {
                draft.succeeds == staged.succeeds && draft.base_height >= staged.base_height
            }
            _ => draft == staged,
        };
        let binds = is_binding(&self.validators, staged)
            && staged.base_height >= self.head.height
            && !may_replace;
        binds.then_some(staged)
    }

    /// Returns the staged block, if it has this hash.
    pub(super) fn staged_block(&self, hash: Hash) -> Option<&Bytes> {
        let handover = self.staged.as_ref()?.draft.handover.as_deref()?;
        self.staged_block.as_ref().filter(|_| handover.base == hash)
    }

    /// Returns the record that started the epoch in force, if it followed a seal.
    pub(super) fn recovery_in_force(&self) -> Option<&Arc<SignedRecord>> {
        let epoch = self.validators.epoch();
        let newest = self.newest.as_ref();
        newest.filter(|signed| signed.record.number == epoch)
    }
}

/// The last status of a connected peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerSeen {
    /// Key of the peer.
    pub key: PublicKey,
    /// Height of the peer's head.
    pub height: Height,
    /// The epoch in force at that height.
    pub epoch: Epoch,
    /// The peer is sealed in this epoch and all before it.
    pub sealed: Option<Epoch>,
    /// The peer must not vote.
    pub unfit: bool,
}

/// Result of activating a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Activation {
    /// The record is in force now.
    Now,
    /// The record was in force before.
    Before,
}

/// An event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    /// The registry sent a directive; answered by [`AgentEffect::Answer`](super::AgentEffect::Answer).
    Directive {
        /// The directive.
        directive: Box<Directive>,
        /// Caller that waits for the answer.
        reply: Ticket,
    },
    /// A peer passed on a record; answered by [`AgentEffect::Judge`](super::AgentEffect::Judge).
    Gossip {
        /// The peer.
        from: PublicKey,
        /// The record.
        record: Box<SignedRecord>,
        /// Caller that waits for the judgement.
        token: Ticket,
    },
    /// Approvals of a planned record that waits for a block arrived.
    Approved {
        /// Hash of the record.
        record: Hash,
        /// The approvals; invalid ones are ignored.
        approvals: Vec<Approval>,
    },
    /// Answer to [`AgentEffect::Stage`](super::AgentEffect::Stage).
    Staged {
        /// Number of the task.
        task: u64,
        /// Whether the draft is staged, durably.
        outcome: Result<(), Misplaced>,
    },
    /// Answer to [`AgentEffect::Activate`](super::AgentEffect::Activate).
    Activated {
        /// Number of the task.
        task: u64,
        /// Whether the record is in force.
        outcome: Result<Activation, Misplaced>,
    },
    /// Answer to [`AgentEffect::Fetch`](super::AgentEffect::Fetch): a peer sent the block.
    Fetched {
        /// Number of the task.
        task: u64,
        /// The block of the hash asked for.
        block: Bytes,
    },
    /// An effect of the task failed, for a reason that does not concern draft, record or block.
    Failed {
        /// Number of the task.
        task: u64,
        /// [`BlockMissing`](DirectiveError::BlockMissing), [`Late`](DirectiveError::Late) or
        /// [`Stopping`](DirectiveError::Stopping).
        why: DirectiveError,
    },
    /// The chain has a new head, or another epoch is in force on it. Relevant only while a record
    /// [waits](crate::Validator::pending).
    Head,
    /// A peer connected that may lack a record.
    Connected,
    /// The time returned by [`Validator::wakes_at`](crate::Validator::wakes_at) has come.
    Wake,
}
