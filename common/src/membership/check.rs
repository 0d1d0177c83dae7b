//! Conditions that every record must satisfy, and those for a planned record in a block.

use std::collections::BTreeSet;

use super::{EpochRecord, MAX_MEMBERS, RecordKind, SignedRecord, ValidatorSet};
use crate::{
    authority::GenesisAuthorities,
    forks::ForkChangeFault,
    ids::{ChainRef, Epoch, Hash, Height, NodeId},
    mutant,
    owners::{OwnerFault, check_consent, check_succession},
    params::ParamsFault,
};

/// Limit on how far a record's number may exceed that of the epoch in force.
///
/// A registry skips only the numbers of records that it signed and that never took effect. Without
/// the limit, a thief of the authority key could use up all numbers, as explained at
/// [`MAX_COUNTER_STEP`](crate::recovery::MAX_COUNTER_STEP).
pub const MAX_EPOCH_STEP: u64 = 1_024;

/// Returns whether a recovery record could still get a number above `epoch`, given that it must be
/// within [`MAX_EPOCH_STEP`] of the epoch `in_force`.
pub fn leaves_room_for_recovery(epoch: Epoch, in_force: Epoch) -> bool {
    epoch.0.saturating_sub(in_force.0) < MAX_EPOCH_STEP
}

/// Why the members of a record do not form a validator set.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ValidatorListFault {
    /// The record has no members, or too many.
    #[error("{0} members, 1 to {MAX_MEMBERS} allowed")]
    Count(usize),
    /// A member shares its id, key or volume with another one.
    #[error("member {0} shares its id, key or volume")]
    Shared(NodeId),
}

/// Why the next block of a chain may not carry a record.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlannedRecordFault {
    /// The record is not a planned one.
    #[error("a {0:?} record; only planned records may be included in a block")]
    Kind(RecordKind),
    /// The record does not succeed the epoch in force.
    #[error(
        "the record succeeds epoch {named_predecessor_hash}, but the current epoch is {current_record_hash}"
    )]
    WrongPredecessor {
        /// Hash of the preceding record that the record names.
        named_predecessor_hash: Hash,
        /// Hash of the record in force.
        current_record_hash: Hash,
    },
    /// The number of the record is not above that of the epoch in force.
    #[error("epoch {record_epoch} does not come after epoch {current_epoch}")]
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
    /// The record has expired.
    #[error("the record expired at height {0}")]
    Expired(Height),
    /// The members do not form a validator set.
    #[error(transparent)]
    Members(#[from] ValidatorListFault),
    /// The record is about a fork or parameters, and would change the validators as well.
    #[error("a fork or parameter record must not change the validator set")]
    MovesSeats,
    /// The change to the fork schedule is not allowed.
    #[error(transparent)]
    Fork(#[from] ForkChangeFault),
    /// The owners of the seats do not allow the record.
    #[error(transparent)]
    Owners(#[from] OwnerFault),
    /// The change to the parameters is not allowed.
    #[error(transparent)]
    Params(#[from] ParamsFault),
    /// The chain has no authority.
    #[error("the membership of this chain is fixed")]
    FixedMembership,
    /// The signature is not that of an authority.
    #[error("the record is not signed by the authority")]
    Signature,
}

impl PlannedRecordFault {
    /// Returns a stable name, for metrics and logs.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Kind(_) => "kind",
            Self::WrongPredecessor { .. } => "predecessor",
            Self::NumberTooLow { .. } => "number",
            Self::NumberTooHigh { .. } => "number_jump",
            Self::Expired(_) => "expired",
            Self::Members(_) => "members",
            Self::MovesSeats => "moves_seats",
            Self::Fork(_) => "fork_change",
            Self::Owners(_) => "owners",
            Self::Params(_) => "params_change",
            Self::FixedMembership => "fixed_membership",
            Self::Signature => "signature",
        }
    }
}

/// Checks that the members of a record form a validator set.
///
/// # Errors
/// When there are no members or too many, or two of them share a label, a key or a volume.
pub fn check_members(record: &EpochRecord) -> Result<(), ValidatorListFault> {
    if record.members.is_empty() || record.members.len() > MAX_MEMBERS {
        return Err(ValidatorListFault::Count(record.members.len()));
    }

    let mut node_ids = BTreeSet::new();
    let mut keys = BTreeSet::new();
    let mut volumes = BTreeSet::new();
    for member in &record.members {
        let is_unique = node_ids.insert(&member.node_id)
            && keys.insert(member.public_key)
            && volumes.insert(member.volume_id);
        if !is_unique {
            return Err(ValidatorListFault::Shared(member.node_id.clone()));
        }
    }
    Ok(())
}

/// Checks that the block at `height`, on which `validators` vote, may carry a record.
///
/// The record must be a planned one that succeeds their epoch, has not expired, names a valid
/// validator set, is signed by an authority, and follows the rules of the seats' owners.
///
/// A change of forks or parameters depends on the chain's state, and is checked by
/// [`ForkSchedule::with_change`](crate::ForkSchedule::with_change) and
/// [`ParamsSchedule::with_change`](crate::ParamsSchedule::with_change). Whether a validator votes
/// for a block with a valid record is decided in `axolotl_consensus::seats`.
///
/// # Errors
/// The first fault found.
pub fn check_planned(
    chain: &ChainRef,
    authorities: &GenesisAuthorities,
    validators: &ValidatorSet,
    height: Height,
    signed: &SignedRecord,
) -> Result<(), PlannedRecordFault> {
    check_pending_record(chain, authorities, validators, height, signed)?;
    check_succession(chain, validators, &signed.record)?;
    Ok(check_consent(chain, validators, signed)?)
}

/// Checks a pending record, one that no block carries yet, like [`check_planned`] but without the
/// rules about owners. Such a record may still lack the owners' approvals. It is also checked at
/// each height, and verifying the owners' other signatures that often would cost too much.
///
/// # Errors
/// The first fault found.
pub fn check_pending_record(
    chain: &ChainRef,
    authorities: &GenesisAuthorities,
    validators: &ValidatorSet,
    height: Height,
    signed: &SignedRecord,
) -> Result<(), PlannedRecordFault> {
    check_unsigned_record(validators, height, &signed.record)?;

    if authorities.first_authority_key.is_none() {
        return Err(PlannedRecordFault::FixedMembership);
    }
    match authorities.signer(chain, validators.ownership(), signed) {
        Some(_) => Ok(()),
        None => Err(PlannedRecordFault::Signature),
    }
}

/// Checks a record like [`check_pending_record`], except for the authority's signature. The
/// registry calls this before it signs.
///
/// # Errors
/// The first fault found.
pub fn check_unsigned_record(
    validators: &ValidatorSet,
    height: Height,
    record: &EpochRecord,
) -> Result<(), PlannedRecordFault> {
    if !record.kind.is_planned() || record.lost_epoch_handover.is_some() {
        return Err(PlannedRecordFault::Kind(record.kind.clone()));
    }

    if record.predecessor_hash != validators.record_hash() {
        return Err(PlannedRecordFault::WrongPredecessor {
            named_predecessor_hash: record.predecessor_hash,
            current_record_hash: validators.record_hash(),
        });
    }

    let number = record.number;
    let in_force = validators.epoch();
    if number <= in_force {
        return Err(PlannedRecordFault::NumberTooLow {
            record_epoch: number,
            current_epoch: in_force,
        });
    }
    if number.0 - in_force.0 > MAX_EPOCH_STEP && !mutant!(NumbersJump) {
        return Err(PlannedRecordFault::NumberTooHigh {
            record_epoch: number,
            current_epoch: in_force,
        });
    }

    if let Some(expiry_height) = record.expiry_height
        && height >= expiry_height
    {
        return Err(PlannedRecordFault::Expired(expiry_height));
    }

    check_members(record)?;
    if record.kind.changes_rules() && record.members != validators.members() {
        return Err(PlannedRecordFault::MovesSeats);
    }
    Ok(())
}
