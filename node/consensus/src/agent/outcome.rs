//! How a node answers a directive: what it has done, or why it refuses.

use std::fmt;

use axolotl_common::{
    Epoch, Hash, Height, VolumeId,
    recovery::{PromiseRefusal, RecordRejection, SealVetoReason},
    registry_api::{RecoveryAnswer, UNFIT_CONFLICT, UNFIT_OLD_COPY},
};

use crate::{driver::MissingLockPart, pending::PlannedRecordRefusal};

/// A node's answer to a directive of the registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirectiveAnswer {
    /// What the node has done, or why it has not carried out the directive.
    pub outcome: Result<DirectiveSuccess, DirectiveError>,
    /// The node's promises, seal and staged draft, if the directive was about a recovery.
    pub recovery_answer: Option<Box<RecoveryAnswer>>,
}

/// What a node has done for a directive that it accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DirectiveSuccess {
    /// The node obeys this start of the registry from now on.
    RegistryAccepted,
    /// The node has reported the statement that it would sign, without sealing.
    SealPreviewed,
    /// This epoch and all before it are sealed.
    Sealed(Epoch),
    /// The draft of this epoch is staged.
    Staged(Epoch),
    /// This epoch is in force.
    InForce(Epoch),
    /// The planned record of this epoch is new to the node, and is now pending.
    Pending(Epoch),
    /// The planned record of this epoch was already pending.
    AlreadyPending(Epoch),
    /// The node will shut down once it has answered.
    ShuttingDown,
}

impl fmt::Display for DirectiveSuccess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::RegistryAccepted => Ok(()),
            Self::SealPreviewed => f.write_str("nothing was promised"),
            Self::Sealed(epoch) => write!(f, "epoch {epoch} is sealed"),
            Self::Staged(epoch) => write!(f, "the draft of epoch {epoch} is staged"),
            Self::InForce(epoch) => write!(f, "epoch {epoch} is in force"),
            Self::Pending(epoch) => write!(f, "epoch {epoch} is waiting for a block"),
            Self::AlreadyPending(epoch) => {
                write!(f, "epoch {epoch} is already waiting for a block")
            }
            Self::ShuttingDown => f.write_str("the node is shutting down"),
        }
    }
}

/// Why a directive was not carried out. The registry sends the directive again, or another one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DirectiveError {
    /// The node has staged a different draft, of this epoch, and may not replace it.
    #[error(
        "this node has staged another draft, of epoch {0}; under the byzantine fault model only accepted data loss replaces it"
    )]
    OtherDraftStaged(Epoch),
    /// The node's promises forbid it to obey this registry or this ballot.
    #[error(transparent)]
    ForbiddenByPromise(#[from] PromiseRefusal),
    /// The epoch in force on this node is later than the directive's.
    #[error(
        "epoch {current_epoch} is in force here, but the directive is for epoch {directive_epoch}"
    )]
    Superseded {
        /// The epoch in force.
        current_epoch: Epoch,
        /// The epoch that the directive is about.
        directive_epoch: Epoch,
    },
    /// The draft's epoch, or a later one, is already in force on this node.
    #[error("epoch {current_epoch} is in force here, but the draft is for {draft_epoch}")]
    DraftSuperseded {
        /// The epoch in force.
        current_epoch: Epoch,
        draft_epoch: Epoch,
    },
    /// The node is unfit, so it may not know everything that its key has signed.
    #[error("this node does not count as a survivor: {0}")]
    Unfit(UnfitToVoteReason),
    /// The data directory has vanished, so nothing that the node writes would outlast its process.
    #[error("this node does not count as a survivor: its data directory has vanished")]
    DataLost,
    /// The consensus log lacks the locked block or its proof-of-lock.
    #[error("this node does not count as a survivor: {0}")]
    LostLock(MissingLockPart),
    /// The node refuses to seal, because the chain may still be alive.
    #[error(transparent)]
    Veto(#[from] SealVetoReason),
    /// The node is already staging a draft or activating a record.
    #[error("this node is busy with a draft or a record; send the {0} again")]
    Busy(DirectiveResendKind),
    /// The record is not signed by the authority.
    #[error("the record is not signed by the authority of this chain")]
    BadSignature,
    /// A different record with the same number is in force on this node.
    #[error(
        "the authority signed two records of epoch {0}: its key is in two stores. Stop all registries but \
         one, and compare the membership of the nodes before anything else"
    )]
    SecondRecord(Epoch),
    /// The draft or record is invalid, or does not fit this node's chain.
    #[error(transparent)]
    Misplaced(#[from] RecordRejection),
    /// No peer sent the adopted block.
    #[error("no peer provided the adopted block {block}; asked {peers_asked}")]
    BlockMissing {
        /// The hash of the block.
        block: Hash,
        /// How many peers were asked for it.
        peers_asked: usize,
    },
    /// Staging or activating took too long.
    #[error("timed out after {} s", super::task::TASK_TIMEOUT.as_secs())]
    TimedOut,
    /// The planned record was refused.
    #[error(transparent)]
    PlannedRecordRefused(#[from] PlannedRecordRefusal),
    /// The node refuses to shut down, because it is a validator of this epoch.
    #[error("this node is a validator of epoch {0}; it stops once it has left the validator set")]
    StillValidator(Epoch),
    /// The agent does not handle this kind of directive.
    #[error("this directive concerns neither a recovery nor a record")]
    NotForAgent,
    /// The node's engine did not process the directive in time.
    #[error("the engine is busy; send the {0} again")]
    Overloaded(DirectiveResendKind),
    /// The node is shutting down.
    #[error("the node is stopping")]
    Stopping,
}

/// What a busy node asks the registry to send again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DirectiveResendKind {
    /// The directive.
    Directive,
    /// The record.
    Record,
}

impl fmt::Display for DirectiveResendKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Directive => "directive",
            Self::Record => "record",
        })
    }
}

impl DirectiveError {
    /// Returns a stable name, for metrics and logs.
    pub fn code(&self) -> &'static str {
        match self {
            Self::ForbiddenByPromise(why) => why.code(),
            Self::OtherDraftStaged(_) => "other_draft",
            Self::Superseded { .. } | Self::DraftSuperseded { .. } => "superseded",
            Self::Unfit(why) => why.code(),
            Self::DataLost => "data_lost",
            Self::LostLock(_) => "lost_lock",
            Self::Veto(why) => why.code(),
            Self::Busy(_) => "busy",
            Self::BadSignature => "record_signature",
            Self::SecondRecord(_) => "second_record",
            Self::Misplaced(why) => why.code(),
            Self::BlockMissing { .. } => "block_missing",
            Self::TimedOut => "late",
            Self::PlannedRecordRefused(why) => why.code(),
            Self::StillValidator(_) => "has_seat",
            Self::NotForAgent => "foreign",
            Self::Overloaded(_) => "overloaded",
            Self::Stopping => "stopping",
        }
    }
}

/// Why a node must not vote with its volume.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnfitToVoteReason {
    /// The consensus log is missing, so the node does not know what it has signed.
    #[error(
        "the consensus log, its seal or the promises to the registry are missing, or belong to another volume"
    )]
    MissingLog,
    /// The consensus log is damaged, so the node may not know everything that it has signed.
    #[error("the consensus log is damaged")]
    DamagedLog,
    /// The node's chain contradicts a record of the authority.
    #[error("{detail}")]
    Conflict {
        /// The description of the contradiction that the data directory keeps for operators.
        detail: String,
    },
    /// Other nodes hold this node's signed statement that it has sealed this epoch, but its log
    /// lacks the seal.
    #[error("the log lacks the seal of epoch {0} that this node reported")]
    LostSeal(Epoch),
    /// Other nodes hold a vote of this node that its log lacks.
    #[error("the log lacks a vote that this node signed")]
    LostVote,
    /// The node has lost the block at this height, and no peer provides it.
    #[error("block {0} is lost on its disk, and no peer provides it")]
    LostBlock(Height),
    /// The epoch in force names this volume for the node's key, but the node runs on another one.
    #[error("the epoch names volume {0} for this key, and this is another one")]
    OtherVolume(VolumeId),
    /// The registry stopped this validator from voting at startup, because its data is an old copy:
    /// the chain has continued in a later epoch.
    #[error("its data is an old copy: the chain has continued in a later epoch")]
    OldCopy,
    /// The node's disk or consensus thread is stalled. The node may resume voting at any time.
    #[error("its disk or consensus thread is hung")]
    Hung,
}

impl UnfitToVoteReason {
    /// Returns a stable name, for metrics and logs.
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
