//! The agent's effects: what it asks the node's shell to do.

use std::{sync::Arc, time::Duration};

use axolotl_common::{
    Epoch, EpochRecord, Hash, PublicKey, SignedRecord,
    recovery::{Ballot, PromisesToRegistry},
};
use bytes::Bytes;

use super::{input::ReplyTicket, outcome::DirectiveAnswer};

/// An effect of the agent. It shares one ordered list with the driver's effects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AgentEffect {
    /// Store the promises to registries durably. The effects after this one may be performed only
    /// once the write has succeeded. If it fails, the process must exit.
    PersistPromises(PromisesToRegistry),
    /// Answer a directive.
    AnswerDirective {
        /// The caller that waits for the answer.
        ticket: ReplyTicket,
        answer: Box<DirectiveAnswer>,
    },
    /// Report to the gossip layer what it should do with a record that a peer sent.
    ReportJudgement {
        /// The caller that waits for the judgement.
        ticket: ReplyTicket,
        judgement: GossipJudgement,
    },
    /// Durably store a draft and the block that it adopts. The result comes back as
    /// [`Notice::StagingFinished`](super::AgentEvent::StagingFinished).
    StageDraft {
        /// Identifies the task in the result.
        task_id: u64,
        /// The ballot of the directive.
        ballot: Ballot,
        draft: Arc<EpochRecord>,
        /// The adopted block, if this node has it.
        adopted_block: Option<Bytes>,
        /// The time until the task [times out](super::DirectiveError::TimedOut).
        time_left: Duration,
    },
    /// Put a recovery record into force. The result comes back as
    /// [`Notice::ActivationFinished`](super::AgentEvent::ActivationFinished).
    ActivateRecord {
        /// Identifies the task in the result.
        task_id: u64,
        record: Arc<SignedRecord>,
        /// The adopted block, if this node has it.
        adopted_block: Option<Bytes>,
        /// The time until the task [times out](super::DirectiveError::TimedOut).
        time_left: Duration,
    },
    /// Ask peers for an adopted block that is not in the chain yet. A peer has the block if it is
    /// locked on it or has staged it. The result comes back as
    /// [`Notice::BlockFetched`](super::AgentEvent::BlockFetched) or
    /// [`Notice::TaskFailed`](super::AgentEvent::TaskFailed).
    FetchBlock {
        /// Identifies the task in the result.
        task_id: u64,
        block_hash: Hash,
        /// The peers that should have the block. They are asked first.
        peers_with_block: Vec<PublicKey>,
        /// The time until the task [times out](super::DirectiveError::TimedOut).
        time_left: Duration,
    },
    /// Send a record to all peers.
    GossipRecord(Arc<SignedRecord>),
    /// List the authority's key as misbehaving: it signed a record that no correct registry would.
    ReportAuthorityFault {
        /// The authority's key.
        authority: PublicKey,
        /// The number of the record.
        record_epoch: Epoch,
        /// What is wrong with the record.
        fault: AuthorityFault,
    },
}

/// Misbehaviour which shows that the authority's key is stolen, or is held by two registry stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuthorityFault {
    /// The authority signed two different records with the same number.
    SecondRecord,
    /// The authority signed a recovery record that does not follow from the statements in it.
    UnfoundedRecord,
}

impl AuthorityFault {
    /// Returns a stable name, for metrics and logs.
    pub fn code(self) -> &'static str {
        match self {
            Self::SecondRecord => "second_record",
            Self::UnfoundedRecord => "unfounded_record",
        }
    }
}

/// What the gossip layer should do with a record that a peer sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GossipJudgement {
    /// The record is new and valid, and may be forwarded.
    Accept,
    /// The record is of no use to this node, but the peer is not to blame.
    Ignore,
    /// The record is invalid, and the peer is at fault for sending it.
    Reject,
}
