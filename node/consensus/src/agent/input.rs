//! The agent's inputs: an event, and the state of the node, which a pure core cannot read itself.

use std::{sync::Arc, time::Duration};

use axolotl_common::{
    Approval, Epoch, EpochRecord, ForkSchedule, Hash, Height, LastObeyedAuthority, ParamsSchedule,
    PublicKey, SignedRecord, ValidatorSet,
    membership::RecordKind,
    recovery::{PromisesToRegistry, RecordRejection, ValidatorSets, is_staged_draft_binding},
    registry_api::{Directive, StagedRecoveryDraft},
};
use bytes::Bytes;

use super::outcome::{DirectiveError, UnfitToVoteReason};
use crate::driver::SealStatementHead;

/// Identifies a caller that waits for the agent's reply. The shell that performs the agent's
/// effects chooses the number, and the agent returns it with the reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReplyTicket(pub u64);

/// An event for the agent, with the state of the node at that moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AgentInput {
    /// The state of the node.
    pub node_view: LocalView,
    /// The event to handle.
    pub event: AgentEvent,
}

/// A node's view of its disk, its chain and its peers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalView {
    /// The promises to registries as they are on disk. Some may have lapsed: see
    /// [`Self::binding_promises`].
    pub stored_promises: PromisesToRegistry,
    /// The authority whose directives this node has obeyed.
    pub last_obeyed_authority: LastObeyedAuthority,
    /// The highest generation of any authority that has signed a record in the chain.
    pub chain_authority_generation: u64,
    /// The last block of the chain.
    pub head: SealStatementHead,
    pub next_block_validators: Arc<ValidatorSet>,
    /// The validator sets of the most recent epochs, including the epoch in force.
    pub recent_validator_sets: Arc<ValidatorSets>,
    /// The newest recovery record in the chain.
    pub newest_recovery_record: Option<Arc<SignedRecord>>,
    /// The draft that this node has staged.
    pub staged_draft: Option<StagedRecoveryDraft>,
    /// The block that the staged draft adopts, unless the chain already contains it.
    pub staged_adopted_block: Option<Bytes>,
    /// Why this volume must not vote, if the shell has found a reason. The driver reports the
    /// reasons that it finds in the consensus log separately.
    pub volume_unfit_reason: Option<UnfitToVoteReason>,
    /// Whether the data directory has vanished. The node keeps voting, but cannot promise anything
    /// that must outlast its process.
    pub has_data_dir_vanished: bool,
    /// The fork that the chain follows, and any that it has scheduled.
    pub forks: ForkSchedule,
    /// The parameters that the chain follows, and any that it has scheduled.
    pub params: ParamsSchedule,
    /// Whether permissions are enabled, and their administrators have not agreed that a record may
    /// replace them.
    pub is_admin_replacement_forbidden: bool,
    /// The connected peers whose status is known.
    pub connected_peers: Vec<ConnectedPeer>,
    /// The peers that closed a working connection and that no redial has reached, each with the
    /// time since the close. A connection that timed out does not count as closed.
    pub time_since_close_by_peer: Vec<(PublicKey, Duration)>,
    /// The timestamp of the last block, in seconds since 1970.
    pub head_timestamp: u64,
    /// The time of this node's wall clock, in seconds since 1970.
    pub wall_clock_unix_seconds: u64,
    /// The time since the process started.
    pub uptime: Duration,
    /// The time since votes last decided a block in this process.
    pub time_since_last_decision: Option<Duration>,
}

impl LocalView {
    /// Returns the lowest generation of an authority for whose changes this node still votes.
    ///
    /// A takeover is judged by the generation of the mandate alone, not by this one. Otherwise a
    /// record that becomes final in the meantime could vouch for another authority's directive.
    pub fn obeyed_generation(&self) -> u64 {
        self.last_obeyed_authority
            .lowest_obeyed_generation(&self.next_block_validators, self.head_certificate_epoch())
            .max(self.chain_authority_generation)
    }

    /// Returns the stored promises without those that have lapsed.
    pub fn binding_promises(&self) -> PromisesToRegistry {
        self.stored_promises
            .still_binding(&self.next_block_validators, self.head_certificate_epoch())
    }

    fn head_certificate_epoch(&self) -> Option<Epoch> {
        Some(self.head.certificate.as_ref()?.epoch)
    }

    /// Returns the draft of a recovery record that this node has already stored ("staged"), if that
    /// forbids the node to store and acknowledge `draft`.
    ///
    /// Under the Byzantine fault model a node acknowledges only one draft for a lost epoch, because
    /// the registry may have signed the first draft and shown that record only to other nodes.
    pub(super) fn conflicting_staged_draft(&self, draft: &EpochRecord) -> Option<&EpochRecord> {
        let staged = &*self.staged_draft.as_ref()?.draft;

        // The staged draft would take effect above its base block. Once the chain has grown past
        // that block, the draft is obsolete and forbids nothing.
        let is_still_binding = is_staged_draft_binding(&self.next_block_validators, staged)
            && staged.starts_after_height >= self.head.height;

        let may_replace_staged = match draft.kind {
            // The draft of a forced recovery may replace the staged one, but only with the same
            // predecessor and no lower base. It then blocks other drafts for at least as long.
            RecordKind::Forced => {
                draft.predecessor_hash == staged.predecessor_hash
                    && draft.starts_after_height >= staged.starts_after_height
            }
            _ => draft == staged,
        };

        (is_still_binding && !may_replace_staged).then_some(staged)
    }

    /// Returns the staged block, if it has this hash.
    pub(super) fn staged_block_with_hash(&self, hash: Hash) -> Option<&Bytes> {
        let handover = self
            .staged_draft
            .as_ref()?
            .draft
            .lost_epoch_handover
            .as_deref()?;
        self.staged_adopted_block
            .as_ref()
            .filter(|_| handover.base_block_hash == hash)
    }

    /// Returns the record of the epoch in force, if it is a recovery record.
    pub(super) fn recovery_record_in_force(&self) -> Option<&Arc<SignedRecord>> {
        let newest = self.newest_recovery_record.as_ref()?;
        (newest.record.number == self.next_block_validators.epoch()).then_some(newest)
    }
}

/// The last status that a connected peer has reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConnectedPeer {
    /// The peer's key.
    pub key: PublicKey,
    /// The height of the peer's head.
    pub head_height: Height,
    /// The epoch in force at that height.
    pub epoch: Epoch,
    /// The highest epoch that the peer has sealed. A seal covers all earlier epochs too.
    pub highest_sealed_epoch: Option<Epoch>,
    /// Whether the peer must not vote.
    pub is_unfit_to_vote: bool,
}

/// The result of activating a record successfully.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ActivationOutcome {
    /// This activation put the record into force.
    NewlyInForce,
    /// The record had already taken force.
    AlreadyInForce,
}

/// An event that the agent handles.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AgentEvent {
    /// The registry sent a directive. The agent replies with
    /// [`AgentEffect::AnswerDirective`](super::AgentEffect::AnswerDirective).
    Directive {
        directive: Box<Directive>,
        /// The caller that waits for the answer.
        ticket: ReplyTicket,
    },
    /// A peer gossiped a record. The agent replies with
    /// [`AgentEffect::ReportJudgement`](super::AgentEffect::ReportJudgement).
    RecordGossiped {
        /// The peer.
        from: PublicKey,
        /// The record, which has not been verified.
        record: Box<SignedRecord>,
        /// The caller that waits for the judgement.
        ticket: ReplyTicket,
    },
    /// Approvals of a pending record arrived.
    ApprovalsReceived {
        /// The hash of the record, or of its motion.
        record_hash: Hash,
        /// The approvals. Invalid ones are ignored.
        approvals: Vec<Approval>,
    },
    /// The result of [`AgentEffect::StageDraft`](super::AgentEffect::StageDraft).
    StagingFinished {
        /// The task that requested the effect.
        task_id: u64,
        /// `Ok` if the draft is durably staged, or why it does not fit this node's chain.
        outcome: Result<(), RecordRejection>,
    },
    /// The result of [`AgentEffect::ActivateRecord`](super::AgentEffect::ActivateRecord).
    ActivationFinished {
        /// The task that requested the effect.
        task_id: u64,
        /// `Ok` if the record has taken force, or why it does not fit this node's chain.
        outcome: Result<ActivationOutcome, RecordRejection>,
    },
    /// A peer sent the block that [`AgentEffect::FetchBlock`](super::AgentEffect::FetchBlock) asked
    /// for.
    BlockFetched {
        /// The task that requested the effect.
        task_id: u64,
        /// The encoded block, which has the requested hash.
        block: Bytes,
    },
    /// An effect of a task failed, through no fault of the draft, the record or the block.
    TaskFailed {
        /// The task that requested the effect.
        task_id: u64,
        /// [`DirectiveError::BlockMissing`], [`DirectiveError::TimedOut`] or
        /// [`DirectiveError::Stopping`].
        error: DirectiveError,
    },
    /// The chain has a new head, or another epoch is in force at its head. This matters only while
    /// a record is [pending](crate::Validator::newest_pending_record).
    HeadChanged,
    /// A peer connected, and may lack a record.
    PeerConnected,
    /// The time returned by [`Validator::wakes_at`](crate::Validator::wakes_at) has come.
    Wake,
}
