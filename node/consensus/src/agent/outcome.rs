//! Results of directives.

use std::fmt;

use axolotl_common::{
    Epoch, Hash, Height, VolumeId,
    recovery::{Misplaced, PromiseRefusal, Veto},
    registry_api::{RecoveryAnswer, UNFIT_CONFLICT, UNFIT_OLD_COPY},
};

use crate::{driver::LostLock, pending::NotKept};

/// Result of a directive of the registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirectiveAnswer {
    /// What was done, or why not.
    pub outcome: Result<DirectiveDone, DirectiveError>,
    /// State of the node in a recovery, where the directive was about one.
    pub recovery: Option<Box<RecoveryAnswer>>,
}

/// Successful result of a directive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DirectiveDone {
    /// This start of the registry is obeyed from now on.
    Met,
    /// The node reported the statement that it would make.
    Surveyed,
    /// This epoch and all before it are sealed.
    Sealed(Epoch),
    /// The draft of this epoch is staged.
    Staged(Epoch),
    /// This epoch is in force.
    InForce(Epoch),
    /// The planned record of this epoch waits for a block from now on.
    Pending(Epoch),
    /// The planned record of this epoch was waiting for a block before.
    StillPending(Epoch),
    /// The node stops once it has answered.
    Dismissed,
}

impl fmt::Display for DirectiveDone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Met => Ok(()),
            Self::Surveyed => f.write_str("nothing was promised"),
            Self::Sealed(epoch) => write!(f, "epoch {epoch} is sealed"),
            Self::Staged(epoch) => write!(f, "the draft of epoch {epoch} is staged"),
            Self::InForce(epoch) => write!(f, "epoch {epoch} is in force"),
            Self::Pending(epoch) => write!(f, "epoch {epoch} is waiting for a block"),
            Self::StillPending(epoch) => write!(f, "epoch {epoch} is already waiting for a block"),
            Self::Dismissed => f.write_str("the node is shutting down"),
        }
    }
}

/// Why a directive was not carried out. The registry sends the directive again, or another one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DirectiveError {
    /// The node has staged another draft, which binds it.
    #[error(
        "this node has staged another draft, of epoch {0}; under the byzantine fault model only accepted data loss replaces it"
    )]
    OtherDraft(Epoch),
    /// The registry, or its ballot, must not be obeyed.
    #[error(transparent)]
    Promise(#[from] PromiseRefusal),
    /// A later epoch is in force here.
    #[error("epoch {in_force} is in force here, but the directive is for epoch {epoch}")]
    Superseded {
        /// The epoch in force.
        in_force: Epoch,
        /// The epoch that the directive is about.
        epoch: Epoch,
    },
    /// The draft's epoch, or a later one, is in force here.
    #[error("epoch {in_force} is in force here, but the draft is for {draft}")]
    DraftSuperseded {
        /// The epoch in force.
        in_force: Epoch,
        /// Epoch of the draft.
        draft: Epoch,
    },
    /// The node does not know everything that it signed.
    #[error("this node does not count as a survivor: {0}")]
    Unfit(Unfitness),
    /// Nothing that the node writes would outlast its process.
    #[error("this node does not count as a survivor: its data directory has vanished")]
    DataLost,
    /// The log lacks a part of the lock.
    #[error("this node does not count as a survivor: {0}")]
    LostLock(LostLock),
    /// The chain is alive, as far as the node sees.
    #[error(transparent)]
    Veto(#[from] Veto),
    /// A draft or a record is being worked on.
    #[error("this node is busy with a draft or a record; send the {0} again")]
    Busy(Repeat),
    /// The record is not signed by the authority.
    #[error("the record is not signed by the authority of this chain")]
    Signature,
    /// Another record of this number is in force here.
    #[error(
        "the authority signed two records of epoch {0}: its key is in two stores. Stop all registries but \
         one, and compare the membership of the nodes before anything else"
    )]
    SecondRecord(Epoch),
    /// The draft or record has no place on the chain.
    #[error(transparent)]
    Misplaced(#[from] Misplaced),
    /// No peer sent the adopted block.
    #[error("no peer provided the adopted block {block}; asked {asked}")]
    BlockMissing {
        /// Hash of the block.
        block: Hash,
        /// Peers that were asked.
        asked: usize,
    },
    /// Staging or activating took too long.
    #[error("timed out after {} s", super::task::TASK_TIMEOUT.as_secs())]
    Late,
    /// The planned record was refused.
    #[error(transparent)]
    NotKept(#[from] NotKept),
    /// The node is to stop, and is a validator.
    #[error("this node is a validator of epoch {0}; it stops once it has left the validator set")]
    HasSeat(Epoch),
    /// The directive is not for the agent.
    #[error("this directive concerns neither a recovery nor a record")]
    Foreign,
    /// The node did not process the directive in time.
    #[error("the engine is busy; send the {0} again")]
    Overloaded(Repeat),
    /// The node is shutting down.
    #[error("the node is stopping")]
    Stopping,
}

/// Subject of a request to send something again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repeat {
    /// The directive.
    Directive,
    /// The record.
    Record,
}

impl fmt::Display for Repeat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Directive => "directive",
            Self::Record => "record",
        })
    }
}

impl DirectiveError {
    /// Stable name, for metrics and logs.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Promise(why) => why.code(),
            Self::OtherDraft(_) => "other_draft",
            Self::Superseded { .. } | Self::DraftSuperseded { .. } => "superseded",
            Self::Unfit(why) => why.code(),
            Self::DataLost => "data_lost",
            Self::LostLock(_) => "lost_lock",
            Self::Veto(why) => why.code(),
            Self::Busy(_) => "busy",
            Self::Signature => "record_signature",
            Self::SecondRecord(_) => "second_record",
            Self::Misplaced(why) => why.code(),
            Self::BlockMissing { .. } => "block_missing",
            Self::Late => "late",
            Self::NotKept(why) => why.code(),
            Self::HasSeat(_) => "has_seat",
            Self::Foreign => "foreign",
            Self::Overloaded(_) => "overloaded",
            Self::Stopping => "stopping",
        }
    }
}

/// Why a node must not vote with its volume.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unfitness {
    /// The log is missing, so that the statements signed by this node are unknown.
    #[error(
        "the consensus log, its seal or the promises to the registry are missing, or belong to another volume"
    )]
    MissingLog,
    /// The log is damaged, so that some statements signed by this node may be unknown.
    #[error("the consensus log is damaged")]
    DamagedLog,
    /// The node's chain contradicts a record of the authority.
    #[error("{detail}")]
    Conflict {
        /// The contradiction, as the data directory keeps it for people who investigate.
        detail: String,
    },
    /// Others hold this node's signed statement that it is sealed in this epoch, and its log lacks the seal.
    #[error("the log lacks the seal of epoch {0} that this node reported")]
    LostSeal(Epoch),
    /// Others hold a vote of this node that its log lacks.
    #[error("the log lacks a vote that this node signed")]
    LostVote,
    /// The node once had this block, and no peer provides it.
    #[error("block {0} is lost on its disk, and no peer provides it")]
    LostBlock(Height),
    /// The epoch in force names another data directory for this key.
    #[error("the epoch names volume {0} for this key, and this is another one")]
    OtherVolume(VolumeId),
    /// The registry held this validator at its start.
    #[error("its data is an old copy: the chain has continued in a later epoch")]
    OldCopy,
    /// The node cannot vote for now, and may wake at any time.
    #[error("its disk or consensus thread is hung")]
    Hung,
}

impl Unfitness {
    /// Stable name, for metrics and logs.
    pub fn code(&self) -> &'static str {
        match self {
            Self::MissingLog => "unfit_missing_log",
            Self::DamagedLog => "unfit_damaged_log",
            Self::Conflict { .. } => UNFIT_CONFLICT,
            Self::OldCopy => UNFIT_OLD_COPY,
            Self::LostSeal(_) => "unfit_lost_seal",
            Self::LostVote => "unfit_lost_vote",
            Self::LostBlock(_) => "unfit_lost_block",
            Self::OtherVolume(_) => "unfit_other_volume",
            Self::Hung => axolotl_common::registry_api::HUNG,
        }
    }
}
