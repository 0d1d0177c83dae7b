//! Why a record or draft has no place on a chain.

use super::super::{Ballot, DraftError, RestartFault};
use crate::{
    ids::{Epoch, Hash, Height},
    membership::{MAX_DRAFT_BYTES, MAX_EPOCH_STEP, MAX_RECORD_BYTES, MembersFault, RecordKind},
    owners::OwnerFault,
};

/// Why a record or draft has no place on a chain. The chain is unchanged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Misplaced {
    /// The record is not signed by the authority, or is no recovery or forced record: the peer that passed it on is
    /// at fault.
    #[error(transparent)]
    Malformed(#[from] MalformedRecord),
    /// The record does not follow from its statements, or does not fit this chain.
    #[error(transparent)]
    Void(#[from] Void),
    /// The chain does not reach the base, or the adopted block is not available: sync, or fetch the block.
    #[error("its base is block {base}, the head is block {head}")]
    Behind {
        /// Height of the base.
        base: Height,
        /// Height of the head.
        head: Height,
    },
    /// The given block is not the adopted one, or cannot be executed: the fault of the peer that provided it, or of
    /// this node.
    #[error("the adopted block: {0}")]
    Block(#[from] BlockFault),
    /// The chain holds another block at the base, or blocks above it, and everything else about the record is valid.
    /// For a signed record: the process must end and keep its data directory, and the conflict must be published.
    #[error(transparent)]
    Conflict(#[from] Conflict),
}

/// Faults of a signed record that do not depend on the chain.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MalformedRecord {
    /// The record is of another kind, or lacks a handover.
    #[error("a {0:?} record has no handover")]
    Kind(RecordKind),
    /// The record is too large.
    #[error("a record of {0} bytes, at most {MAX_RECORD_BYTES} allowed")]
    Size(usize),
    /// The signature is not the authority's.
    #[error("the record is not signed by the authority of this chain")]
    Signature,
}

/// Why a record or draft does not fit a chain that holds its base.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Void {
    /// The draft is too large.
    #[error("a draft of {0} bytes, at most {MAX_DRAFT_BYTES} allowed")]
    Size(usize),
    /// A draft of a higher ballot is staged.
    #[error("a draft from the higher ballot {0} is already staged")]
    Ballot(Ballot),
    /// The draft's record is or was in force.
    #[error("it is already in force")]
    InForce,
    /// The record is of another kind, or hands nothing over.
    #[error("it has no handover")]
    Kind,
    /// A later epoch, or another one of the same number, is in force.
    #[error("epoch {number} does not come after epoch {in_force}, which is in force")]
    Number {
        /// Number of the record.
        number: Epoch,
        /// The epoch in force.
        in_force: Epoch,
    },
    /// The number is further above the epoch in force than any registry comes.
    #[error(
        "epoch {number} is more than {MAX_EPOCH_STEP} above epoch {in_force}, which is in force"
    )]
    Jump {
        /// Number of the record.
        number: Epoch,
        /// The epoch in force.
        in_force: Epoch,
    },
    /// The record names a height at which it expires.
    #[error("only planned records expire")]
    Expiry,
    /// The members do not form a validator set.
    #[error(transparent)]
    Members(#[from] MembersFault),
    /// The record succeeds another epoch.
    #[error("it does not succeed epoch {epoch}, which is in force after block {base}")]
    Predecessor {
        /// The epoch that the record should succeed.
        epoch: Epoch,
        /// Height of the base.
        base: Height,
    },
    /// The record does not follow from its statements, or too few nodes staged it.
    #[error(transparent)]
    Draft(#[from] DraftError),
    /// Too few holders of offline keys, or too few owners of seats, accepted the loss.
    #[error("too few holders of offline keys or owners accepted data loss in epoch {epoch}")]
    NotAccepted {
        /// The epoch that lost its quorum.
        epoch: Epoch,
    },
    /// The record of a restart is refused.
    #[error(transparent)]
    Restart(#[from] RestartFault),
    /// The statements are of an epoch that does not govern the block above their head.
    #[error(
        "its statements are from epoch {stated}, but block {height} belongs to epoch {governing}"
    )]
    Governing {
        /// The epoch that the statements name.
        stated: Epoch,
        /// Height above the highest head among the statements.
        height: Height,
        /// The epoch that governs it.
        governing: Epoch,
    },
}

/// Faults of a block that is to be adopted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BlockFault {
    /// The block is longer than a block of this chain may be.
    #[error("{0} bytes long")]
    Size(usize),
    /// The bytes are not a block.
    #[error("{detail}")]
    Undecodable {
        /// The ledger's explanation, for people.
        detail: String,
    },
    /// The block is another one.
    #[error("its hash is {found}, the record names {named}")]
    Hash {
        /// Hash of the block.
        found: Hash,
        /// Hash of the adopted block.
        named: Hash,
    },
    /// The block is not valid, by its execution.
    #[error("{detail}")]
    Invalid {
        /// The ledger's explanation, for people.
        detail: String,
    },
    /// The block carries another planned record than a statement says.
    #[error("it carries {}, a statement says {}", name(.found), name(.stated))]
    Carries {
        /// Epoch of the record that the block carries.
        found: Option<Epoch>,
        /// Epoch in the statement.
        stated: Option<Epoch>,
    },
}

/// Contradiction between a chain and the base of a record.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Conflict {
    /// The chain has another block at the height of the base.
    #[error(
        "a record of the authority has block {named} at height {height} as its base, and this chain \
         holds block {found} there: one of the two is a fork; keep this data directory"
    )]
    Fork {
        /// Height of the base.
        height: Height,
        /// Hash of the base.
        named: Hash,
        /// Hash of the chain's block.
        found: Hash,
    },
    /// The chain has final blocks above the base.
    #[error(
        "a record of the authority ends the epoch at block {base}, and this chain has final \
         blocks above it, up to {head}: keep this data directory"
    )]
    Above {
        /// Height of the base.
        base: Height,
        /// Height of the head.
        head: Height,
    },
}

fn name(epoch: &Option<Epoch>) -> String {
    epoch.map_or("no record".into(), |epoch| {
        format!("the record of epoch {epoch}")
    })
}

impl Misplaced {
    /// Stable name, for metrics and logs.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Malformed(MalformedRecord::Kind(_)) => "record_kind",
            Self::Malformed(MalformedRecord::Size(_)) => "record_size",
            Self::Malformed(MalformedRecord::Signature) => "record_signature",
            Self::Void(void) => void.code(),
            Self::Behind { .. } => "behind",
            Self::Block(BlockFault::Size(_)) => "block_size",
            Self::Block(BlockFault::Undecodable { .. }) => "block_undecodable",
            Self::Block(BlockFault::Hash { .. }) => "block_hash",
            Self::Block(BlockFault::Invalid { .. }) => "block_invalid",
            Self::Block(BlockFault::Carries { .. }) => "block_record",
            Self::Conflict(Conflict::Fork { .. }) => "conflict_fork",
            Self::Conflict(Conflict::Above { .. }) => "conflict_above",
        }
    }
}

impl Void {
    /// Stable name, for metrics and logs.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Size(_) => "draft_size",
            Self::Ballot(_) => "ballot",
            Self::InForce => "in_force",
            Self::Kind => "kind",
            Self::Number { .. } => "number",
            Self::Jump { .. } => "number_jump",
            Self::Expiry => "expiry",
            Self::Members(_) => "members",
            Self::Predecessor { .. } => "predecessor",
            Self::Draft(DraftError::Acknowledgements(_)) => "acknowledgements",
            Self::Draft(DraftError::Owners(_)) => "owners",
            Self::Draft(_) => "statements",
            Self::NotAccepted { .. } => "loss_not_accepted",
            Self::Restart(why) => why.code(),
            Self::Governing { .. } => "governing",
        }
    }

    /// Returns whether the fault lies outside the authority's signature, where a peer can cause it in a genuine record.
    pub fn is_in_unsigned_part(&self) -> bool {
        matches!(
            self,
            Self::Draft(DraftError::Acknowledgements(_))
                | Self::NotAccepted { .. }
                | Self::Restart(
                    RestartFault::NotApproved
                        | RestartFault::Owners(OwnerFault::NotApproved { .. })
                )
        )
    }

    /// Returns whether no registry signs a record with this fault, whatever the chain on which it is judged: then the
    /// authority's key is in other hands, or its chain was started again elsewhere.
    pub fn accuses_authority(&self) -> bool {
        match self {
            Self::Jump { .. } | Self::Expiry | Self::Members(_) | Self::NotAccepted { .. } => true,
            Self::Draft(why) => why.accuses_authority(),
            Self::Restart(why) => *why != RestartFault::Alone,
            _ => false,
        }
    }
}

/// Why a record or draft was not placed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlaceError<E> {
    /// The record has no place on the chain.
    #[error(transparent)]
    Misplaced(Misplaced),
    /// The store failed.
    #[error("{0}")]
    Storage(E),
}

macro_rules! reasons {
    ($($reason:ty),*) => {$(
        impl<E> From<$reason> for PlaceError<E> {
            fn from(why: $reason) -> Self {
                Self::Misplaced(why.into())
            }
        }
    )*};
}
reasons!(Misplaced, MalformedRecord, Void, BlockFault, Conflict);
