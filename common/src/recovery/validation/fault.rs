//! The reasons for which a chain rejects a record or a draft.

use super::super::{Ballot, ChainRestartFault, RecoveryDraftError};
use crate::{
    ids::{Epoch, Hash, Height},
    membership::{
        MAX_DRAFT_BYTES, MAX_EPOCH_STEP, MAX_RECORD_BYTES, RecordKind, ValidatorListFault,
    },
    owners::OwnerFault,
};

/// Why a chain rejects a record or a draft. The chain is unchanged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordRejection {
    /// The record has the wrong kind or size, or lacks the authority's signature. The peer that
    /// relayed it is at fault.
    #[error(transparent)]
    Malformed(#[from] MalformedRecord),
    /// The record does not follow from its statements, or does not fit this chain.
    #[error(transparent)]
    Invalid(#[from] InvalidRecord),
    /// The chain does not reach the base, or the adopted block is not available. The node must
    /// sync, or fetch the block.
    #[error("its base is block {record_base_height}, the head is block {local_head_height}")]
    ChainBehind {
        record_base_height: Height,
        local_head_height: Height,
    },
    /// The given block is not the adopted one, or cannot be executed. Either the peer that provided
    /// the block is at fault, or this node is.
    #[error("the adopted block: {0}")]
    AdoptedBlock(#[from] AdoptedBlockFault),
    /// The record is otherwise valid, but the chain holds another block at the base, or blocks
    /// above it. If the record is signed, the process must publish the conflict, keep its data
    /// directory and exit.
    #[error(transparent)]
    Conflict(#[from] RecordBaseConflict),
}

/// Faults of a signed record that do not depend on the chain's blocks.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MalformedRecord {
    /// The record is not a recovery, forced or restart record, or lacks a handover.
    #[error("a {0:?} record has no handover")]
    Kind(RecordKind),
    /// The record is too large.
    #[error("a record of {0} bytes, at most {MAX_RECORD_BYTES} allowed")]
    Size(usize),
    /// The signature is not the authority's.
    #[error("the record is not signed by the authority of this chain")]
    Signature,
}

/// Why a record or draft is invalid in itself, or on this chain.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidRecord {
    /// The draft is too large.
    #[error("a draft of {0} bytes, at most {MAX_DRAFT_BYTES} allowed")]
    DraftTooLarge(usize),
    /// A draft of a higher ballot is staged.
    #[error("a draft from the higher ballot {0} is already staged")]
    HigherBallotStaged(Ballot),
    /// The draft's record is or was in force.
    #[error("it is already in force")]
    AlreadyInForce,
    /// The record is of the wrong kind, or lacks a handover.
    #[error("it has no handover")]
    WrongKind,
    /// A later epoch, or another one of the same number, is in force.
    #[error("epoch {record_epoch} does not come after epoch {current_epoch}, which is in force")]
    NumberTooLow {
        /// Number of the record.
        record_epoch: Epoch,
        /// The epoch in force.
        current_epoch: Epoch,
    },
    /// The number is further above the epoch in force than an honest registry ever goes.
    #[error(
        "epoch {record_epoch} is more than {MAX_EPOCH_STEP} above epoch {current_epoch}, which is in force"
    )]
    NumberTooHigh {
        /// Number of the record.
        record_epoch: Epoch,
        /// The epoch in force.
        current_epoch: Epoch,
    },
    /// The record names a height at which it expires.
    #[error("only planned records expire")]
    HasExpiry,
    /// The members do not form a validator set.
    #[error(transparent)]
    Members(#[from] ValidatorListFault),
    /// The record does not succeed the epoch that is in force after its base.
    #[error(
        "it does not succeed epoch {expected_predecessor}, which is in force after block {record_base_height}"
    )]
    WrongPredecessor {
        /// The epoch that the record should succeed.
        expected_predecessor: Epoch,
        record_base_height: Height,
    },
    /// The record does not follow from its statements, or too few nodes staged it.
    #[error(transparent)]
    Draft(#[from] RecoveryDraftError),
    /// Too few holders of offline keys, or too few owners of seats, accepted data loss.
    #[error("too few holders of offline keys or owners accepted data loss in epoch {lost_epoch}")]
    DataLossNotAccepted {
        /// The epoch that lost its quorum.
        lost_epoch: Epoch,
    },
    /// The record of a restart is refused.
    #[error(transparent)]
    Restart(#[from] ChainRestartFault),
    /// The statements are not of the epoch that votes on the block above their head.
    #[error(
        "its statements are from epoch {stated_epoch}, but block {height} belongs to epoch {actual_epoch}"
    )]
    WrongGoverningEpoch {
        /// The epoch that the statements name.
        stated_epoch: Epoch,
        /// Height above the highest head among the statements.
        height: Height,
        /// The epoch that votes on that height.
        actual_epoch: Epoch,
    },
}

/// Faults of a block that is to be adopted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AdoptedBlockFault {
    /// The block is longer than a block of this chain may be.
    #[error("{0} bytes long")]
    Size(usize),
    /// The bytes are not a block.
    #[error("{detail}")]
    Undecodable {
        /// The ledger's explanation, for people.
        detail: String,
    },
    /// The block is not the one that the record adopts.
    #[error("its hash is {found}, the record names {expected}")]
    Hash {
        /// Hash of the block.
        found: Hash,
        /// Hash of the adopted block.
        expected: Hash,
    },
    /// Execution shows that the block is invalid.
    #[error("{detail}")]
    Invalid {
        /// The ledger's explanation, for people.
        detail: String,
    },
    /// A statement is wrong about which planned record the block carries.
    #[error("it carries {}, a statement says {}", describe_record(.carried_epoch), describe_record(.stated_epoch))]
    WrongPlannedRecord {
        /// Epoch of the record that the block carries.
        carried_epoch: Option<Epoch>,
        /// Epoch in the statement.
        stated_epoch: Option<Epoch>,
    },
}

/// Contradiction between a chain and the base of a record.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordBaseConflict {
    /// The chain has another block at the height of the base.
    #[error(
        "a record of the authority has block {record_base_hash} at height {height} as its base, and this chain \
         holds block {local_block_hash} there: one of the two is a fork; keep this data directory"
    )]
    Fork {
        /// Height of the base.
        height: Height,
        /// Hash of the base, as the record names it.
        record_base_hash: Hash,
        /// Hash of the chain's block.
        local_block_hash: Hash,
    },
    /// The chain has final blocks above the base.
    #[error(
        "a record of the authority ends the epoch at block {record_base_height}, and this chain has final \
         blocks above it, up to {local_head_height}: keep this data directory"
    )]
    BlocksAboveBase {
        record_base_height: Height,
        local_head_height: Height,
    },
}

fn describe_record(epoch: &Option<Epoch>) -> String {
    epoch.map_or("no record".into(), |epoch| {
        format!("the record of epoch {epoch}")
    })
}

impl RecordRejection {
    /// Returns a stable name, for metrics and logs.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Malformed(MalformedRecord::Kind(_)) => "record_kind",
            Self::Malformed(MalformedRecord::Size(_)) => "record_size",
            Self::Malformed(MalformedRecord::Signature) => "record_signature",
            Self::Invalid(fault) => fault.code(),
            Self::ChainBehind { .. } => "behind",
            Self::AdoptedBlock(AdoptedBlockFault::Size(_)) => "block_size",
            Self::AdoptedBlock(AdoptedBlockFault::Undecodable { .. }) => "block_undecodable",
            Self::AdoptedBlock(AdoptedBlockFault::Hash { .. }) => "block_hash",
            Self::AdoptedBlock(AdoptedBlockFault::Invalid { .. }) => "block_invalid",
            Self::AdoptedBlock(AdoptedBlockFault::WrongPlannedRecord { .. }) => "block_record",
            Self::Conflict(RecordBaseConflict::Fork { .. }) => "conflict_fork",
            Self::Conflict(RecordBaseConflict::BlocksAboveBase { .. }) => "conflict_above",
        }
    }
}

impl InvalidRecord {
    /// Returns a stable name, for metrics and logs.
    pub fn code(&self) -> &'static str {
        match self {
            Self::DraftTooLarge(_) => "draft_size",
            Self::HigherBallotStaged(_) => "ballot",
            Self::AlreadyInForce => "in_force",
            Self::WrongKind => "kind",
            Self::NumberTooLow { .. } => "number",
            Self::NumberTooHigh { .. } => "number_jump",
            Self::HasExpiry => "expiry",
            Self::Members(_) => "members",
            Self::WrongPredecessor { .. } => "predecessor",
            Self::Draft(RecoveryDraftError::Acknowledgements(_)) => "acknowledgements",
            Self::Draft(RecoveryDraftError::Owners(_)) => "owners",
            Self::Draft(_) => "statements",
            Self::DataLossNotAccepted { .. } => "loss_not_accepted",
            Self::Restart(fault) => fault.code(),
            Self::WrongGoverningEpoch { .. } => "governing",
        }
    }

    /// Returns whether the fault is in a part that the authority's signature does not cover. A peer
    /// can cause such a fault by tampering with a genuine record.
    pub fn is_in_unsigned_part(&self) -> bool {
        matches!(
            self,
            Self::Draft(RecoveryDraftError::Acknowledgements(_))
                | Self::DataLossNotAccepted { .. }
                | Self::Restart(
                    ChainRestartFault::NotApproved
                        | ChainRestartFault::Owners(OwnerFault::NotApproved { .. })
                )
        )
    }

    /// Returns whether an honest registry never signs a record with this fault, whatever the state
    /// of this node's chain. If so, the authority key is stolen, or the chain was restarted
    /// elsewhere.
    pub fn accuses_authority(&self) -> bool {
        match self {
            Self::NumberTooHigh { .. }
            | Self::HasExpiry
            | Self::Members(_)
            | Self::DataLossNotAccepted { .. } => true,
            Self::Draft(fault) => fault.accuses_authority(),
            Self::Restart(fault) => *fault != ChainRestartFault::SignedByAuthorityOnly,
            _ => false,
        }
    }
}

/// Why the validation of a record or draft failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordValidationError<E> {
    /// The chain rejects the record.
    #[error(transparent)]
    Rejected(RecordRejection),
    /// The store failed.
    #[error("{0}")]
    Storage(E),
}

/// Lets `?` convert each kind of rejection directly into a [`RecordValidationError`].
macro_rules! impl_from_rejection {
    ($($reason:ty),*) => {$(
        impl<E> From<$reason> for RecordValidationError<E> {
            fn from(reason: $reason) -> Self {
                Self::Rejected(reason.into())
            }
        }
    )*};
}
impl_from_rejection!(
    RecordRejection,
    MalformedRecord,
    InvalidRecord,
    AdoptedBlockFault,
    RecordBaseConflict
);
